package storetest

import (
	"errors"
	"fmt"
	"testing"

	"github.com/epaxos/epaxos/storage"
)

func saveAndDrop(t *testing.T, s storage.Store, drop int, group string, writes ...storage.Write) {
	t.Helper()
	last, first := s.LastGroup(), s.Usage().FirstGroup
	if err := s.Save(storage.Batch{Group: []byte(group), Writes: writes, DropGroups: drop}); err != nil {
		t.Fatalf("save and drop %d: %v", drop, err)
	}
	if u := s.Usage(); u.FirstGroup != first+uint64(drop) || s.LastGroup() != last+1 || u.LastGroup != last+1 {
		t.Fatalf("groups %d to %d are kept, want %d to %d", u.FirstGroup, s.LastGroup(), first+uint64(drop), last+1)
	}
}

func testDrop(t *testing.T, f Factory) {
	s := open(t, f)
	for i := range 5 {
		save(t, s, fmt.Sprint(i), set("k", fmt.Sprint(i)))
	}
	saveAndDrop(t, s, 2, "5", set("k", "5"))
	wantStrings(t, "groups", readGroups(t, s), "2", "3", "4", "5")
	wantValue(t, s, "k", "5")
	for _, many := range []int{5, -1} {
		err := s.Save(storage.Batch{Group: []byte("6"), Writes: []storage.Write{set("k", "6")}, DropGroups: many})
		if !errors.Is(err, storage.ErrBatchTooLarge) {
			t.Fatalf("drop %d of 4 groups: %v, want ErrBatchTooLarge", many, err)
		}
	}
	wantStrings(t, "groups", readGroups(t, s), "2", "3", "4", "5")
	saveAndDrop(t, s, 4, "6")
	wantStrings(t, "groups when all earlier ones are dropped", readGroups(t, s), "6")
	saveAndDrop(t, s, 1, "7")
	saveAndDrop(t, s, 0, "8")
	wantStrings(t, "groups", readGroups(t, s), "7", "8")
	wantValue(t, s, "k", "5")
}

// testDropSurvivesRestart drops groups, and closes or crashes the store repeatedly.
func testDropSurvivesRestart(t *testing.T, f Factory, restart func(*testing.T, storage.Store) storage.Store) {
	if restart == nil {
		restart = func(t *testing.T, s storage.Store) storage.Store { return reopen(t, f, s) }
	}
	s := open(t, f)
	var want []string
	for i := range 60 {
		drop := 0
		if i%4 == 3 {
			drop = min(len(want), i%7)
		}
		group := randomString(10*i, i)
		saveAndDrop(t, s, drop, group, set(fmt.Sprint(i%9), group))
		want = append(want[drop:], group)
		if i%10 == 9 {
			s = restart(t, s)
			wantStrings(t, "groups", readGroups(t, s), want...)
			wantValue(t, s, fmt.Sprint(i%9), group)
		}
	}
}

func testDropLarge(t *testing.T, f Factory) {
	s := open(t, f)
	room := f.BatchBytesMax - storage.Batch{DropGroups: 3}.Bytes()
	for i, size := range []int{room, 1, room} {
		save(t, s, randomString(size, i))
	}
	saveAndDrop(t, s, 3, randomString(room, 4))
	s = reopen(t, f, s)
	wantStrings(t, "groups", readGroups(t, s), randomString(room, 4))
}
