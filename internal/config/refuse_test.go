package config

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
)

// TestInvalidFilesAreRefused changes a valid file, and checks the start of the message after the name of the file.
func TestInvalidFilesAreRefused(t *testing.T) {
	for _, test := range []struct{ old, new, want string }{
		{"dir: data", "dri: data\ndir: data", "dri: unknown key"},
		{"ca: ca.pem", "ca: ca.pem\n  password: x", "tls.password: unknown key"},
		{"dir: data", "dir: data\nlimits: 5", "limits: unknown key"},
		{"dir: data", "dir: data\ndir: other", "yaml: unmarshal errors:\n  line 6: mapping key \"dir\" already defined"},
		{validConfig, "- a\n", "yaml: unmarshal errors:\n  line 1: cannot unmarshal !!seq"},
		{"dir: data\n", "", "dir: is not set"},
		{"dir: data", "dir:", "dir: is empty"},
		{"dir: data", "dir: null", "dir: is empty"},
		{"dir: data", "dir: data\nadmin_user:", "admin_user: is empty"},
		{"dir: data", "dir: data\nlimits:\n  queue:", `limits.queue: "" is not a whole number`},
		{"dir: data", "dir: data\nlimits: {queue: 0x10}", `limits.queue: "0x10" is not a whole number`},
		{"dir: data", "dir: data\nlimits: {memory: 0.5}", `limits.memory: "0.5" is not a size`},
		{"dir: data", "dir: data\ndri:", "dri: unknown key"},
		{"dir: data", "dir: data\nDir: other", "dir: is set twice"},
		{"dir: data", "dir: data\ntls.ca: other.pem", "tls.ca: is set twice"},
		{"dir: data", "dir: data\nTLS: {CA: other.pem}", "tls.ca: is set twice"},
		{"dir: data", "dir: data\n---", "line 6: a second document begins"},
		{"dir: data", "dir: !env DIR", "dir: line 5 has no plain value"},
		{"dir: data", "dir: {{ dir }}", "dir: line 5 has no plain value"},
		{"dir: data", "dir: [a, b]", "dir: must be one value"},
		{"dir: data", `dir: "a\nb"`, "dir: "},
		{"format_max: 2", "format_max: 2.5", `format_max: "2.5" is not a whole number`},
		{"format_max: 2", "format_max: true", `format_max: "true" is not a whole number`},
		{"format_max: 2", "format_max: -2", "format_max: -2 is invalid"},
		{"dir: data", "dir: data\ntiming: {tick: 5}", `timing.tick: "5" is not a duration: write one with a unit`},
		{"dir: data", "dir: data\ntiming:\n  suspect: 200ms", "timing.suspect: 200ms is too short"},
		{"dir: data", "dir: data\nlimits:\n  memory: 1,5GiB", `limits.memory: "1,5GiB" is not a size`},
		{"dir: data", "dir: data\nlimits: {memory: 9999999999GiB}", `limits.memory: "9999999999GiB" is not a size`},
		{`listen: ":7000"`, "listen: localhost", `listen: "localhost" is not host:port`},
		{"c.example:7000", "0.0.0.0:7000", `join: "0.0.0.0:7000" has no host`},
		{"c.example", "a.example", "join: a.example:7000 is listed twice"},
		{"dir: data", "dir: data\nlog: {level: loud}", `log.level: slog: level string "loud"`},
		{"dir: data", "dir: data\nadmin: {pprof: maybe}", `admin.pprof: "maybe" is neither true nor false`},
	} {
		require.Contains(t, validConfig, test.old)
		path := writeTempFile(t, strings.Replace(validConfig, test.old, test.new, 1))
		_, err := Load(Source{File: path})
		require.ErrorContains(t, err, path+": "+test.want)
	}
}

func TestOrdinarySpellingsMeanTheSame(t *testing.T) {
	for plain, spellings := range map[string][]string{
		"admin: {pprof: true}":           {"admin: {pprof: True}", "admin: {pprof: yes}", `admin: {pprof: "true"}`, "Admin: {PProf: on}"},
		"limits: {memory: 536870912}":    {"limits: {memory: 512Mi}", "limits: {memory: 0.5 GiB}", "limits.memory: 512mib"},
		"limits: {memory: 2GB}":          {"limits: {memory: 2000000000}", "limits: {memory: 2e9}"},
		"limits: {queue: 5}":             {`limits: {queue: "5"}`, "limits: {queue: &n 5, <<: {queue: 6}}"},
		"limits: {queue: 10, homes: 10}": {"limits: {queue: 010, homes: 10}", "limits: {queue: &n 10}\nlimits.homes: *n"},
		"admin: {os_users: [a, '7']}":    {"admin: {os_users: [a, 7]}", "admin:\n  os_users: a, 7"},
		"":                               {"limits:\n  # queue: 5", "log: {level: INFO}", "---\n# nothing", "admin:\n  os_users:"},
	} {
		path := writeTempFile(t, validConfig+plain)
		want, err := Load(Source{File: path})
		require.NoError(t, err)
		for _, text := range append(spellings, plain) {
			require.NoError(t, os.WriteFile(path, []byte("\ufeff"+strings.ReplaceAll(validConfig+text, "\n", "\r\n")), 0o600))
			got, err := Load(Source{File: path})
			require.NoError(t, err, text)
			require.Equal(t, want, got, text)
		}
	}
}

