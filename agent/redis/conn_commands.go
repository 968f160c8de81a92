package redis

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

func ping(r request) reply {
	switch len(r.args) {
	case 1:
		return simpleString("PONG")
	case 2:
		return r.args[1]
	default:
		return errArity(r.name)
	}
}

func echo(r request) reply { return r.args[1] }

func serverTime(r request) reply {
	t := time.Now().Add(-r.clockAheadOfCluster())
	return []reply{strconv.FormatInt(t.Unix(), 10), strconv.Itoa(t.Nanosecond() / 1000)}
}

func selectDB(r request) reply {
	db, ok := parseInt(r.args[1])
	if !ok {
		return errNotInteger
	}
	if db < 0 || db >= databaseCount {
		return respErrorf("ERR DB index is out of range: there are %d databases", databaseCount)
	}
	*r.db = int(db)
	return statusOK
}

func quit(r request) reply {
	r.conn.isClosing = true
	return statusOK
}

func reset(r request) reply {
	c := r.conn
	// If the default user needs a password, the connection keeps counting for its present user until the next login.
	// Otherwise, it could use up the share of the default user without knowing that password.
	c.mustLogIn = c.errNoAuth != ""
	if !c.mustLogIn {
		if err := c.setUser(c.server.users.Default()); err != nil {
			return errorReply(err)
		}
	}
	c.db = 0
	c.multi = nil
	c.out.resp3 = false
	c.setLabel(&c.labels.name, "")
	unwatch(r)
	return simpleString("RESET")
}

func auth(r request) reply {
	switch len(r.args) {
	case 2:
		return r.conn.login("default", r.args[1])
	case 3:
		return r.conn.login(r.args[1], r.args[2])
	default:
		return errSyntax
	}
}

// login selects the user of a secret. Clients send the name "default" if they only have a password.
func (c *conn) login(name, secret string) reply {
	user, ok := c.server.users.Login(secret)
	if !ok || name != "default" && name != user.Name {
		return respError("WRONGPASS invalid username-password pair or user is disabled.")
	}
	if err := c.setUser(user); err != nil {
		return errorReply(err)
	}
	c.mustLogIn = false
	c.unauthenticatedBytes = 0
	c.commandsBeforeLogin = 0
	return statusOK
}

func hello(r request) reply {
	c := r.conn
	protocol, ok := 2+boolToInt(c.out.resp3), true
	if len(r.args) > 1 {
		protocol, ok = parseInt(r.args[1])
	}
	if !ok {
		return respError("ERR Protocol version is not an integer or out of range")
	}
	if protocol != 2 && protocol != 3 {
		return respError("NOPROTO unsupported protocol version")
	}
	for i := 2; i < len(r.args); {
		var result reply
		switch word := r.lowerArg(i); {
		case word == "auth" && i+2 < len(r.args):
			result, i = c.login(r.args[i+1], r.args[i+2]), i+3
		case word == "setname" && i+1 < len(r.args):
			result, i = c.setLabel(&c.labels.name, r.args[i+1]), i+2
		default:
			result = respErrorf("ERR Syntax error in HELLO option '%.128s'", r.args[i])
		}
		if result != statusOK {
			return result
		}
	}
	if c.mustLogIn {
		return c.errNoAuth
	}
	c.out.resp3 = protocol == 3
	return mapReply{
		"server", "redis", "version", redisVersion, "proto", protocol, "id", c.id,
		"mode", "standalone", "role", "master", "modules", []reply{},
	}
}

// clientLabels contains the values of CLIENT SETNAME and CLIENT SETINFO.
type clientLabels struct{ name, library, version string }

func (c *conn) setLabel(field *string, text string) reply {
	if strings.ContainsFunc(text, func(r rune) bool { return r < '!' || r > '~' }) {
		return respError("ERR Client names cannot contain spaces, newlines or special characters.")
	}
	if len(text) > 256 {
		return respError("ERR Client names can have at most 256 bytes.")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	*field = text
	return statusOK
}

// belongsTo reports whether the connection has begun to act as a user. Any goroutine may call it.
func (c *conn) belongsTo(user *userState) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.assignedToUser && c.user.Name == user.Name
}

// describe returns the connection's line in CLIENT LIST. Any goroutine may call it.
func (c *conn) describe() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprintf("id=%d addr=%s laddr=%s name=%s age=%d flags=N lib-name=%s lib-ver=%s",
		c.id, c.socket.RemoteAddr(), c.socket.LocalAddr(), c.labels.name, int(time.Since(c.openedAt).Seconds()),
		c.labels.library, c.labels.version)
}

func manageClient(r request) reply {
	c := r.conn
	switch word, n := r.lowerArg(1), len(r.args)-2; {
	case word == "id" && n == 0:
		return c.id
	case word == "getname" && n == 0:
		if c.labels.name == "" {
			return nil
		}
		return c.labels.name
	case word == "setname" && n == 1:
		return c.setLabel(&c.labels.name, r.args[2])
	case word == "setinfo" && n == 2 && r.lowerArg(2) == "lib-name":
		return c.setLabel(&c.labels.library, r.args[3])
	case word == "setinfo" && n == 2 && r.lowerArg(2) == "lib-ver":
		return c.setLabel(&c.labels.version, r.args[3])
	case (word == "no-evict" || word == "no-touch") && n == 1: // we never evict
		return statusOK
	case word == "info" && n == 0: // redis-py requires the fields that are constant here
		return fmt.Sprintf("%s db=%d user=%s resp=%d idle=0 sub=0 psub=0 multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 "+
			"obl=0 oll=0 omem=0 tot-mem=0\n", c.describe(), c.db, c.user.Name, 2+boolToInt(c.out.resp3))
	case word == "list" && n == 0:
		c.server.mu.Lock()
		if !c.workMemory.TryGrow(len(c.server.conns) * smallReplyBytes) {
			c.server.mu.Unlock()
			return errOutOfMemory
		}
		conns := maps.Clone(c.server.conns)
		c.server.mu.Unlock()
		var list strings.Builder
		for _, id := range slices.Sorted(maps.Keys(conns)) {
			if conns[id].belongsTo(c.user) {
				list.WriteString(conns[id].describe() + "\n")
			}
		}
		return list.String()
	default:
		return r.errUnknownSubcommand()
	}
}
