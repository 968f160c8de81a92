package segment_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage/segment"
)

func options(t testing.TB) segment.Options {
	return segment.Options{Dir: filepath.Join(t.TempDir(), "log"), Identity: []byte("replica 1"), SegmentBytes: 64 << 10}
}

// body is the body of a record. Its size is usually small, but sometimes that of several segments.
func body(number uint64) []byte {
	random := rand.New(rand.NewPCG(number, 1))
	size := random.IntN(300)
	switch {
	case number%97 == 0:
		size = 200 << 10
	case number%10 == 0:
		size = random.IntN(20 << 10)
	}
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(random.Uint32())
	}
	return b
}

func create(t testing.TB, o segment.Options) *segment.Log {
	t.Helper()
	l, err := segment.Create(o)
	require.NoError(t, err)
	return l
}

func open(t testing.TB, o segment.Options, first, durable uint64) *segment.Log {
	t.Helper()
	l, err := segment.Open(o, first, durable)
	require.NoError(t, err)
	return l
}

func closeLog(t testing.TB, l *segment.Log) {
	t.Helper()
	require.NoError(t, l.Close())
}

func appendUpTo(t testing.TB, l *segment.Log, last uint64) {
	t.Helper()
	for l.Last() < last {
		b := body(l.Last() + 1)
		half := len(b) / 2
		if n, err := l.Append(l.Last(), b[:half], b[half:]); err != nil || n != l.Last() {
			t.Fatalf("record %d: %d, %v", l.Last(), n, err)
		}
	}
}

// checkRecords reads the log from a number on and compares the bodies.
func checkRecords(l *segment.Log, from, last uint64) error {
	next := from
	err := l.Read(from, func(number uint64, b []byte) error {
		if number != next {
			return fmt.Errorf("record %d instead of %d", number, next)
		}
		if !bytes.Equal(b, body(number)) {
			return fmt.Errorf("record %d has a wrong body", number)
		}
		next++
		return nil
	})
	if err == nil && next != last+1 {
		err = fmt.Errorf("the log ends before record %d instead of %d", next, last+1)
	}
	return err
}

func mustCheckRecords(t testing.TB, l *segment.Log, from, last uint64) {
	t.Helper()
	require.NoError(t, checkRecords(l, from, last))
}

func TestAppendDropAndReopen(t *testing.T) {
	o := options(t)
	l := create(t, o)
	mustCheckRecords(t, l, 1, 0)
	first := uint64(1)
	for last := uint64(0); last < 1000; last += 50 {
		appendUpTo(t, l, last)
		if last > 100 {
			first = last - 100
			require.NoError(t, l.Drop(first))
		}
		if l.First() > first || l.Last() != last || last > 0 && l.LastTag() != last-1 {
			t.Fatalf("first %d, last %d, tag %d", l.First(), l.Last(), l.LastTag())
		}
		mustCheckRecords(t, l, first, last)
		closeLog(t, l)
		l = open(t, o, first, last)
		if l.First() > first || l.Last() != last || last > 0 && l.LastTag() != last-1 {
			t.Fatalf("first %d, last %d, tag %d after opening", l.First(), l.Last(), l.LastTag())
		}
		mustCheckRecords(t, l, first, last)
	}
	files, err := filepath.Glob(filepath.Join(o.Dir, "*"))
	if err != nil || len(files) > 20 {
		t.Errorf("%d files, %v", len(files), err)
	}
	closeLog(t, l)
	if _, err := segment.Create(o); !errors.Is(err, os.ErrExist) {
		t.Errorf("created a log over another one: %v", err)
	}
	o.Identity = []byte("replica 2")
	if _, err := segment.Open(o, 0, 0); !errors.Is(err, segment.ErrDamaged) {
		t.Errorf("opened the log of another replica: %v", err)
	}
}

// TestReadAtLocation reads records directly, also after opening the log and from sparse segments.
func TestReadAtLocation(t *testing.T) {
	o := options(t)
	o.Sparse = true
	l := create(t, o)
	locations := map[uint64]segment.Location{}
	for last := uint64(1); last <= 200; last++ {
		appendUpTo(t, l, last)
		locations[last] = l.LastLocation()
	}
	wantBodies := func(first uint64) {
		t.Helper()
		for number := first; number <= 200; number++ {
			want := body(number)
			got := make([]byte, len(want))
			if err := l.ReadAt(got, locations[number]); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("record %d: %v, or it has a wrong body", number, err)
			}
		}
	}
	wantBodies(1)
	closeLog(t, l)
	l = open(t, o, 1, 200)
	wantBodies(1)
	number, at := uint64(0), segment.ScrubCursor{}
	for done := false; !done; {
		var err error
		at, done, err = l.Scrub(at, 10<<10, func(p segment.Location, b []byte) error {
			number++
			if p != locations[number] || !bytes.Equal(b, body(number)) {
				return fmt.Errorf("record %d is at %v, want %v, or it has a wrong body", number, p, locations[number])
			}
			return nil
		})
		if err != nil || at.NextRecord() != number+1 {
			t.Fatalf("next is record %d: %v", at.NextRecord(), err)
		}
	}
	require.NoError(t, l.Drop(190))
	wantBodies(190)
	require.NoError(t, l.AwaitRemovals())
	b := make([]byte, 1)
	require.ErrorIs(t, l.ReadAt(b, locations[100]), os.ErrNotExist, "violation of leftovers: a dropped file is open")
	require.Zero(t, testing.AllocsPerRun(10, func() { _ = l.ReadAt(b, locations[200]) }), "it opens the file again")
	closeLog(t, l)
}

