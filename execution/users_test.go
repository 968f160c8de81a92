package execution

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
	keys := words("\x00\x01abc\xff", 4)
	key := rapid.SampledFrom(words("\x00ab\xff", 3))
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

// words returns all words of up to most letters.
func words(letters string, most int) []string {
	all := []string{""}
	for from := 0; len(all[from]) < most; from++ {
		for _, letter := range []byte(letters) {
			all = append(all, all[from]+string([]byte{letter}))
		}
	}
	return all
}

// TestUsers changes rights, and checks that each request is executed with the rights at its position.
func TestUsers(t *testing.T) {
	s := NewState(newMemory())
	put := func(user, key string) Status {
		payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte("x")})
		footprint, err := KV{}.Footprint(payload)
		if err != nil {
			t.Fatal(err)
		}
		results, err := s.Execute(KV{}, &Vertex{Command: &epaxos.Command{
			Requests: []epaxos.Request{{Payload: payload, User: user}}, Footprint: footprint,
		}})
		if err != nil {
			t.Fatal(err)
		}
		return results[0].Status
	}
	set := func(want string, u wire.User) {
		t.Helper()
		refused, err := s.SetUser(&u)
		if err != nil || (want == "") != (refused == "") || !strings.Contains(refused, want) {
			t.Fatalf("set %+v: %q, %v, want %q", u, refused, err, want)
		}
	}
	check := func(user string, want Status, keys ...string) {
		t.Helper()
		for _, key := range keys {
			if got := put(user, key); got != want {
				t.Errorf("user %q puts %q: verdict %d, want %d", user, key, got, want)
			}
		}
	}
	check("", Executed, "a")
	check(wire.FirstUser, Executed, "a", "b")
	check("eve", Forbidden, "a")
	set("", wire.User{Name: "eve", Read: []string{""}, Write: []string{"e/"}})
	check("eve", Forbidden, "a", "e")
	check("eve", Executed, "e/", "e/1")
	set("", wire.User{Name: "eve"})
	check("eve", Forbidden, "e/1")
	set("no administrator", wire.User{Name: wire.FirstUser})
	set("", wire.User{Name: "root", Admin: true})
	set("", wire.User{Name: wire.FirstUser})
	check(wire.FirstUser, Forbidden, "a")
	set("no administrator", wire.User{Name: "root", Write: []string{""}})
	check("root", Executed, "a")
	for i := range 3 {
		long := wire.User{Name: string(rune('a' + i)), Read: slices.Repeat([]string{strings.Repeat("k", wire.KeyMax)}, wire.PrefixesMax)}
		set([]string{"", "too many prefixes", "too many prefixes"}[i], long)
	}
	set("", wire.User{Name: "a"})
	if all, err := s.Users(); err != nil || len(all) != 1 || all[0].Name != "root" {
		t.Errorf("users are %+v, %v", all, err)
	}
}

func TestBinaryPrefix(t *testing.T) {
	for prefix, own := range map[string]string{"t/\x80": "t/\x81", "t/\x80\xff": "t/\x81", "t/\ufffd": "t/\xef\xbf\xbe"} {
		for _, end := range []string{own, own + "\x00", "t0", ""} {
			f := epaxos.Footprint{{Mode: epaxos.Write, Range: true, Key: prefix, End: end}}
			if got := permits(&wire.User{Write: []string{prefix}}, f); got != (end == own) {
				t.Errorf("prefix %q permits the range up to %q: %v", prefix, end, got)
			}
		}
	}
}
