package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// yamlSeeds contains files that use features of YAML which are not needed for a configuration.
var yamlSeeds = []string{
	"a: &a [*a]\n", "? {x: y}\n: z\n<<: {}\n", "limits: {queue: 0x10}\ntiming: {tick: !!str 5}\n",
	"a: b\n---\nc: d\n", "%YAML 1.1\n---\na: !!binary aGk=\n", "name: a\nname: b\n", "a.b: c\n", "- a\n", "cluster: [\n",
	"dir: |\n  folded\n  text\n", "log: null\n", "join: [1, {}, [], ~, {id: 1, id: 2}]\n", "\t", "\xff\xfe",
	strings.Repeat("[", 200), strings.Repeat("a: {", 50), "name: \"\\u0007\"\n",
}

// FuzzLoad checks that the loader never crashes, and that accepted configurations can be written and read again.
func FuzzLoad(f *testing.F) {
	f.Add([]byte(validConfig))
	for _, seed := range yamlSeeds {
		f.Add([]byte(seed))
		f.Add([]byte(validConfig + seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		path := writeFuzzFile(t, data)
		c, err := Load(Source{File: path})
		if err != nil {
			checkErrorNamesFile(t, err)
			return
		}
		checkRoundTrip(t, c)
	})
}

func writeFuzzFile(t *testing.T, data []byte) string {
	path := filepath.Join(t.TempDir(), "fuzz.yaml")
	require.NoError(t, os.WriteFile(path, data, 0o600))
	return path
}

// checkErrorNamesFile fails unless the error contains the name of the file.
func checkErrorNamesFile(t *testing.T, err error) {
	t.Helper()
	if text := err.Error(); !strings.Contains(text, "fuzz.yaml") && !strings.Contains(text, "default: ") {
		t.Errorf("the error names no file: %v", err)
	}
}

// checkRoundTrip writes a configuration and reads it.
func checkRoundTrip(t *testing.T, c Config) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "again.yaml")
	require.NoError(t, Write(path, c))
	read, err := Load(Source{File: path})
	if err != nil {
		t.Fatalf("violation of integrity: what was written is refused: %v", err)
	}
	makePathsAbsolute(t, &c)
	makePathsAbsolute(t, &read)
	if !reflect.DeepEqual(read, c) {
		t.Fatalf("violation of integrity: wrote\n%+v\nread\n%+v", c, read)
	}
}

func makePathsAbsolute(t *testing.T, c *Config) {
	for _, path := range []*string{&c.Dir, &c.TLS.CA, &c.TLS.Cert, &c.TLS.Key} {
		var err error
		*path, err = filepath.Abs(*path)
		require.NoError(t, err)
	}
}

// FuzzProfile is like FuzzLoad, for client profiles.
func FuzzProfile(f *testing.F) {
	const profile = "history: 0123456789abcdef\nendpoints: [a:1, '[::1]:7']\nca: a\ncert: b\nkey: c\n"
	f.Add([]byte(profile))
	for _, seed := range yamlSeeds {
		f.Add([]byte(seed))
		f.Add([]byte(profile + seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		p, err := LoadProfile(writeFuzzFile(t, data))
		if err != nil {
			checkErrorNamesFile(t, err)
			return
		}
		path := filepath.Join(t.TempDir(), "again.yaml")
		require.NoError(t, WriteProfile(path, p))
		read, err := LoadProfile(path)
		if err != nil || len(read.Endpoints) != len(p.Endpoints) || read.LineageID != p.LineageID {
			t.Fatalf("violation of integrity: wrote %+v, read %+v, %v", p, read, err)
		}
	})
}

// FuzzSetting sets one environment variable. It must either be rejected with an error that contains its name, or be
// used.
func FuzzSetting(f *testing.F) {
	for i, k := range keys {
		f.Add(byte(i), k.Default)
		f.Add(byte(i), "0")
	}
	f.Add(byte(3), "a:1, b:1,")
	for i, text := range []string{
		"18446744073709551616", "-1", "1e3", "0x10", "010", "1.5h", "9999999999h", "9GiB", "9223372036854775807GiB", "\x00", "é:1", "[::1]:70000",
		"::", ":", "=", "1=,", "#", "auto", "debug", "json", " 1",
	} {
		f.Add(byte(i), text)
		f.Add(byte(i+12), text)
	}
	path := filepath.Join(f.TempDir(), "fuzz.yaml")
	require.NoError(f, os.WriteFile(path, []byte(validConfig), 0o600))
	f.Fuzz(func(t *testing.T, which byte, text string) {
		k := keys[int(which)%len(keys)]
		c, err := Load(Source{File: path, Env: environment{k.Env(): text}.lookup})
		if err == nil {
			checkRoundTrip(t, c)
			return
		}
		if !strings.Contains(err.Error(), k.Env()) && !strings.Contains(err.Error(), "fuzz.yaml") &&
			!strings.Contains(err.Error(), "default: ") {
			t.Errorf("the error says nothing of %s: %v", k.Env(), err)
		}
	})
}
