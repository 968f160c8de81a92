package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

const validConfig = `auto_replace: true
format_max: 2
advertise: "b.example:7000"
name: "virginia"
dir: data
listen: ":7000"
join:
  - "a.example:7000"
  - b.example:7000 # a comment
  - "c.example:7000"
tls:
  ca: ca.pem
  cert: replica.pem
  key: /secret/replica.key
`

func writeTempFile(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "replica.yaml")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func load(t testing.TB, text string) (Config, error) {
	t.Helper()
	return Load(Source{File: writeTempFile(t, text)})
}

// TestLoad checks every field of a file. It fails if the table and the struct use different names.
func TestLoad(t *testing.T) {
	path := writeTempFile(t, validConfig+`limits: {in_flight: 7, in_flight_per_key: 2, queue: 9, client_requests: 11, peer_queue_bytes: 3MiB}
timing: {tick: 2ms, heartbeat: 20ms, suspect: 1.5s, resend: 200ms, recover_stagger: 300ms}
storage: {reserve_bytes: 1GiB}
log: {level: warn, format: json}
`)
	got, err := Load(Source{File: path})
	require.NoError(t, err)
	dir := filepath.Dir(path)
	want := Config{
		Name: "virginia", Dir: filepath.Join(dir, "data"), Listen: ":7000", Advertise: "b.example:7000",
		Join: []string{"a.example:7000", "b.example:7000", "c.example:7000"}, AutoReplace: true, AdminUser: "admin", FormatMax: 2,
		TLS:     TLS{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, "replica.pem"), Key: "/secret/replica.key"},
		Limits:  Limits{InFlight: 7, InFlightPerKey: 2, Queue: 9, ClientRequests: 11, RequestKeys: 4000, PeerQueueBytes: 3 * MiB, TransferRate: 256 * MiB, Homes: 1, ExpiryBytes: 512 * MiB, Watches: 16384},
		Watch:   Watch{RecentBytes: 16 * MiB},
		Journal: Journal{Bytes: GiB, Age: 24 * time.Hour},
		Timing:  Timing{2 * time.Millisecond, 20 * time.Millisecond, 1500 * time.Millisecond, 200 * time.Millisecond, 300 * time.Millisecond},
		Storage: Storage{ReserveBytes: GiB, ScrubPeriod: 24 * time.Hour, ComparePeriod: 5 * time.Minute},
		Admin:   Admin{Listen: "auto"},
		Log:     Log{Level: 4, Format: "json"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%+v\nwant\n%+v", got, want)
	}
}

func TestDefaults(t *testing.T) {
	c, err := load(t, validConfig)
	require.NoError(t, err)
	d := Default()
	if c.Limits != d.Limits || c.Timing != d.Timing || c.Storage != d.Storage || c.Log != d.Log {
		t.Errorf("a file without settings differs from Default: %+v, %+v", c, d)
	}
	if want := (Limits{1024, 16, 16384, 4096, 4000, 8 * MiB, 256 * MiB, 1, 16384, 512 * MiB, 0}); d.Limits != want {
		t.Errorf("limits: %+v, want %+v", d.Limits, want)
	}
	l, timing := epaxos.DefaultLimits(), epaxos.DefaultTiming()
	if l.InFlight != d.Limits.InFlight || l.InFlightPerKey != d.Limits.InFlightPerKey || l.Queue != d.Limits.Queue ||
		l.Homes != d.Limits.Homes ||
		timing.Resend != d.Timing.Resend || timing.Stagger != d.Timing.RecoverStagger {
		t.Errorf("the core has other defaults: %+v, %+v", l, timing)
	}
}

// TestPrecedence sets a key in all sources, and then removes the one with the highest precedence each time.
func TestPrecedence(t *testing.T) {
	path := writeTempFile(t, validConfig+"limits: {queue: 100, in_flight: 50}\n")
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	AddFlags(flags)
	require.NoError(t, flags.Parse([]string{"--limits-queue=300"}))
	env := environment{"EPAXOS_LIMITS_QUEUE": "200", "EPAXOS_NAME": ""}
	for _, test := range []struct {
		source Source
		want   int
	}{
		{Source{File: path, Flags: flags, Env: env.lookup}, 300},
		{Source{File: path, Env: env.lookup}, 200},
		{Source{File: path}, 100},
	} {
		c, err := Load(test.source)
		require.NoError(t, err)
		if c.Limits.Queue != test.want || c.Limits.InFlight != 50 || c.Limits.InFlightPerKey != 16 || c.Name != "virginia" {
			t.Errorf("got %+v, name %q, want queue %d", c.Limits, c.Name, test.want)
		}
	}
}

type environment map[string]string

func (e environment) lookup(name string) (string, bool) {
	value, found := e[name]
	return value, found
}