func TestTextsCountAsTheyAreWritten(t *testing.T) {
	for _, text := range []string{"010", "01", "0x1F", "1_000", "2027.10", "1e3", "+7", "true", "No", "2027-01-02", ".inf"} {
		path := writeTempFile(t, strings.NewReplacer("dir: data", "dir: "+text, `"virginia"`, text).Replace(validConfig)+
			"admin: {os_users: ["+text+"]}\n")
		c, err := Load(Source{File: path})
		require.NoError(t, err)
		require.Equal(t, []string{filepath.Join(filepath.Dir(path), text), text, text}, append([]string{c.Dir, c.Name}, c.Admin.OSUsers...))
	}
	for _, lineage := range []string{"1234e00000000002", "0000000000000017", "1234567890123456"} {
		p, err := LoadProfile(writeTempFile(t, "history: "+lineage+"\nendpoints: a:1\nca: a\ncert: b\nkey: /010\n"))
		require.NoError(t, err)
		require.Equal(t, lineage, p.LineageID.String())
	}
}

func TestFlagOfAListCanBeRepeated(t *testing.T) {
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	AddFlags(flags)
	require.NoError(t, flags.Parse([]string{"--join=x:1,y:1", "--join=z:1"}))
	c, err := Load(Source{File: writeTempFile(t, validConfig), Flags: flags})
	require.NoError(t, err)
	require.Equal(t, []string{"x:1", "y:1", "z:1"}, c.Join)
}

// TestEveryKeyHasItsBounds sets each key to values just outside of its range. The error must contain the variable, the
// key and the range. Each key must have a line here.
func TestEveryKeyHasItsBounds(t *testing.T) {
	long := strings.Repeat("x", pathBytesMax+1)
	beyond := map[string]struct {
		values []string
		says   string
	}{
		"name":                     {[]string{strings.Repeat("n", nameBytesMax+1)}, "the limit is 64"},
		"dir":                      {[]string{long}, "the limit is 4096"},
		"listen":                   {[]string{":0", ":65536", "7000"}, "between 1 and 65535|not host:port"},
		"join":                     {[]string{"a", "a:1,b", "a:1,:1", "a:1,a:1"}, "not host:port|has no host|listed twice"},
		"advertise":                {[]string{"a", ":1"}, "not host:port|has no host"},
		"admin_user":               {[]string{"a\tb"}, "control characters"},
		"auto_replace":             {[]string{"maybe"}, "neither true nor false"},
		"format_max":               {[]string{"65537"}, "between 0 and 65536"},
		"tls.ca":                   {[]string{long}, "the limit is 4096"},
		"tls.cert":                 {[]string{long}, "the limit is 4096"},
		"tls.key":                  {[]string{long}, "the limit is 4096"},
		"limits.in_flight":         {[]string{"0", "65537"}, "between 1 and 65536"},
		"limits.in_flight_per_key": {[]string{"0", "65537"}, "between 1 and 65536"},
		"limits.queue":             {[]string{"0", "1048577"}, "between 1 and 1048576"},
		"limits.client_requests":   {[]string{"0", "65537"}, "between 1 and 65536"},
		"limits.request_keys":      {[]string{"255", "4001"}, "between 256 and 4000"},
		"limits.peer_queue_bytes":  {[]string{"1023KiB", "1025MiB"}, "between 1MiB and 1GiB"},
		"limits.homes":             {[]string{"1048577"}, "between 0 and 1048576"},
		"limits.watches":           {[]string{"0", "1048577"}, "between 1 and 1048576"},
		"limits.memory":            {[]string{"255MiB"}, "at least 256MiB"},
		"limits.expiry_bytes":      {[]string{"1KiB", "65GiB"}, "between 1MiB and 64GiB"},
		"watch.journal_bytes":      {[]string{"63KiB", "17GiB"}, "between 64KiB and 16GiB"},
		"journal.bytes":            {[]string{"1023KiB"}, "0 or at least 1MiB"},
		"journal.age":              {[]string{"0s", "59s"}, "at least 1m"},
		"journal.exclude":          {[]string{strings.Repeat("x", 4097), "c/*"}, "no prefix of a key|looks like a pattern"},
		"limits.transfer_rate":     {[]string{"1KiB", "5GiB"}, "between 1MiB and 4GiB"},
		"timing.tick":              {[]string{"0s", "1001ms", "-1s"}, "between 1ms and 1s"},
		"timing.heartbeat":         {[]string{"9ms", "61m"}, "between one tick (10ms) and 1h0m0s"},
		"timing.suspect":           {[]string{"899ms", "61m"}, "at least three heartbeats|between one tick"},
		"timing.resend":            {[]string{"9ms", "61m"}, "between one tick (10ms) and 1h0m0s"},
		"timing.recover_stagger":   {[]string{"9ms", "61m"}, "between one tick (10ms) and 1h0m0s"},
		"storage.reserve_bytes":    {[]string{"63MiB", "8589934592GiB"}, "at least 64MiB|not a size"},
		"storage.compare_period":   {[]string{"1ms", "9000h"}, "0s or between 1s and"},
		"storage.scrub_period":     {[]string{"1ms", "9000h"}, "0s or between 1s and"},
		"admin.listen":             {[]string{"7001", "on", ":0"}, "auto or off"},
		"admin.os_users":           {[]string{"a\tb"}, "control characters"},
		"admin.pprof":              {[]string{"maybe"}, "neither true nor false"},
		"log.level":                {[]string{"trace"}, "unknown name"},
		"log.format":               {[]string{"logfmt"}, "text or json"},
	}
	path := writeTempFile(t, validConfig)
	for _, k := range Keys() {
		if len(beyond[k.Name].values) == 0 {
			t.Errorf("%s: what is beyond its bounds?", k.Name)
		}
		for _, value := range beyond[k.Name].values {
			_, err := Load(Source{File: path, Env: environment{k.Env(): value}.lookup})
			if err == nil {
				t.Errorf("%s: %s is accepted", k.Name, value)
				continue
			}
			explained := slices.ContainsFunc(strings.Split(beyond[k.Name].says, "|"), func(says string) bool {
				return strings.Contains(err.Error(), says)
			})
			if !explained || !strings.Contains(err.Error(), "environment "+k.Env()+": "+k.Name) {
				t.Errorf("%s: %.80s: the error is %v, want one that says %s", k.Name, value, err, beyond[k.Name].says)
			}
		}
	}
}

