package redis

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// redisVersion is the version whose commands we follow. Clients use it to choose between commands.
const redisVersion, redisVersionNumber = "7.0.15", 0x07_00_0f

func info(r request) reply {
	s := r.conn.server
	s.mu.Lock()
	connected, accepted := len(s.conns), s.lastConnID
	s.mu.Unlock()
	var sections []string
	section := func(title, fields string, values ...any) {
		selects := func(arg string) bool {
			return slices.ContainsFunc([]string{title, "all", "default", "everything"}, func(name string) bool {
				return strings.EqualFold(name, arg)
			})
		}
		if len(r.args) == 1 || slices.ContainsFunc(r.args[1:], selects) {
			lines := strings.ReplaceAll(fmt.Sprintf(fields, values...), " ", "\r\n")
			sections = append(sections, "# "+title+"\r\n"+lines+"\r\n")
		}
	}
	section("Server", "redis_version:%s server_name:epaxos redis_mode:standalone arch_bits:%d uptime_in_seconds:%d",
		redisVersion, strconv.IntSize, int(time.Since(s.startedAt).Seconds()))
	section("Clients", "connected_clients:%d maxclients:%d blocked_clients:0", connected, s.options.MaxConnections)
	section("Memory", "mem_clients_normal:%d number_of_cached_scripts:%d maxmemory:0 maxmemory_policy:noeviction",
		s.memory.Total(), r.conn.user.scripts.len())
	section("Persistence", "loading:0")
	section("Stats", "total_connections_received:%d", accepted)
	section("Replication", "role:master connected_slaves:0")
	section("Cluster", "cluster_enabled:0")
	return strings.Join(sections, "\r\n")
}

// reportConfig implements CONFIG GET. It reports the settings with which Redis would behave most like the agent.
func reportConfig(r request) reply {
	if r.lowerArg(1) != "get" || len(r.args) < 3 {
		return r.errUnknownSubcommand()
	}
	settings := map[string]string{
		"appendfsync": "always", "appendonly": "yes", "cluster-enabled": "no", "databases": strconv.Itoa(databaseCount),
		"maxclients": strconv.Itoa(r.conn.server.options.MaxConnections), "maxmemory": "0",
		"maxmemory-policy": "noeviction", "notify-keyspace-events": "", "proto-max-bulk-len": strconv.Itoa(valueBytesMax),
		"save": "", "timeout": "0",
	}
	var patterns []string
	for i := 2; i < len(r.args); i++ {
		patterns = append(patterns, r.lowerArg(i))
	}
	ctx, cancel := r.conn.server.commandContext()
	defer cancel()
	names, err := filterNames(ctx, slices.Sorted(maps.Keys(settings)), patterns...)
	if err != nil {
		return errorReply(err)
	}
	var found mapReply
	for _, name := range names {
		found = append(found, name, settings[name])
	}
	return found
}

// describeCommands implements COMMAND, except for COMMAND DOCS. redis-cli then uses its own help texts.
func describeCommands(r request) reply {
	all := r.conn.server.commands
	names := slices.Sorted(maps.Keys(all))
	var list []reply
	switch {
	case len(r.args) == 1 || r.lowerArg(1) == "info":
		if len(r.args) > 2 {
			names = r.args[2:]
		}
		if !r.conn.workMemory.TryGrow(len(names) * smallReplyBytes) {
			return errOutOfMemory
		}
		for _, name := range names {
			list = append(list, all[lowerKeyword(name)].describe())
		}
	case len(r.args) == 2 && r.lowerArg(1) == "list":
		for _, name := range names {
			list = append(list, name)
		}
	case len(r.args) == 2 && r.lowerArg(1) == "count":
		return int64(len(all))
	default:
		return r.errUnknownSubcommand()
	}
	return list
}

func (c *command) describe() reply {
	if c == nil {
		return nil
	}
	var names, none []reply
	if c.flags&flagRead != 0 {
		names = append(names, simpleString("readonly"))
	}
	if c.flags&flagWrite != 0 {
		names = append(names, simpleString("write"))
	}
	if !c.scriptable() {
		names = append(names, simpleString("noscript"))
	}
	return []reply{c.name, int64(c.arity), names, c.keys.first, c.keys.last, c.keys.stride, none, none, none, none}
}

func (c *command) scriptable() bool {
	return c.flags&(flagBarrier|flagRunsDuringMulti|flagNoScript) == 0
}
