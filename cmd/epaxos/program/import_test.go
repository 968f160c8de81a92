package program

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server/servertest"
)

// expecting returns a function that runs a command line, and checks its exit code and a part of its output.
func expecting(t *testing.T, vars map[string]string, own ...commands.Command) func(code int, says, in, args string) string {
	return func(code int, says, in, args string) string {
		t.Helper()
		got := runWithCommands(t.Context(), own, in, vars, strings.Fields(args)...)
		if got.exitCode != code || !strings.Contains(collapseSpaces(got.stdout+got.stderr), says) {
			t.Fatalf("epaxos %s: code %d, %.1000s%s, want %d and %q", args, got.exitCode, got.stdout, got.stderr, code, says)
		}
		return got.stdout
	}
}

func TestImportAndExport(t *testing.T) {
	t.Parallel()
	admin := servertest.StartCluster(t, 1)
	epaxos := expecting(t, map[string]string{cli.ProfileEnv: admin})
	var file strings.Builder // more than a page; the long keys and the large values do not fit into one transaction
	for i := range 2100 {
		fmt.Fprintf(&file, `{"key":"a/%04d%s","value":"%[1]d"}`+"\n", i, strings.Repeat("k", 250))
	}
	for i := range 2 {
		fmt.Fprintf(&file, `{"key":"a/large%d","value":"%s"}`+"\n", i, strings.Repeat("v", 700<<10))
	}
	file.WriteString(`{"key":{"base64":"Yf8="},"value_base64":"/wA="}` + "\n")
	epaxos(0, "2103 keys would be written", file.String(), "import - --dry-run")
	epaxos(0, "0 keys exported", "", "export")
	epaxos(0, "2103 keys written", file.String(), "import -")
	epaxos(0, "0 keys written 2103 keys already had the same value", file.String(), "import -")

	lease := strings.TrimSpace(epaxos(0, "", "", "lease grant --ttl 1h -o raw"))
	for _, args := range []string{"put a/lock 1 --lease " + lease, "put a/gone 1", "del a/gone", "put b/code 7 --ttl 150m"} {
		epaxos(0, "", "", args)
	}
	backup := filepath.Join(t.TempDir(), "backup")
	epaxos(0, "", "", "snapshot save "+backup)
	for _, from := range []string{"", " --backup " + backup} {
		exported := epaxos(0, "2103 keys exported 1 key left out: attached to a lease", "", "export --prefix a"+from)
		require.True(t, exported == `{"key":"","value":"(epaxos export ...)"}`+"\n"+file.String()+`{"key":"","value":"(... epaxos export)"}`+"\n", "the export%s differs from the import", from)
		epaxos(0, "1 key written", epaxos(0, `"expires"`, "", "export --prefix b/"+from), "import - --prefix copy/ --overwrite")
		epaxos(0, "expires in 2h", "", "get copy/b/code")
	}
	epaxos(1, "has failed or was cut", epaxos(1, "the export is incomplete", "no backup", "export --backup -"), "import -")
	epaxos(1, "has failed or was cut", epaxos(1, "none.yaml", "", "export --profile none.yaml"), "import - --dry-run")
	epaxos(0, "1 key already had the same value", epaxos(0, "", "", "export --prefix b/"), "import -")
	epaxos(1, "another value, TTL or lease", `{"key":"b/code","value":"7"}`, "import -")

	other := `{"key":"a/large0","value":""} {"key":"a/large1","value":""} {"key":"new","value":"1","ttl":"90m"}
		{"key":"old","value":"1","expires":"2001-01-01T00:00:00Z"}`
	epaxos(1, "1 key would be written 1 key had expired 2 keys left out, such as a/large0: the cluster has another", other, "import - --dry-run")
	epaxos(1, `"written": 1, "unchanged": 0, "expired": 1`, other, "import - -o json")
	require.Len(t, epaxos(0, "", "", "get a/large1 -o raw"), 700<<10)
	epaxos(0, "expires in 1h", "", "get new")
	epaxos(0, "3 keys written", other, "import - --overwrite")
	require.Empty(t, epaxos(0, "", "", "get a/large1 -o raw"))

	var again strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&again, `{"key":"again","value":"%d"}`+"\n", i)
	}
	epaxos(1, "written 1000 keys, and is safe to repeat: <stdin>, line 1001: invalid JSON", again.String()+"?", "import - --overwrite")
	epaxos(0, "again ok 999 ", "", "get again")
	epaxos(1, "1 key left out, such as huge: the value is longer", `{"key":"huge","value":"`+strings.Repeat("v", wire.ValueBytesMax+1)+`"}`, "import -")
	epaxos(0, "1 key written", `[{"key":"flagged","flags":42,"value":"eA=="}]`, "import - --format consul")
	epaxos(0, `\x00*\x00`, "", "get flagged")

	epaxos(0, "", "", "access add shop --write b/")
	asShop := " --profile " + filepath.Join(filepath.Dir(admin), "shop.yaml")
	epaxos(0, "1 key exported", "", "export --prefix b/"+asShop)
	epaxos(1, "the export is incomplete", "", "export"+asShop)
	epaxos(0, "", "", "access add shop --write b/ --read c/")
	epaxos(1, "nothing was written: key c/1: ", `{"key":"b/1","value":""} {"key":"c/1","value":""}`, "import - --dry-run"+asShop)
	epaxos(1, "b/1 not found", "", "get b/1")
	epaxos(1, "written 1 key, and is safe to repeat: key c/1: ", `{"key":"b/1","value":""} {"key":"c/1","value":""}`, "import -"+asShop)
	epaxos(2, "import needs a file", "import -", "shell")
	epaxos(2, "must be consul, epaxos or etcd", "", "import - --format csv")
}