func TestRefusedFlagAndEnvironment(t *testing.T) {
	path := writeTempFile(t, validConfig)
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	AddFlags(flags)
	err := flags.Parse([]string{"--timing-tick=5"})
	if want := `invalid argument "5" for "--timing-tick" flag: "5" is not a duration: write one with a unit, like 10ms, 1.5s or 24h`; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	require.NoError(t, flags.Parse([]string{"--timing-tick=2s"}))
	_, err = Load(Source{File: path, Flags: flags})
	if want := "flag --timing-tick: timing.tick: 2s is invalid: must be between 1ms and 1s"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
	for variable, test := range map[string]struct{ value, want string }{
		"EPAXOS_FORMAT_MAX":  {"two", `environment EPAXOS_FORMAT_MAX: format_max: "two" is not a whole number`},
		"EPAXOS_TIMING_TICK": {"500ms", "default: timing.heartbeat: 300ms is invalid: must be between one tick (500ms) and 1h0m0s"},
	} {
		_, err := Load(Source{File: path, Env: environment{variable: test.value}.lookup})
		if err == nil || err.Error() != test.want {
			t.Errorf("got %v, want %s", err, test.want)
		}
	}
	var problems *Error
	_, err = Load(Source{})
	if !errors.As(err, &problems) || len(problems.Problems) != 4 {
		t.Errorf("without any source: %v", err)
	}
}

func TestUnreadableFile(t *testing.T) {
	_, err := Load(Source{File: filepath.Join(t.TempDir(), "absent")})
	if !errors.Is(err, os.ErrNotExist) {
		t.Errorf("absent file: %v", err)
	}
	_, err = load(t, strings.Repeat("# filler\n", fileBytesMax/8))
	if err == nil || !strings.Contains(err.Error(), "larger than 1MiB") {
		t.Errorf("huge file: %v", err)
	}
	_, err = load(t, "cluster: [\n")
	if err == nil || !strings.Contains(err.Error(), "yaml: line 1") {
		t.Errorf("broken file: %v", err)
	}
}

func TestProfileRefused(t *testing.T) {
	for _, test := range []struct{ text, want string }{
		{"", "FILE: endpoints: is not set\nFILE: ca: is not set\nFILE: cert: is not set\nFILE: key: is not set"},
		{"history: 0123456789abcdef\nendpoints: [a:1, ':7']\nca: a\ncert: b\nkey: c\n",
			`FILE: endpoints: ":7" has no host: other replicas must be able to reach it`},
		{"history: 1234e00000000002\nendpoints: a:1\nca: a\ncert: b\nkey: c\n---\nkey: d\n", "FILE: line 6: a second document begins: remove its ---"},
		{"history: 0123456789abcdef\nendpoints: []\nca: a\ncert: b\nkey: c\n",
			"FILE: endpoints: is empty: list at least one replica"},
	} {
		path := writeTempFile(t, test.text)
		_, err := LoadProfile(path)
		if err == nil || strings.ReplaceAll(err.Error(), path, "FILE") != test.want {
			t.Errorf("got %v, want %s", err, test.want)
		}
	}
}
