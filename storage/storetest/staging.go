package storetest

import (
	"errors"
	"fmt"
	"testing"

	"github.com/epaxos/epaxos/storage"
)

func stage(t *testing.T, s storage.Store, note string, writes ...storage.Write) {
	t.Helper()
	if err := s.Stage(writes, []byte(note)); err != nil {
		t.Fatalf("stage: %v", err)
	}
	wantStaged(t, s, note)
}

// wantStaged fails unless something is staged, with that note.
func wantStaged(t *testing.T, s storage.Store, note string) {
	t.Helper()
	got, err := s.Staged()
	if err != nil || got == nil || string(got) != note {
		t.Fatalf("the note is %q, %v, want %q", got, err, note)
	}
}

func wantNoneStaged(t *testing.T, s storage.Store) {
	t.Helper()
	if note, err := s.Staged(); note != nil || err != nil {
		t.Fatalf("something is staged: note %q, %v", note, err)
	}
	wantStrings(t, "staged", readStaged(t, s))
}

func readStaged(t *testing.T, s storage.Store) []string {
	t.Helper()
	var got []string
	err := s.ScanStaged(nil, func(key, value []byte) error {
		got = append(got, fmt.Sprintf("%s=%s", key, value))
		return nil
	})
	if err != nil {
		t.Fatalf("scan the staged state: %v", err)
	}
	return got
}

func testStage(t *testing.T, f Factory) {
	s := open(t, f)
	wantNoneStaged(t, s)
	save(t, s, "1", set("a", "old"), set("b", "old"))
	held := saveBatch(t, s, storage.Batch{Hold: storage.HoldThis})
	s.Pin()
	stage(t, s, "half", set("b", "new"), set("", "new"))
	save(t, s, "3", set("a", "older"))
	stage(t, s, "", set("c", "new"), set("d", "new"), set("", "new"))
	wantStrings(t, "staged", readStaged(t, s), "=new", "b=new", "c=new", "d=new")
	wantStrings(t, "state", readState(t, s, "", ""), "a=older", "b=old")
	wantStrings(t, "held", readChanges(t, s, 0, held), "a=old", "b=old")
	if s.Save(storage.Batch{Adopt: true, Writes: []storage.Write{del("d")}}) == nil {
		t.Fatal("a batch adopts the staged state and writes")
	}
	group := saveBatch(t, s, storage.Batch{Adopt: true, Hold: storage.HoldThis})
	want := []string{"=new", "b=new", "c=new", "d=new"}
	wantStrings(t, "state", readState(t, s, "", ""), want...)
	wantNoneStaged(t, s)
	save(t, s, "5", set("b", "later"), del("c"))
	for range 3 {
		if s.Held() != group {
			t.Fatalf("group %d is held, want %d", s.Held(), group)
		}
		wantStrings(t, "held", readChanges(t, s, 0, group), want...)
		wantStrings(t, "since", readChanges(t, s, group, group+1), "b=later", "c deleted")
		wantStrings(t, "state", readState(t, s, "", ""), "=new", "b=later", "d=new")
		wantGone(t, s, 0, held) // not available, because it belongs to the previous state
		wantGone(t, s, held, group)
		wantAbsent(t, s, "a")
		s = f.Crash(t, s)
	}
}

func testStageSurvivesRestart(t *testing.T, f Factory) {
	s := open(t, f)
	var want []string
	for i := range 6 {
		key := fmt.Sprintf("k%d", i)
		want = append(want, key+"="+key)
		stage(t, s, key, set(key, key))
		if i%2 == 0 {
			s = f.Crash(t, s)
		} else {
			s = reopen(t, f, s)
			save(t, s, "", set("own", key))
		}
		wantStaged(t, s, key)
		wantStrings(t, "staged", readStaged(t, s), want...)
	}
	wantStrings(t, "state", readState(t, s, "", ""), "own=k5")
	saveBatch(t, s, storage.Batch{Adopt: true})
	s = f.Crash(t, s)
	wantNoneStaged(t, s)
	wantStrings(t, "state", readState(t, s, "", ""), want...)
	for range 3 { // until the old state is deleted, and longer
		save(t, s, "", set("own", "again"))
		wantStrings(t, "state", readState(t, s, "", ""), append(want, "own=again")...)
		s = reopen(t, f, s)
	}
}

func testStageLarge(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "", set("old", ""))
	var writes []storage.Write
	var want []string
	for size, i := 0, 0; size < 3*f.BatchBytesMax; i++ {
		w := set(fmt.Sprintf("%05d", i), randomString(i%5000, i))
		size += w.Bytes()
		writes = append(writes, w)
		want = append(want, string(w.Key)+"="+string(w.Value))
	}
	stage(t, s, "large", writes...)
	s = f.Crash(t, s)
	wantStaged(t, s, "large")
	wantStrings(t, "staged", readStaged(t, s), want...)
	saveBatch(t, s, storage.Batch{Adopt: true})
	wantStrings(t, "state", readState(t, s, "", ""), want...)
	s = f.Crash(t, s)
	wantStrings(t, "state", readState(t, s, "", ""), want...)
}

func testDropStaged(t *testing.T, f Factory) {
	s := open(t, f)
	if err := s.DropStaged(); err != nil {
		t.Fatalf("drop where nothing is staged: %v", err)
	}
	for i := range 4 {
		stage(t, s, "dropped", set("dropped", fmt.Sprint(i)), set(fmt.Sprint("dropped", i), ""))
		if err := s.DropStaged(); err != nil {
			t.Fatal(err)
		}
		wantNoneStaged(t, s)
		if i%2 == 0 {
			s = f.Crash(t, s)
			wantNoneStaged(t, s)
			save(t, s, "")
		}
		stage(t, s, "kept", set(fmt.Sprint("kept", i), ""))
		wantStrings(t, "staged", readStaged(t, s), fmt.Sprintf("kept%d=", i))
		if err := s.DropStaged(); err != nil {
			t.Fatal(err)
		}
	}
	stage(t, s, "kept", set("kept", ""))
	saveBatch(t, s, storage.Batch{Adopt: true})
	wantStrings(t, "state", readState(t, s, "", ""), "kept=")
}

func testAdoptWithoutStage(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "1", set("a", "1"))
	refused := func() {
		t.Helper()
		err := s.Save(storage.Batch{Adopt: true, Hold: storage.HoldThis})
		if !errors.Is(err, storage.ErrNotStaged) || s.LastGroup() != 1 || s.Held() != 0 {
			t.Fatalf("adopt nothing: %v, last group %d, held %d; want ErrNotStaged", err, s.LastGroup(), s.Held())
		}
	}
	refused()
	for name, w := range map[string]storage.Write{
		"key":   set(randomString(storage.KeyBytesMax+1, 1), ""),
		"value": set("a", randomString(storage.ValueBytesMax+1, 1)),
	} {
		if err := s.Stage([]storage.Write{w}, nil); !errors.Is(err, storage.ErrBatchTooLarge) {
			t.Fatalf("stage a forbidden %s: %v", name, err)
		}
	}
	wantNoneStaged(t, s)
	refused()
	stage(t, s, "") // an empty state
	if err := s.Save(storage.Batch{Adopt: true}); err != nil {
		t.Fatal(err)
	}
	wantStrings(t, "state", readState(t, s, "", ""))
}
