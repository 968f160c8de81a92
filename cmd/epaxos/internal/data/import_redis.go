package data

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gomodule/redigo/redis"
	"github.com/spf13/cobra"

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

	keyPattern, caFile, certFile, keyFile string
}

var redisFlagNames = []string{"redis-match", "redis-ca", "redis-cert", "redis-key"}

func (s *redisSource) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&s.keyPattern, "redis-match", "*", "only copy the keys with this `pattern` of SCAN, such as 'app:*'")
	flags.StringVar(&s.caFile, "redis-ca", "", "`file` with the authorities for rediss:// (default: those of the system)")
	flags.StringVar(&s.certFile, "redis-cert", "", "`file` with a client certificate")
	flags.StringVar(&s.keyFile, "redis-key", "", "`file` with its key")
	cli.SetFlagSection(flags, "Redis", redisFlagNames...)
	cmd.MarkFlagsRequiredTogether("redis-cert", "redis-key")
}

func (s *redisSource) setURL(text string) error {
	u, err := url.Parse(text)
	if err == nil {
		s.database, err = strconv.ParseUint(cmp.Or(strings.TrimPrefix(u.Path, "/"), "0"), 10, 31)
	}
	if err != nil || u.Scheme != "redis" && u.Scheme != "rediss" || u.Hostname() == "" || u.RawQuery != "" {
		// The text may contain a password, so we do not print it.
		return cli.UsageErrorf("the URL must be redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], or the same with rediss")
	}
	if s.caFile+s.certFile != "" && u.Scheme != "rediss" {
		return cli.UsageErrorf("certificates require TLS: begin the URL with rediss://")
	}
	password, _ := s.flags.Env.LookupEnv(redisPasswordEnv)
	if _, has := u.User.Password(); !has && password != "" {
		u.User = url.UserPassword(u.User.Username(), password)
	}
	s.url = u
	return nil
}

// agentPrefix returns the prefix at which an agent with the default settings looks for the keys of the database.
func (s *redisSource) agentPrefix() string {
	return fmt.Sprintf("%s%d/", agent.DefaultPrefix, s.database)
}

func (s *redisSource) read(ctx context.Context, emit func(record) error) error {
	conn, err := s.dial(ctx)
	if err == nil {
		defer conn.Close()
		err = s.readAll(conn, emit)
	}
	if err != nil {
		return fmt.Errorf("read Redis at %s: %w", s.url.Host, err)
	}
	return nil
}

// dial returns a connection on which Redis has responded.
func (s *redisSource) dial(ctx context.Context) (conn redis.Conn, err error) {
	var certificate tls.Certificate
	if s.certFile != "" {
		if certificate, err = tls.LoadX509KeyPair(s.certFile, s.keyFile); err != nil {
			return nil, fmt.Errorf("load --redis-cert and --redis-key: %w", err)
		}
	}
	var requested atomic.Bool
	secure := &tls.Config{GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		requested.Store(true)
		return &certificate, nil
	}}
	if s.caFile != "" {
		authorities, err := os.ReadFile(s.caFile)
		secure.RootCAs = x509.NewCertPool()
		if !secure.RootCAs.AppendCertsFromPEM(authorities) {
			return nil, fmt.Errorf("load --redis-ca: %w", cmp.Or(err, errors.New("it has no certificate in PEM")))
		}
	}
	conn, err = redis.DialURLContext(ctx, s.url.String(), redis.DialConnectTimeout(cli.TimeoutDefault),
		redis.DialReadTimeout(s.flags.Timeout), redis.DialWriteTimeout(s.flags.Timeout), redis.DialTLSConfig(secure))
	if err == nil {
		_, _ = conn.Do("PING") // with TLS 1.3, Redis only rejects a certificate now; a refusal is a response, too
		err = conn.Err()
	}
	if _, refused := errors.AsType[redis.Error](err); err != nil && !refused && requested.Load() {
		return nil, fmt.Errorf("%w; it asks for a client certificate: set --redis-cert and --redis-key to one that it trusts",
			err)
	}
	return conn, err
}