// serveRedisReplies accepts one connection, and answers each command with its text in replies, or with an error.
func serveRedisReplies(t *testing.T, replies map[string]string) (addr string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return serveRedisRepliesAt(t, listener, replies)
}

func serveRedisRepliesAt(t *testing.T, listener net.Listener, replies map[string]string) (addr string) {
	t.Cleanup(func() { listener.Close() })
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for commands := redis.NewConn(conn, 0, 0); ; {
			words, err := redis.Strings(commands.Receive())
			if err != nil {
				return
			}
			reply, known := replies[strings.TrimSuffix(strings.Join(words[:min(len(words), 4)], " "), " MATCH *")]
			fmt.Fprint(conn, strings.ReplaceAll(cli.Choose(known, reply, "-ERR")+"|", "|", "\r\n"))
		}
	}()
	return listener.Addr().String()
}

func TestImportFromRedis(t *testing.T) {
	t.Parallel()
	epaxos := expecting(t, map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1), "REDISCLI_AUTH": "secret"})
	addr := serveRedisReplies(t, map[string]string{
		"AUTH secret": "+OK", "SELECT 2": "+OK", "INFO": "$10|db0:keys=5",
		"SCAN 0": "*2|$1|9|*3|$1|a|$1|h|$1|x", "SCAN 9": "*2|$1|0|*3|$1|b|$1|l|$1|y",
		"TYPE a": "+string", "STRLEN a": ":1", "GET a": "$1|1", "PTTL a": ":-1",
		"TYPE b": "+string", "STRLEN b": ":0", "GET b": "$0|", "PTTL b": ":9000000",
		"TYPE h": "+hash", "TYPE l": "+string", "STRLEN l": ":2000000",
		"TYPE x": "+none", "TYPE y": "+string", "STRLEN y": ":1", "GET y": "$-1", "PTTL y": ":-2",
	})
	epaxos(1, "2 keys written, with the prefix redis/2/ 1 key left out, such as redis/2/h: its type in Redis is hash "+
		"1 key left out, such as redis/2/l: the value is longer than 1048576 bytes epaxos: warning: database 0 has keys",
		"", "import redis://"+addr+"/2")
	epaxos(0, "redis/2/a ok 1", "", "get redis/2/a")
	epaxos(0, "expires in 2h", "", "get redis/2/b")
	epaxos(1, "nothing was written: read Redis", "", "import redis://"+serveRedisReplies(t, nil))
	epaxos(2, "the URL must be", "", "import redis://"+addr+"/two")
	epaxos(2, "--format only applies to a file", "", "import redis://"+addr+" --format etcd")
	epaxos(2, "require TLS", "", "import redis://"+addr+" --redis-cert c --redis-key k")
	epaxos(2, "--redis-match requires the URL", "", "import - --redis-match a*")

	replies := func(info string) map[string]string {
		return map[string]string{
			"AUTH secret": "+OK", "INFO": info, "SCAN 0": "*2|$1|0|*3|$1|x|$1|a|$1|w", "SCAN 0 MATCH a*": "*2|$1|0|*1|$1|a",
			"TYPE a": "+string", "STRLEN a": ":1", "GET a": "$1|1", "PTTL a": ":-1",
			"TYPE x": "-NOPERM this user has no permissions to access one of the keys used as arguments",
			"TYPE w": "+string", "STRLEN w": ":1", "GET w": "-NOPERM No permissions to access a key", "PTTL w": ":-1",
		}
	}
	from := func(info string) string { return "import --overwrite redis://" + serveRedisReplies(t, replies(info)) }
	epaxos(1, "nothing was written: read Redis", "", from("+master_link_status:down"))
	epaxos(1, "1 key written, with the prefix redis/0/ 2 keys left out, such as redis/0/x: the user of Redis may not", "", from("+role:master"))
	epaxos(0, "1 key written", "", from("+master_link_status:up")+" --redis-match a*")
	epaxos(1, "allow the user +info", "", from("-NOPERM no permissions to run the 'info' command")+" --redis-match a*")

	web := httptest.NewTLSServer(nil) // it has a certificate for 127.0.0.1
	web.Close()
	pair := web.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "all.pem")
	require.NoError(t, os.WriteFile(file, append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600))
	fromSecure := func() string {
		listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: web.TLS.Certificates, ClientAuth: tls.RequireAnyClientCert})
		require.NoError(t, err)
		return "import --overwrite --redis-match a* --redis-ca " + file + " rediss://" + serveRedisRepliesAt(t, listener, replies("+"))
	}
	epaxos(1, "it asks for a client certificate", "", fromSecure())
	epaxos(0, "1 key written", "", fromSecure()+" --redis-cert "+file+" --redis-key "+file)
}
