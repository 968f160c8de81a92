package state

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// TestPermits compares the check of rights with a simple one that tries all keys.
func TestPermits(t *testing.T) {
	// Prefixes and bounds only use some letters, so there are other keys between them.
	keys := allStrings("\x00\x01abc\xff", 4)
	key := rapid.SampledFrom(allStrings("\x00ab\xff", 3))
	rapid.Check(t, func(t *rapid.T) {
		u := wire.User{Read: rapid.SliceOfN(key, 0, 2).Draw(t, "read"), Write: rapid.SliceOfN(key, 0, 2).Draw(t, "write")}
		a := epaxos.Access{
			Mode: epaxos.Mode(rapid.IntRange(int(epaxos.Read), int(epaxos.Add)).Draw(t, "mode")),
			Key:  key.Draw(t, "from"), Range: rapid.Bool().Draw(t, "range"),
		}
		if a.Range {
			a.End = key.Draw(t, "end")
		}
		var accessed []string
		for _, k := range keys {
			if k == a.Key && !a.Range || a.Range && k >= a.Key && (a.End == "" || k < a.End) {
				accessed = append(accessed, k)
			}
		}
		if len(accessed) == 0 {
			return // an empty range may be denied
		}
		prefixes := u.Write
		if a.Mode == epaxos.Read {
			prefixes = slices.Concat(u.Write, u.Read)
		}
		want := slices.ContainsFunc(prefixes, func(prefix string) bool {
			return !slices.ContainsFunc(accessed, func(k string) bool { return !strings.HasPrefix(k, prefix) })
		})
		if got := permits(&u, epaxos.Footprint{a}); got != want {
			t.Fatalf("%+v: %v for %+v, want %v", u, got, a, want)
		}
	})
}

// allStrings returns all words of up to maxLength letters.
func allStrings(letters string, maxLength int) []string {
	all := []string{""}
	for from := 0; len(all[from]) < maxLength; from++ {
		for _, letter := range []byte(letters) {
			all = append(all, all[from]+string([]byte{letter}))
		}
	}
	return all
}

func TestPermitsBinaryPrefix(t *testing.T) {
	for prefix, own := range map[string]string{"t/\x80": "t/\x81", "t/\x80\xff": "t/\x81", "t/\ufffd": "t/\xef\xbf\xbe"} {
		for _, end := range []string{own, own + "\x00", "t0", ""} {
			f := epaxos.Footprint{{Mode: epaxos.Write, Range: true, Key: prefix, End: end}}
			if got := permits(&wire.User{Write: []string{prefix}}, f); got != (end == own) {
				t.Errorf("prefix %q permits the range up to %q: %v", prefix, end, got)
			}
		}
	}
}