// readAll scans the database. Redis must be in sync before and after that, because a replica drops its keys when it
// syncs again. A user who lacks the right to INFO, which tells this, still gets the keys, and then the error.
func (s *redisSource) readAll(conn redis.Conn, emit func(record) error) error {
	info, _ := redis.String(conn.Do("INFO"))
	if err := checkRedisSync(info); err != nil {
		return err
	}
	s.warnAboutOtherKeys(info)
	if err := s.scan(conn, emit); err != nil {
		return err
	}
	info, err := redis.String(conn.Do("INFO"))
	if err != nil {
		return fmt.Errorf("keys may be missing, because only INFO tells whether it is a replica that has not synced, or a "+
			"node of a cluster: allow the user +info: %w", err)
	}
	return checkRedisSync(info)
}

func checkRedisSync(info string) error {
	if strings.Contains(info, "master_link_status:down") {
		return errors.New("it is a replica that is not in sync with its primary, so keys may be missing or old: wait for " +
			"it, or import from the primary. If that is lost, run REPLICAOF NO ONE")
	}
	return nil
}

func (s *redisSource) scan(conn redis.Conn, emit func(record) error) error {
	for cursor := "0"; ; {
		var keys []string
		page, err := redis.Values(conn.Do("SCAN", cursor, "MATCH", s.keyPattern, "COUNT", redisPageKeysMax))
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

// warnAboutOtherKeys names the keys that a scan of this database does not see.
func (s *redisSource) warnAboutOtherKeys(info string) {
	if strings.Contains(info, "cluster_enabled:1") {
		s.flags.Warn("this is one node of a Redis Cluster: import each of its primaries")
	}
	for _, db := range redisDatabaseInfo.FindAllStringSubmatch(info, -1) {
		if db[1] != fmt.Sprint(s.database) {
			s.flags.Warn(fmt.Sprintf("database %s has keys, too (%s): to import it, end the URL with /%[1]s", db[1], db[2]))
		}
	}
}

// redisKeyDenied matches the refusal of a key, but not that of a command.
var redisKeyDenied = regexp.MustCompile(`^NOPERM .*permissions to access`)

// pipelineTwoCommandsPerKey sends two commands for each key at once, and passes their replies to visit. These may be a
// redis.Error. A key that the user may not read goes to emit instead: SCAN lists those, too.
func pipelineTwoCommandsPerKey(
	conn redis.Conn, keys []string, commands [2]string, emit func(record) error,
	visit func(key string, replies [2]any) error,
) error {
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
		var denied bool
		for i := range replies {
			var err error
			replies[i], err = conn.Receive()
			if refusal, ok := errors.AsType[redis.Error](err); ok {
				replies[i], denied = refusal, denied || redisKeyDenied.MatchString(string(refusal))
			} else if err != nil {
				return err
			}
		}
		var err error
		if denied {
			err = emit(record{key: key, leftOutReason: "the user of Redis may not read it; --redis-match selects keys"})
		} else {
			err = visit(key, replies)
		}
		if err != nil {
			return fmt.Errorf("key %.100s: %w", cli.Sanitize(key), err)
		}
	}
	return nil
}

// selectRedisStrings returns the keys whose values we can store, and emits the others without reading their values.
func selectRedisStrings(conn redis.Conn, keys []string, emit func(record) error) (selected []string, err error) {
	err = pipelineTwoCommandsPerKey(conn, keys, [2]string{"TYPE", "STRLEN"}, emit, func(key string, replies [2]any) error {
		switch kind, err := redis.String(replies[0], nil); {
		case err != nil || kind == "none": // it was deleted after the scan
			return err
		case kind != "string":
			return emit(record{key: key, leftOutReason: "its type in Redis is " + cli.Sanitize(kind)})
		}
		size, err := redis.Int(replies[1], nil)
		if reason := exceededLimit(1, size); reason != "" {
			return emit(record{key: key, leftOutReason: reason})
		}
		selected = append(selected, key)
		return err
	})
	return selected, err
}

func readRedisStrings(conn redis.Conn, keys []string, emit func(record) error) error {
	const ttlNone, ttlNoKey = -1, -2
	sentAt := time.Now() // replies may wait for long in the socket
	return pipelineTwoCommandsPerKey(conn, keys, [2]string{"GET", "PTTL"}, emit, func(key string, replies [2]any) error {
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