// TestEveryKeyFromEverySource loads the same configuration from a file, from flags only and from the environment
// only.
func TestEveryKeyFromEverySource(t *testing.T) {
	texts := map[string]string{
		"name": "virginia", "dir": "data", "listen": ":7000", "join": "a:1, [::1]:1,", "advertise": "a:1",
		"auto_replace": "true", "admin_user": "ops", "format_max": "4", "tls.ca": "ca.pem", "tls.cert": "r.pem", "tls.key": "r.key",
		"limits.in_flight": "7", "limits.in_flight_per_key": "2", "limits.queue": "9",
		"limits.client_requests": "11", "limits.request_keys": "300", "limits.peer_queue_bytes": "3MiB",
		"timing.tick": "2ms", "timing.heartbeat": "20ms", "timing.suspect": "2s", "timing.resend": "200ms",
		"timing.recover_stagger": "300ms", "storage.reserve_bytes": "1GiB",
		"limits.expiry_bytes": "2MiB",
		"limits.watches":      "100", "limits.homes": "0", "limits.memory": "1GiB", "watch.journal_bytes": "1MiB",
		"journal.bytes": "2GiB", "journal.age": "1h", "journal.exclude": "a/,b/",
		"limits.transfer_rate": "1MiB", "storage.scrub_period": "1h", "storage.compare_period": "1h",
		"admin.listen": ":7001", "admin.pprof": "true", "admin.os_users": "root,1000,*", "log.level": "warn", "log.format": "json",
	}
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	AddFlags(flags)
	env := environment{}
	for _, k := range Keys() {
		text, ok := texts[k.Name]
		if !ok || text == k.Default {
			t.Fatalf("this test needs a value other than the default for %s", k.Name)
		}
		env[k.Env()] = text
		require.NoError(t, flags.Set(k.Flag(), text))
	}
	byFlags, err := Load(Source{Flags: flags})
	require.NoError(t, err)
	byEnv, err := Load(Source{Env: env.lookup})
	require.NoError(t, err)
	if !reflect.DeepEqual(byFlags, byEnv) {
		t.Errorf("flags gave\n%+v\nenvironment gave\n%+v", byFlags, byEnv)
	}
	require.Equal(t, []string{"a:1", "[::1]:1"}, byEnv.Join)
	d := reflect.ValueOf(Default())
	for i := range d.NumField() {
		if reflect.DeepEqual(d.Field(i).Interface(), reflect.ValueOf(byEnv).Field(i).Interface()) {
			t.Errorf("field %s was set by no source", d.Type().Field(i).Name)
		}
	}
}

func TestBooleanFlagNeedsNoValue(t *testing.T) {
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	AddFlags(flags)
	require.NoError(t, flags.Parse([]string{"--admin-pprof", "--auto-replace=false"}))
	c, err := Load(Source{File: writeTempFile(t, validConfig), Flags: flags})
	require.NoError(t, err)
	require.True(t, c.Admin.PProf && !c.AutoReplace)
}

// TestWrite checks that Load returns what was written, even if it is called in a different working directory.
func TestWrite(t *testing.T) {
	c, err := load(t, validConfig+"timing: {tick: 5ms}\nname: 'quote \" and \\ é'\n")
	if err == nil {
		t.Fatal("a repeated key was accepted")
	}
	c, err = load(t, strings.Replace(validConfig, `"virginia"`, `'quote " and \ é # x'`, 1)+"timing: {tick: 5ms}\n")
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "written.yaml")
	c.TLS.CA = filepath.Join(filepath.Dir(path), "tls", "ca.pem")
	require.NoError(t, Write(path, c))
	got, err := Load(Source{File: path})
	require.NoError(t, err)
	if !reflect.DeepEqual(got, c) {
		t.Errorf("got\n%+v\nwant\n%+v", got, c)
	}
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	for _, want := range []string{"\n  ca: \"tls/ca.pem\"\n", "\n  tick: 5ms\n", "\n  # heartbeat: 300ms\n", "\n# limits:\n", "\n#   queue: 16384\n", "\nauto_replace: true\n"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the file lacks %q:\n%s", want, text)
		}
	}
	if err := Write(path, c); err == nil || !strings.Contains(err.Error(), "exists") {
		t.Errorf("the file was overwritten: %v", err)
	}
	c.Dir = ""
	if err := Write(filepath.Join(t.TempDir(), "x"), c); err == nil {
		t.Error("an invalid configuration was written")
	}
}

func TestProfile(t *testing.T) {
	dir := t.TempDir()
	want := Profile{
		LineageID: 17, Endpoints: []string{"a:1", "[::1]:2"},
		CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, "client.pem"), Key: "/elsewhere/client.key",
	}
	path := filepath.Join(dir, "client.yaml")
	require.NoError(t, WriteProfile(path, want))
	got, err := LoadProfile(path)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	if err := WriteProfile(filepath.Join(dir, "other"), Profile{}); err == nil {
		t.Error("an empty profile was written")
	}
}

// TestDocumentation checks that docs/configuration.md is up to date. It can be updated with UPDATE_GOLDEN=1.
func TestDocumentation(t *testing.T) {
	path := filepath.Join("..", "..", "docs", "configuration.md")
	if os.Getenv("UPDATE_GOLDEN") != "" {
		require.NoError(t, os.WriteFile(path, []byte(Markdown()), 0o644))
	}
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	if string(got) != Markdown() {
		t.Error("docs/configuration.md does not show the table of keys: run make golden")
	}
}

// TestKeysMatchStructFields checks that the table and the structs have the same keys.
func TestKeysMatchStructFields(t *testing.T) {
	named := map[string]bool{}
	for _, k := range Keys() {
		named[k.Name] = true
		if k.Help == "" || strings.HasSuffix(k.Help, ".") || strings.Contains(k.Help, "|") {
			t.Errorf("help of %s: %q", k.Name, k.Help)
		}
	}
	for _, field := range leafKeys(reflect.TypeFor[Config](), "") {
		if !named[field] {
			t.Errorf("field %s is not in the table", field)
		}
		delete(named, field)
	}
	for name := range named {
		t.Errorf("key %s has no field", name)
	}
}

func leafKeys(typ reflect.Type, path string) []string {
	var names []string
	for field := range typ.Fields() {
		name := strings.TrimPrefix(path+"."+field.Tag.Get("mapstructure"), ".")
		if field.Type.Kind() == reflect.Struct {
			names = append(names, leafKeys(field.Type, name)...)
		} else {
			names = append(names, name)
		}
	}
	return names
}
