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

// TestInvalidFilesAreRefused makes one setting of a valid file invalid, and checks the whole message. FILE is replaced
// with the name of the file.
func TestInvalidFilesAreRefused(t *testing.T) {
	for _, test := range []struct{ name, old, new, want string }{
		{"unknown key", "dir: data", "dri: data\ndir: data",
			"FILE:5: dri: unknown key; did you mean dir?"},
		{"unknown key in a group", "ca: ca.pem", "ca: ca.pem\n  password: x",
			"FILE:13: tls.password: unknown key"},
		{"capitals", "listen:", "Listen:",
			"FILE:6: Listen: unknown key; did you mean listen?"},
		{"repeated key", "dir: data", "dir: data\ndir: other",
			"FILE:6: dir: is set twice, first on line 5"},
		{"dotted key", "dir: data", "dir: data\ntls.ca: x",
			"FILE:6: tls.ca: is not a key: nest groups instead of using dots"},
		{"missing key", "dir: data\n", "",
			"dir: is not set: set it in the file, with --dir or with EPAXOS_DIR"},
		{"empty value", "dir: data", "dir:",
			"FILE:5: dir: must be a path, but is empty: remove the line or set a value"},
		{"text as count", "format_max: 2", `format_max: "2"`,
			`FILE:2: format_max: must be a count, but is the text "2"`},
		{"octal count", "format_max: 2", "format_max: 02",
			`FILE:2: format_max: "02" starts with 0, which could mean base 8: remove the 0`},
		{"negative count", "format_max: 2", "format_max: -2",
			`FILE:2: format_max: "-2" is not a whole number`},
		{"fractional count", "format_max: 2", "format_max: 2.0",
			"FILE:2: format_max: must be a count, but is the number 2.0"},
		{"huge count", "format_max: 2", "format_max: 4294967296",
			"FILE:2: format_max: 4294967296 is too large: must be at most 2147483647"},
		{"number as name", `name: "virginia"`, "name: 12",
			"FILE:4: name: must be text, but is the number 12: put quotes around it"},
		{"alias", "dir: data", "dir: &d data\nname: *d",
			"FILE:6: name: is set twice, first on line 4"},
		{"alias alone", `name: "virginia"`, "name: *x",
			"FILE: not YAML: unknown anchor 'x' referenced"},
		{"two documents", "dir: data", "dir: data\n---\nx: 1",
			"FILE: contains more than one YAML document"},
		{"not a mapping", validConfig, "- a\n", "FILE:1: the file: must be a group of keys, but is a list"},
		{"group as scalar", "dir: data", "dir: data\nlimits: 5",
			"FILE:6: limits: must be a group of keys, but is the number 5"},
		{"list as scalar", validConfig[strings.Index(validConfig, "join:"):strings.Index(validConfig, "tls:")], "join: none\n",
			`FILE:7: join: must be a list, but is the text "none"`},
		{"bare duration", "dir: data", "dir: data\ntiming: {tick: 5}",
			`FILE:6: timing.tick: "5" has no unit: write 5ms or 5s`},
		{"quoted bare duration", "dir: data", "dir: data\ntiming: {tick: '5'}",
			`FILE:6: timing.tick: "5" has no unit: write 5ms or 5s`},
		{"senseless duration", "dir: data", "dir: data\ntiming: {tick: fast}",
			`FILE:6: timing.tick: "fast" is not a duration: write one like 10ms or 1.5s`},
		{"duration below a millisecond", "dir: data", "dir: data\ntiming: {tick: 5ns}",
			"FILE:6: timing.tick: 5ns is invalid: must be between 1ms and 1s"},
		{"heartbeat below a tick", "dir: data", "dir: data\ntiming:\n  heartbeat: 5ms",
			"FILE:7: timing.heartbeat: 5ms is invalid: must be between one tick (10ms) and 1h0m0s"},
		{"hasty suspicion", "dir: data", "dir: data\ntiming:\n  suspect: 200ms",
			"FILE:7: timing.suspect: 200ms is too short: must be at least three heartbeats (900ms), to tolerate lost packets"},
		{"decimal bytes", "dir: data", "dir: data\nstorage: {reserve_bytes: 1GB}",
			`FILE:6: storage.reserve_bytes: "1GB" is not a size: write a whole number, optionally with KiB, MiB or GiB`},
		{"bytes that overflow", "dir: data", "dir: data\nstorage: {reserve_bytes: 9999999999GiB}",
			"FILE:6: storage.reserve_bytes: 9999999999 is too large: must be at most 8589934591"},
		{"small reserve", "dir: data", "dir: data\nstorage: {reserve_bytes: 16MiB}",
			"FILE:6: storage.reserve_bytes: 16MiB is too small: must be at least 64MiB, because a full disk would crash the store"},
		{"no port", `listen: ":7000"`, "listen: localhost",
			`FILE:6: listen: "localhost" is not host:port`},
		{"port 0", `listen: ":7000"`, `listen: ":0"`,
			`FILE:6: listen: ":0" has no port between 1 and 65535`},
		{"member without host", "c.example:7000", "0.0.0.0:7000",
			`FILE:7: join: "0.0.0.0:7000" has no host: other replicas must be able to reach it`},
		{"same address", "c.example", "a.example",
			"FILE:7: join: a.example:7000 is listed twice"},
		{"no window", "dir: data", "dir: data\nlimits: {in_flight: 0}",
			"FILE:6: limits.in_flight: 0 is invalid: must be between 1 and 65536"},
		{"level", "dir: data", "dir: data\nlog: {level: loud}",
			`FILE:6: log.level: "loud" is not a level: debug, info, warn, error`},
		{"format", "dir: data", "dir: data\nlog: {format: xml}",
			`FILE:6: log.format: "xml" is not a format: text or json`},
		{"control character", "dir: data", `dir: "a\nb"`,
			`FILE:5: dir: "a\nb" contains control characters or is not UTF-8`},
		{"several at once", "dir: data", "dir: data\nadmin: {pprof: 1}\nlog: {level: 3, color: x}",
			"FILE:6: admin.pprof: must be true or false, but is the number 1\n" +
				"FILE:7: log.level: must be a level, but is the number 3\n" +
				"FILE:7: log.color: unknown key"},
	} {
		t.Run(test.name, func(t *testing.T) {
			if !strings.Contains(validConfig, test.old) {
				t.Fatalf("the good file lacks %q", test.old)
			}
			path := writeTempFile(t, strings.Replace(validConfig, test.old, test.new, 1))
			_, err := Load(Source{File: path})
			if err == nil {
				t.Fatal("accepted")
			}
			got := strings.ReplaceAll(err.Error(), path, "FILE")
			if test.name == "not a mapping" {
				got, _, _ = strings.Cut(got, "\n") // the missing keys follow
			}
			if got != test.want {
				t.Errorf("got\n%s\nwant\n%s", got, test.want)
			}
		})
	}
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
		"auto_replace":             {[]string{"yes"}, "neither true nor false"},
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
		"limits.transfer_rate":     {[]string{"1KiB", "5GiB"}, "between 1MiB and 4GiB"},
		"timing.tick":              {[]string{"0s", "1001ms", "-1s"}, "between 1ms and 1s"},
		"timing.heartbeat":         {[]string{"9ms", "61m"}, "between one tick (10ms) and 1h0m0s"},
		"timing.suspect":           {[]string{"899ms", "61m"}, "at least three heartbeats|between one tick"},
		"timing.resend":            {[]string{"9ms", "61m"}, "between one tick (10ms) and 1h0m0s"},
		"timing.recover_stagger":   {[]string{"9ms", "61m"}, "between one tick (10ms) and 1h0m0s"},
		"storage.reserve_bytes":    {[]string{"63MiB", "8589934592GiB"}, "at least 64MiB|at most 8589934591"},
		"storage.compare_period":   {[]string{"1ms", "9000h"}, "0s or between 1s and"},
		"storage.scrub_period":     {[]string{"1ms", "9000h"}, "0s or between 1s and"},
		"admin.listen":             {[]string{"7001", "on", ":0"}, "auto or off"},
		"admin.os_users":           {[]string{"a\tb"}, "control characters"},
		"admin.pprof":              {[]string{"yes"}, "neither true nor false"},
		"log.level":                {[]string{"trace"}, "debug, info, warn, error"},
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
	if want := `invalid argument "5" for "--timing-tick" flag: "5" has no unit: write 5ms or 5s`; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	require.NoError(t, flags.Parse([]string{"--timing-tick=2s"}))
	_, err = Load(Source{File: path, Flags: flags})
	if want := "flag --timing-tick: timing.tick: 2s is invalid: must be between 1ms and 1s"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
	for variable, test := range map[string]struct{ value, want string }{
		"EPAXOS_FORMAT_MAX":  {"02", `environment EPAXOS_FORMAT_MAX: format_max: "02" starts with 0, which could mean base 8: remove the 0`},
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
	if err == nil || !strings.Contains(err.Error(), "not YAML") {
		t.Errorf("broken file: %v", err)
	}
}

func TestProfileRefused(t *testing.T) {
	for _, test := range []struct{ text, want string }{
		{"", "FILE: endpoints: is not set\nFILE: ca: is not set\nFILE: cert: is not set\nFILE: key: is not set"},
		{"history: 0123456789abcdef\nendpoints: [a:1, ':7']\nca: a\ncert: b\nkey: c\n",
			`FILE:2: endpoints[1]: ":7" has no host: other replicas must be able to reach it`},
		{"history: 0123456789abcdef\nendpoints: a:1\nca: a\ncert: b\nkey: c\n",
			`FILE:2: endpoints: must be a list, but is the text "a:1"`},
		{"history: 0123456789abcdef\nendpoints: []\nca: a\ncert: b\nkey: c\n",
			"FILE:2: endpoints: is empty: list at least one replica"},
	} {
		path := writeTempFile(t, test.text)
		_, err := LoadProfile(path)
		if err == nil || strings.ReplaceAll(err.Error(), path, "FILE") != test.want {
			t.Errorf("got %v, want %s", err, test.want)
		}
	}
}
