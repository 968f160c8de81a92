package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	agent "github.com/epaxos/epaxos/agent/redis"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/wire"
)

// redisPasswordEnv is the variable from which redis-cli takes its password, too.
const redisPasswordEnv = "REDISCLI_AUTH"

// redisSource reads one database of a running Redis. It only sends commands that read.
type redisSource struct {
	flags    *cli.ClientFlags
	url      *url.URL
	database uint64
}

func newRedisSource(c *cli.ClientFlags, text string) (*redisSource, error) {
	u, err := url.Parse(text)
	s := &redisSource{flags: c, url: u}
	if err == nil {
		s.database, err = strconv.ParseUint(cmp.Or(strings.TrimPrefix(u.Path, "/"), "0"), 10, 31)
	}
	if err != nil || u.Scheme != "redis" && u.Scheme != "rediss" || u.Hostname() == "" || u.RawQuery != "" {
		// The text may contain a password, so we do not print it.
		return nil, cli.UsageErrorf("the URL must be redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], or the same with rediss")
	}
	password, _ := c.Env.LookupEnv(redisPasswordEnv)
	if _, has := u.User.Password(); !has && password != "" {
		u.User = url.UserPassword(u.User.Username(), password)
	}
	return s, nil
}

// agentPrefix returns the prefix at which an agent with the default settings looks for the keys of the database.
func (s *redisSource) agentPrefix() string {
	return fmt.Sprintf("%s%d/", agent.DefaultPrefix, s.database)
}

func (s *redisSource) read(ctx context.Context, emit func(record) error) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("read Redis at %s: %w", s.url.Host, err)
		}
	}()
	conn, err := redis.DialURLContext(ctx, s.url.String(), redis.DialConnectTimeout(cli.TimeoutDefault),
		redis.DialReadTimeout(s.flags.Timeout), redis.DialWriteTimeout(s.flags.Timeout))
	if err != nil {
		return err
	}
	defer conn.Close()
	s.warnAboutOtherKeys(conn)
	for cursor := "0"; ; {
		var keys []string
		page, err := redis.Values(conn.Do("SCAN", cursor, "COUNT", pageKeysMax))
		if err == nil {
			_, err = redis.Scan(page, &cursor, &keys)
		}
		if err == nil {
			keys, err = selectRedisStrings(conn, keys, emit)
		}
		if err == nil {
			err = readRedisStrings(conn, keys, emit)
		}
		if err != nil || cursor == "0" {
			return err
		}
	}
}

var redisDatabaseInfo = regexp.MustCompile(`(?m)^db(\d+):keys=(\d+)`)

// warnAboutOtherKeys names the keys that a scan of this database does not see, if the user may ask for them.
func (s *redisSource) warnAboutOtherKeys(conn redis.Conn) {
	info, _ := redis.String(conn.Do("INFO"))
	if strings.Contains(info, "cluster_enabled:1") {
		s.flags.Warn("this is one node of a Redis Cluster: import each of its primaries")
	}
	for _, db := range redisDatabaseInfo.FindAllStringSubmatch(info, -1) {
		if db[1] != fmt.Sprint(s.database) {
			s.flags.Warn(fmt.Sprintf("database %s has keys, too (%s): to import it, end the URL with /%[1]s", db[1], db[2]))
		}
	}
}

// pipeline sends two commands for each key at once, and passes their replies to visit. These may be a redis.Error.
func pipeline(conn redis.Conn, keys []string, commands [2]string, visit func(key string, replies [2]any) error) error {
	for _, key := range keys {
		if err := cmp.Or(conn.Send(commands[0], key), conn.Send(commands[1], key)); err != nil {
			return err
		}
	}
	if err := conn.Flush(); err != nil {
		return err
	}
	for _, key := range keys {
		var replies [2]any
		for i := range replies {
			var err error
			replies[i], err = conn.Receive()
			if refusal, ok := errors.AsType[redis.Error](err); ok {
				replies[i] = refusal
			} else if err != nil {
				return err
			}
		}
		if err := visit(key, replies); err != nil {
			return fmt.Errorf("key %.100s: %w", cli.Sanitize(key), err)
		}
	}
	return nil
}

// selectRedisStrings returns the keys whose values we can store, and emits the others without reading their values.
func selectRedisStrings(conn redis.Conn, keys []string, emit func(record) error) (selected []string, err error) {
	err = pipeline(conn, keys, [2]string{"TYPE", "STRLEN"}, func(key string, replies [2]any) error {
		switch kind, err := redis.String(replies[0], nil); {
		case err != nil || kind == "none": // it was deleted after the scan
			return err
		case kind != "string":
			return emit(record{key: key, leftOut: "its type in Redis is " + cli.Sanitize(kind)})
		}
		size, err := redis.Int(replies[1], nil)
		if reason := exceededLimit(1, size); reason != "" {
			return emit(record{key: key, leftOut: reason})
		}
		selected = append(selected, key)
		return err
	})
	return selected, err
}

func readRedisStrings(conn redis.Conn, keys []string, emit func(record) error) error {
	const ttlNone, ttlNoKey = -1, -2
	sentAt := time.Now() // replies may wait for long in the socket
	return pipeline(conn, keys, [2]string{"GET", "PTTL"}, func(key string, replies [2]any) error {
		ttl, ttlErr := redis.Int64(replies[1], nil)
		if replies[0] == nil || ttl == ttlNoKey {
			return nil
		}
		value, err := redis.Bytes(replies[0], nil)
		if err = cmp.Or(err, ttlErr); err != nil {
			return err
		}
		r := record{key: key, value: value}
		if ttl != ttlNone {
			r.expires = sentAt.Add(time.Duration(min(ttl, wire.TTLMillisMax)) * time.Millisecond)
		}
		return emit(r)
	})
}
