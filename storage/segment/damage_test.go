package segment_test

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage/segment"
	"github.com/epaxos/epaxos/verification/longtest"
)

// TestDamageIsDetected changes the files of a log in many ways. Open or Read must report this, unless no record is
// affected. If the caller doesn't know which record was durable, the last record may also be mistaken for one that was
// being written.
func TestDamageIsDetected(t *testing.T) {
	const first, last = 101, 190
	logs := make([]dirImage, 2)
	for i := range logs {
		o := options(t)
		o.Identity, o.SegmentBytes = []byte{byte(i)}, 24<<10
		l := create(t, o)
		appendUpTo(t, l, 130)
		require.NoError(t, l.Drop(first))
		appendUpTo(t, l, last)
		closeLog(t, l)
		logs[i] = captureImage(t, o.Dir)
	}
	intact, foreign := logs[0], logs[1]
	names := slices.Sorted(maps.Keys(intact))
	if len(names) < 4 {
		t.Fatalf("only %d segments", len(names))
	}
	o := options(t)
	o.Dir, o.Identity = filepath.Join(t.TempDir(), "damaged"), []byte{0}
	found, total := 0, 0
	try := func(what string, damage func(dirImage)) {
		t.Helper()
		files := dirImage{}
		for name, content := range intact {
			files[name] = bytes.Clone(content)
		}
		damage(files)
		for _, durable := range []uint64{last, 0} {
			files.restore(t, o.Dir)
			total++
			l, err := segment.Open(o, first, durable)
			if err == nil {
				end := l.Last()
				if end != last && (durable != 0 || end != last-1) {
					t.Errorf("%s: opened with last record %d", what, end)
				}
				err = checkRecords(l, first, end)
				closeLog(t, l)
			}
			if err != nil {
				found++
				if !errors.Is(err, segment.ErrDamaged) {
					t.Errorf("%s: %v", what, err)
				}
			}
		}
	}
	random := rand.New(rand.NewPCG(1, 3))
	for range longtest.Pick(20, 200) {
		name := names[random.IntN(len(names))]
		at, bit := random.IntN(len(intact[name])), random.IntN(8)
		try("flip a bit of "+name, func(i dirImage) { i[name][at] ^= 1 << bit })
	}
	for i, name := range names {
		try("remove "+name, func(i dirImage) { delete(i, name) })
		try("empty "+name, func(i dirImage) { i[name] = nil })
		try("replace with zeros "+name, func(i dirImage) { clear(i[name]) })
		try("foreign "+name, func(i dirImage) { i[name] = foreign[name] })
		for range longtest.Pick(1, 5) {
			size := random.IntN(len(intact[name]))
			try("truncate "+name, func(i dirImage) { i[name] = i[name][:size] })
			page := size / 4096 * 4096
			try("lose a page of "+name, func(i dirImage) { clear(i[name][page:min(page+4096, len(i[name]))]) })
		}
		for _, other := range names[i+1:] {
			try("exchange "+name+" and "+other, func(i dirImage) { i[name], i[other] = i[other], i[name] })
			try("copy "+name+" to "+other, func(i dirImage) { i[other] = bytes.Clone(i[name]) })
			try("copy "+other+" to "+name, func(i dirImage) { i[name] = bytes.Clone(i[other]) })
		}
	}
	try("foreign log", func(i dirImage) { clear(i); maps.Copy(i, foreign) })
	if found < total/3 {
		t.Errorf("only %d of %d were found", found, total)
	}
	t.Logf("%d of %d were found", found, total)
}

// FuzzOpen opens a log with arbitrary content. It must not panic, or return a record that does not belong to the log.
func FuzzOpen(f *testing.F) {
	o := options(f)
	o.SegmentBytes = 1 << 10
	l := create(f, o)
	for n := range 30 {
		_, err := l.Append(0, make([]byte, n*3))
		require.NoError(f, err)
	}
	closeLog(f, l)
	files := captureImage(f, o.Dir)
	names := slices.Sorted(maps.Keys(files))
	f.Add(files[names[0]], files[names[1]], uint64(0))
	f.Add(files[names[1]], files[names[2]], uint64(20))
	f.Add(make([]byte, 100), []byte(nil), uint64(0))
	f.Fuzz(func(t *testing.T, one, two []byte, first uint64) {
		o := options(t)
		o.SegmentBytes = 1 << 10
		dirImage{names[0]: one, names[1]: two}.restore(t, o.Dir)
		l, err := segment.Open(o, first, 0)
		if err != nil {
			return
		}
		defer closeLog(t, l)
		next := l.First()
		err = l.Read(0, func(number uint64, _ []byte) error {
			if number != next {
				t.Errorf("record %d instead of %d", number, next)
			}
			next++
			return nil
		})
		if err == nil && next != l.Last()+1 {
			t.Errorf("read up to record %d of %d", next-1, l.Last())
		}
		if err != nil && !errors.Is(err, segment.ErrDamaged) {
			t.Error(err)
		}
	})
}

// A disk that returns zeros for a long stretch must not make the log seem to end there.
func TestRecordsBehindZerosAreFound(t *testing.T) {
	o := options(t)
	o.SegmentBytes = 1 << 20
	l := create(t, o)
	for _, size := range []int{8, 300 << 10, 8} {
		require.NoError(t, l.Reserve(int64(size)))
		_, err := l.Append(0, make([]byte, size))
		require.NoError(t, err)
	}
	closeLog(t, l)
	files := captureImage(t, o.Dir)
	clear(files[slices.Min(slices.Collect(maps.Keys(files)))][48 : 200<<10]) // from the second record on
	files.restore(t, o.Dir)
	_, err := segment.Open(o, 1, 0)
	require.ErrorIs(t, err, segment.ErrDamaged)
}
