package storetest

import (
	"strings"
	"testing"

	"github.com/epaxos/epaxos/storage"
)

func testHeads(t *testing.T, f Factory) {
	s := open(t, f)
	values := map[string]string{"empty": "", "small": "value", "large": strings.Repeat("0123456789", 500)}
	for key, value := range values {
		save(t, s, key, set(key, value))
	}
	snapshot, err := s.At(s.LastGroup())
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	check := func(key, head []byte, size int) {
		if want := values[string(key)]; size != len(want) || string(head) != want[:min(size, storage.HeadBytes)] {
			t.Errorf("%s has %d bytes and the head %q", key, size, head)
		}
	}
	for _, state := range []storage.Reader{s, snapshot} {
		visited := 0
		_, err := state.Scan(storage.Scan{}, func(e storage.Entry) error {
			visited++
			check(e.Key, e.Head, e.Size)
			if value, err := e.Value(); err != nil || string(value) != values[string(e.Key)] {
				t.Errorf("load %s: %d bytes, %v", e.Key, len(value), err)
			}
			head, size, _, err := state.Head(e.Key)
			check(e.Key, head, size)
			return err
		})
		if _, _, found, _ := state.Head([]byte("missing")); err != nil || found || visited != len(values) {
			t.Errorf("%d keys, %v; a missing key is found: %t", visited, err, found)
		}
	}
}
