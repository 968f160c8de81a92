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
	for _, state := range []storage.HeadReader{s, snapshot} {
		visited := 0
		err := state.ScanHeads(nil, nil, func(key, head []byte, size int, load func() ([]byte, error)) error {
			visited++
			check(key, head, size)
			if value, err := load(); err != nil || string(value) != values[string(key)] {
				t.Errorf("load %s: %d bytes, %v", key, len(value), err)
			}
			head, size, _, err := state.Head(key)
			check(key, head, size)
			return err
		})
		if _, _, found, _ := state.Head([]byte("missing")); err != nil || found || visited != len(values) {
			t.Errorf("%d keys, %v; a missing key is found: %t", visited, err, found)
		}
	}
}
