package formats

import (
	"archive/zip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/verification/formats/stock"
	"github.com/epaxos/epaxos/verification/poll"
	"github.com/epaxos/epaxos/verification/ramdisk"
)

// digests has the beginning of the SHA-256 of each fixture. Lines are only ever added.
var digests = map[string]string{
	"c6335161": "e96f38966b413bdc",
	"b62f05fd": "6ad24b7c4d6ab2a9",
	"83c068c1": "97a665b292bc523a",
	"format-3": "804b0407dcb88456",
	"level-2":  "c69d99ddd598f75f",
	"ac75e43e": "54f05228662ed0c5",
	"level-3":  "88b061506be02511",
	"a3e9f351": "42be2107523e67fc",
	"level-4":  "8bcb5f7485b4e6ae",
	"82c05b3e": "d70e8cb8ca63af70",

	"82c05b3e-forced": "9012796e665de39d",
}

func TestMain(m *testing.M) {
	ramdisk.Use()
	os.Exit(m.Run())
}

func TestFixturesNeverChange(t *testing.T) {
	paths, err := filepath.Glob("testdata/*")
	require.NoError(t, err)
	found := map[string]string{}
	for _, path := range paths {
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		found[strings.TrimSuffix(filepath.Base(path), ".zip")] = fmt.Sprintf("%.8x", sha256.Sum256(content))
	}
	require.Equal(t, digests, found)
}

// fixture is an archive in testdata.
type fixture struct{ fs.FS }

func openFixture(t *testing.T, name string) fixture {
	archive, err := zip.OpenReader(filepath.Join("testdata", name+".zip"))
	require.NoError(t, err)
	t.Cleanup(func() { archive.Close() })
	return fixture{archive}
}

func (f fixture) has(file string) bool {
	_, err := fs.Stat(f, file)
	return err == nil
}

// hasLevel4 reports whether the fixture has what format level 4 has added.
func (f fixture) hasLevel4() bool { return f.has("marked.json") }

// machine returns the state machine of the program that has written the fixture.
func (f fixture) machine() execution.StateMachine {
	switch {
	case f.hasLevel4():
		return commands.Machine(stock.All...)
	case f.has("replayed.json"):
		return commands.Machine(stock.BeforeLevel4...)
	}
	return kv.Machine{}
}

// forEachFixture runs a test for the fixtures that contain a file.
func forEachFixture(t *testing.T, file string, test func(*testing.T, fixture)) {
	count := 0
	for name := range digests {
		f := openFixture(t, name)
		if f.has(file) {
			count++
			t.Run(name, func(t *testing.T) { t.Parallel(); test(t, f) })
		}
	}
	require.NotZero(t, count)
}

// recorded decodes what the program of a fixture has read. It returns the zero value if that program had no such thing.
func recorded[T any](t *testing.T, f fixture, file string) (value T) {
	content, err := fs.ReadFile(f, file)
	if !errors.Is(err, fs.ErrNotExist) {
		require.NoError(t, errors.Join(err, json.Unmarshal(content, &value)))
	}
	return value
}

// entry is a key of keys.json. That file has no leases for the markers of Consul's locks.
type entry struct {
	Key, Value []byte
	Version    uint64
	Lease      string
	Expires    time.Time
}

func (e entry) isLockMarker() bool {
	return strings.HasPrefix(string(e.Key), "consul/") && strings.Contains(string(e.Key), "\x00")
}

// readAll returns all keys of a cluster, as keys.json has them.
func readAll(t *testing.T, client *clients.Client, options ...clients.ReadOption) map[string]entry {
	var rangeOptions []clients.RangeOption
	for _, o := range options {
		rangeOptions = append(rangeOptions, o)
	}
	all := map[string]entry{}
	for pair, err := range client.Scan(t.Context(), clients.Prefix(""), rangeOptions...) {
		require.NoError(t, err)
		got, err := client.Get(t.Context(), pair.Key, options...)
		require.NoError(t, err)
		require.Equal(t, string(pair.Value), string(got.Value))
		e := entry{Key: []byte(pair.Key), Value: append([]byte{}, got.Value...), Version: got.Version, Expires: got.Expires.UTC()}
		if !got.Lease.IsZero() && !e.isLockMarker() {
			e.Lease = got.Lease.String()
		}
		all[pair.Key] = e
	}
	return all
}

// requireKeys compares all keys, one at a time, because some values are too large to print.
func requireKeys(t *testing.T, want []entry, got map[string]entry) {
	require.Greater(t, len(want), 100)
	for _, e := range want {
		other := got[string(e.Key)]
		delete(got, string(e.Key))
		require.True(t, string(e.Value) == string(other.Value), "key %.40q has the value %.40q", e.Key, other.Value)
		e.Value, other.Value = nil, nil
		require.Equal(t, e, other)
	}
	for key := range got {
		t.Errorf("key %.40q has appeared", key)
	}
}

// awaitOverdue waits for the end of a TTL that has begun before the fixture was written. The wait is shorter than the
// TTL, which thus must not begin again.
func awaitOverdue(t *testing.T, client *clients.Client) {
	poll.Within(t, time.Minute, "the end of a TTL", func() (error, bool) {
		got, err := client.Get(t.Context(), "overdue")
		return err, err == nil && !got.Found
	})
}

// requireNewVersion checks that a key which was put twice and deleted does not get these versions again.
func requireNewVersion(t *testing.T, client *clients.Client) {
	created, err := client.PutIfAbsent(t.Context(), "deleted", nil)
	require.NoError(t, err)
	require.True(t, created.Succeeded)
	require.Greater(t, created.Version, uint64(3))
}