func TestRemoveLast(t *testing.T) {
	o := options(t)
	l := create(t, o)
	for last := uint64(1); last <= 100; last++ {
		appendUpTo(t, l, last)
		closeLog(t, l)
		l = open(t, o, 1, last)
		require.NoError(t, l.RemoveLast())
		if l.Last() != last-1 || last > 1 && l.LastTag() != last-2 {
			t.Fatalf("last %d, tag %d after removing %d", l.Last(), l.LastTag(), last)
		}
		mustCheckRecords(t, l, 1, last-1)
		if last%2 == 0 { // the removed one must also be gone after opening
			closeLog(t, l)
			l = open(t, o, 1, last-1)
			mustCheckRecords(t, l, 1, last-1)
		}
		appendUpTo(t, l, last)
	}
	mustCheckRecords(t, l, 1, 100)
	closeLog(t, l)
}

// TestSegmentsBehindTheEnd removes the only record of a segment after the next one has been prepared. The log must
// not confuse these two segments when it continues, even while old ones are being dropped.
func TestSegmentsBehindTheEnd(t *testing.T) {
	for _, drops := range []bool{false, true} {
		o := options(t)
		l, large := create(t, o), make([]byte, 40<<10) // more than half of a segment
		save := func(until uint64) {
			t.Helper()
			for l.Last() < until {
				err := l.Reserve(int64(len(large))) // this begins a segment, and Append prepares the next one
				if err == nil {
					_, err = l.Append(0, large)
				}
				if err == nil && drops && l.Last() > 4 {
					err = l.Drop(l.Last() - l.Last()%3)
				}
				require.NoError(t, err)
			}
		}
		save(2)
		closeLog(t, l)
		l = open(t, o, 1, 2)
		require.NoError(t, l.RemoveLast())
		save(20)
		first, count := l.First(), uint64(0)
		err := l.Read(first, func(uint64, []byte) error { count++; return nil })
		if err != nil || count != 21-first {
			t.Errorf("%d records from %d on: %v", count, first, err)
		}
		closeLog(t, l)
		closeLog(t, open(t, o, first, 20))
	}
}

func TestScrub(t *testing.T) {
	l := create(t, options(t))
	defer closeLog(t, l)
	appendUpTo(t, l, 300)
	var at segment.ScrubCursor
	for calls := 1; ; calls++ {
		next, done, err := l.Scrub(at, 10<<10, func(segment.Location, []byte) error { return nil })
		require.NoError(t, err)
		at = next
		if done {
			if calls < 30 {
				t.Errorf("only %d calls", calls)
			}
			return
		}
	}
}

// TestConcurrentReads reads the log while records are being appended and dropped, and old segments are being reused.
func TestConcurrentReads(t *testing.T) {
	l := create(t, options(t))
	defer closeLog(t, l)
	var readers sync.WaitGroup
	var done atomic.Bool
	for range 2 {
		readers.Go(func() {
			for !done.Load() {
				if err := l.Read(0, func(number uint64, b []byte) error {
					if !bytes.Equal(b, body(number)) {
						return fmt.Errorf("record %d has a wrong body", number)
					}
					return nil
				}); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for last := uint64(1); last <= 300; last++ {
		appendUpTo(t, l, last)
		require.NoError(t, l.Drop(last-min(last, 5)))
	}
	done.Store(true)
	readers.Wait()
}

// A full disk can leave the last segment empty. If the log skipped it, Open would take it for lost records.
func TestLargeRecordAfterAnEmptySegment(t *testing.T) {
	for _, sparse := range []bool{false, true} {
		o := options(t)
		o.Sparse = sparse
		l, err := segment.Create(o)
		require.NoError(t, err)
		_, err = l.Append(0, make([]byte, 60<<10))
		require.NoError(t, err)
		require.NoError(t, l.Reserve(10<<10))
		for _, size := range []int{70 << 10, 100} {
			_, err = l.Append(0, make([]byte, size))
			require.NoError(t, err)
		}
		require.NoError(t, l.Close())
		l, err = segment.Open(o, 1, 3)
		require.NoError(t, err)
		require.NoError(t, l.Close())
	}
}

func TestPartsOfAllSizesStayInOrder(t *testing.T) {
	var parts [][]byte
	for i, size := range []int{10, 0, 40 << 10, 40 << 10, 64<<10 + 1, 64 << 10, 1, 200 << 10, 16} {
		parts = append(parts, bytes.Repeat([]byte{byte(i + 1)}, size))
	}
	o := options(t)
	l, err := segment.Create(o)
	require.NoError(t, err)
	_, err = l.Append(0, parts...)
	require.NoError(t, errors.Join(err, l.Close()))
	l, err = segment.Open(o, 1, 1) // it verifies the checksum of the last record
	require.NoError(t, err)
	require.NoError(t, l.Close())
}
