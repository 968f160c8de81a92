package journal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// fixture is a replica with a single column, and its files.
type fixture struct {
	storage.Journal
	writer    Writer
	files     [][]byte
	values    map[string][]byte // by reference
	slot      epaxos.Slot
	millis    uint64
	readBytes int

	trimmedFiles uint64 // the first ones are deleted between Files and Open
}

func newFixture(exclude ...string) *fixture {
	f := &fixture{writer: Writer{Options: Options{Exclude: exclude}}, values: map[string][]byte{}, millis: 1000}
	f.restart()
	return f
}

// restart begins a new file after the current slot.
func (f *fixture) restart() {
	executed := wire.InstanceSet{Epoch: 1}
	if f.slot > 0 {
		executed.AddRange(1, 1, f.slot)
	}
	f.writer.Restart(7, wire.JournalMark{Executed: executed, UnixMillis: f.millis})
	f.files = append(f.files, nil)
}

// execute executes an instance that puts pairs such as "key=value".
func (f *fixture) execute(pairs ...string) {
	f.slot++
	var changes []execution.Change
	var origins []state.Origin
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		saved := append(binary.BigEndian.AppendUint64(nil, uint64(f.slot)), value...)
		changes = append(changes, execution.Change{Key: key, Kind: execution.ChangePut, Value: saved})
		origins = append(origins, state.Origin{Request: &epaxos.Request{User: "bob", UnixMillis: f.millis}})
	}
	f.writer.Add(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: f.slot}, changes, origins)
}

// save executes an instance, saves it, and lets a second pass.
func (f *fixture) save(pairs ...string) {
	f.execute(pairs...)
	last := &f.files[len(f.files)-1]
	*last = append(*last, f.writer.Take(f.millis, 0)(f)...)
	f.writer.NoteSaved()
	f.millis += 1000
}

func (f *fixture) Before([]byte) []byte { return nil }

func (f *fixture) After(_, value []byte) []byte {
	reference := fmt.Sprint(len(f.values))
	f.values[reference] = value
	return []byte(reference)
}

func (f *fixture) Value(_, reference []byte) ([]byte, error) {
	if value := f.values[string(reference)]; value != nil {
		return value, nil
	}
	return nil, storage.ErrGone
}

func (f *fixture) Files() (numbers []uint64) {
	for i := range f.files {
		numbers = append(numbers, uint64(i))
	}
	return numbers
}

type countingReader struct {
	io.ReaderAt
	bytes *int
}

func (r countingReader) ReadAt(b []byte, at int64) (int, error) {
	*r.bytes += len(b)
	return r.ReaderAt.ReadAt(b, at)
}

func (f *fixture) Open(file uint64) (*io.SectionReader, func(), error) {
	data := f.files[file]
	if file < f.trimmedFiles {
		return nil, nil, storage.ErrGone
	}
	return io.NewSectionReader(countingReader{bytes.NewReader(data), &f.readBytes}, 0, int64(len(data))), func() {}, nil
}

func (f *fixture) reader() *Reader {
	return &Reader{Files: f, Machine: state.NewMachine(kv.Machine{}), LineageID: 7, End: f.writer.Saved()}
}

func formatPair(key, value []byte) string { return fmt.Sprintf("%s=%.8s", key, value) }

// watch returns the events of a prefix from the beginning, up to a resync.
func (f *fixture) watch(t testing.TB, prefix string) (events []string) {
	r, token := f.reader(), wire.WatchToken{Delivered: wire.InstanceSet{Epoch: 1}}
	for !token.Delivered.Covers(&r.End.Executed) {
		result := r.Watch(&wire.WatchRequest{From: []byte(prefix), End: []byte(wire.PrefixEnd(prefix)), BytesMax: 1}, token)
		if result.Resync {
			return append(events, "resync")
		}
		for _, e := range result.Events {
			events = append(events, formatPair(e.Key, e.Value))
		}
		var err error
		token, err = wire.DecodeWatchToken(result.Token)
		require.NoError(t, err)
	}
	return events
}

func (f *fixture) history(t testing.TB, prefix string, since uint64) (lines []string, pages int) {
	r := f.reader()
	request := wire.HistoryRequest{From: []byte(prefix), End: []byte(wire.PrefixEnd(prefix)), SinceMillis: since}
	var token *wire.WatchToken
	for more := true; more; pages++ {
		page := r.History(&request, token, &r.End.Executed)
		if page.Gap != nil {
			lines = append(lines, fmt.Sprintf("gap %d %d", page.Gap.FromMillis, page.Gap.ToMillis))
		}
		for _, prefix := range page.Excluded {
			lines = append(lines, "excluded "+prefix)
		}
		for _, c := range page.Changes {
			if c.Details.IsGone {
				c.Value = fmt.Append(nil, "gone@", c.Version)
			}
			lines = append(lines, formatPair(c.Key, c.Value))
		}
		next, err := wire.DecodeWatchToken(page.Token)
		require.NoError(t, err)
		token, more = &next, page.More
	}
	return lines, pages
}

func (f *fixture) requireHistory(t *testing.T, prefix string, since uint64, want ...string) {
	t.Helper()
	got, _ := f.history(t, prefix, since)
	require.Equal(t, want, got, "violation of watch: other changes than were made")
}

func threeFiles() *fixture {
	f := newFixture()
	f.save("a=1", "b=1")
	f.save("a=2")
	f.restart()
	f.save("b=2")
	f.restart()
	f.save("a=3")
	return f
}

// Rule H8. No damage may change or hide a change, and history continues behind it.
func TestDamageIsAGap(t *testing.T) {
	f, all := threeFiles(), []string{"a=1", "b=1", "a=2", "b=2", "a=3"}
	require.Equal(t, all, f.watch(t, ""))
	whole := f.files[1]
	for i := range 2 * len(whole) {
		f.files[1] = bytes.Clone(whole[:min(i, len(whole))])
		if i >= len(whole) {
			f.files[1][i-len(whole)] ^= 1
		}
		require.Equal(t, []string{"a=1", "b=1", "a=2", "resync"}, f.watch(t, ""), "violation of watch: byte %d", i)
		got, _ := f.history(t, "", 0)
		require.Regexp(t, `^a=1 b=1 a=2 gap 2000 [34]000 a=3$`, strings.Join(got, " "), "violation of watch: other changes than were made")
	}
}

// Rule H12.
func TestTrimmedFileIsAGapWithoutDamage(t *testing.T) {
	f := threeFiles()
	f.trimmedFiles = 1
	r := f.reader()
	r.OnDamage = func(err error) { t.Error(err) }
	require.NotNil(t, r.History(&wire.HistoryRequest{}, nil, &r.End.Executed).Gap)
}

// Rule H13.
func TestHistoryBeginsAtATime(t *testing.T) {
	f := threeFiles()
	f.requireHistory(t, "", 2000, "a=2", "b=2", "a=3")
	f.requireHistory(t, "a", 2001, "a=3")
	f.requireHistory(t, "", 9000)
	f.files[0] = nil
	f.requireHistory(t, "", 0, "gap 0 3000", "b=2", "a=3")
	f.requireHistory(t, "", 3001, "a=3")
	f.files = nil
	f.requireHistory(t, "", 4000, "gap 0 4000")
	f.requireHistory(t, "", 4001)
}

// Rule H13. The replica is behind, so it saves its last changes long after they were made. It then installs a state.
func TestGapBeginsBeforeItsChanges(t *testing.T) {
	column := func(leader epaxos.ReplicaID, prefix epaxos.Slot) wire.InstanceColumn {
		return wire.InstanceColumn{Replica: leader, Prefix: prefix}
	}
	for name, c := range map[string]struct {
		installed wire.InstanceSet
		want      string
	}{
		"behind one leader":   {wire.InstanceSet{Epoch: 1, Columns: []wire.InstanceColumn{column(1, 5), column(2, 1), column(3, 1)}}, "gap 4000 9000"},
		"before a hole":       {wire.InstanceSet{Epoch: 1, Columns: []wire.InstanceColumn{column(1, 2), column(2, 3), column(3, 1)}}, "gap 3000 9000"},
		"a leader was idle":   {wire.InstanceSet{Epoch: 1, Columns: []wire.InstanceColumn{column(1, 5), column(2, 3), column(4, 1)}}, "gap 1000 9000"},
		"in an earlier epoch": {wire.InstanceSet{Epoch: 3}, "gap 2000 9000"},
	} {
		f := newFixture()
		for _, change := range []struct {
			leader epaxos.ReplicaID
			slot   epaxos.Slot
			millis uint64
		}{{1, 1, 1000}, {3, 1, 2000}, {2, 1, 3000}, {1, 2, 4000}, {2, 3, 8000}} {
			f.writer.Add(epaxos.InstanceID{Epoch: 1, Replica: change.leader, Slot: change.slot},
				[]execution.Change{{Key: "other", Kind: execution.ChangeDelete}},
				[]state.Origin{{Request: &epaxos.Request{UnixMillis: change.millis}}})
			f.files = append(f.files, bytes.Clone(f.writer.Take(8000, 0)(f)))
			f.writer.NoteSaved()
		}
		f.writer.Restart(7, wire.JournalMark{Executed: c.installed, UnixMillis: 9000})
		got, _ := f.history(t, "a", 0)
		require.Equal(t, []string{c.want}, got, "violation of watch: a missing change is outside its gap: %s", name)
	}
}

// Rule H13. The clock of a client may be ahead of the replica's, and later blocks must not seem older than its change.
func TestHistoryFindsAChangeFromTheFuture(t *testing.T) {
	f := newFixture()
	f.millis = 2500
	f.execute("a=1")
	f.millis = 1000
	f.save()
	f.files = append(f.files, nil)
	f.save()
	f.requireHistory(t, "", 2500, "a=1")
}

// Rule H9. The crash has lost the large value, and the replica then executes the instances again.
func TestBlocksOfAnInterruptedSaveAreHarmless(t *testing.T) {
	f, large := newFixture(), "b="+strings.Repeat("x", storage.LargeValueBytesMin)
	f.writer.BlockBytes = 1
	f.save("a=1")
	for range 2 {
		f.execute("a=2")
		f.save("a=3", large)
		if len(f.files) == 1 {
			f.values["0"], f.slot = nil, 1
			f.restart()
		}
	}
	require.Equal(t, []string{"a=1", "a=2", "a=3", "b=xxxxxxxx"}, f.watch(t, ""), "violation of watch: other changes than were made")
}

// Rule H11.
func TestMissingValueIsNeverCutShort(t *testing.T) {
	f := newFixture()
	f.save("a=1", "b="+strings.Repeat("x", storage.LargeValueBytesMin))
	require.Less(t, len(f.files[0]), 300)
	clear(f.values)
	require.Equal(t, []string{"a=1", "resync"}, f.watch(t, ""), "violation of watch: other changes than were made")
	f.requireHistory(t, "", 0, "a=1", "b=gone@1")
}

// Rule H14.
func TestExcludedKeys(t *testing.T) {
	f := newFixture("secret/", "unused/")
	f.save("a=1")
	f.save("a=2", "secret/x=hunter2")
	require.NotContains(t, string(f.files[0]), "hunter2", "violation of watch: other changes than were made")
	require.Equal(t, []string{"a=1", "resync"}, f.watch(t, ""), "violation of watch: other changes than were made")
	require.Equal(t, []string{"resync"}, f.watch(t, "secret/x"), "violation of watch: other changes than were made")
	require.Equal(t, []string{"a=1", "a=2"}, f.watch(t, "a"))
	require.Empty(t, f.watch(t, "unused/"))
	f.requireHistory(t, "", 0, "excluded secret/", "a=1", "a=2")
}

// Rule H7.
func TestFilesOfAnotherLineageAreIgnored(t *testing.T) {
	f := newFixture()
	f.save("a=old")
	f.slot = 0
	f.restart()
	f.writer.lineage = 8
	f.save("a=new")
	r := f.reader()
	r.LineageID = 8
	result := r.Watch(&wire.WatchRequest{}, wire.WatchToken{Delivered: wire.InstanceSet{Epoch: 1}})
	require.Equal(t, "new", string(result.Events[0].Value), "violation of watch: other changes than were made")
}

// Rule H10.
func TestReadsAreBounded(t *testing.T) {
	f := newFixture()
	for i := range 20_000 {
		if i%1000 == 0 {
			f.restart()
		}
		f.save(fmt.Sprintf("k%d=%0999d", i, i))
	}
	f.save("last=1")
	lines, pages := f.history(t, "last", 0)
	require.Equal(t, []string{"last=1"}, lines)
	require.Equal(t, 3, pages, "violation of boundedness")
	require.Less(t, f.readBytes, len(slices.Concat(f.files...))/8, "it reads the values of other keys")
	f.readBytes = 0
	f.requireHistory(t, "last", f.millis-1000, "last=1")
	require.Less(t, f.readBytes, 200<<10, "it reads earlier files")
}

// What a voter has written must stay readable, so these files never change.
func TestEachVersionStaysReadable(t *testing.T) {
	for version := 1; version <= blockVersion; version++ {
		f := threeFiles()
		data, err := os.ReadFile(fmt.Sprintf("testdata/version%d.changes", version))
		require.NoError(t, err)
		f.files = [][]byte{data}
		f.requireHistory(t, "", 0, "a=1", "b=1", "a=2", "b=2", "a=3")
	}
}

// FuzzBlock passes the checksums, so that the decoders see the input.
func FuzzBlock(f *testing.F) {
	request := wire.AppendJournalRequest(nil, &wire.JournalRequest{Replica: 1, Slot: 1})
	entry := wire.AppendJournalEntry(nil, &wire.JournalEntry{Kind: 1, Value: wire.JournalValue{Data: make([]byte, 9)}})
	f.Add(appendEntryItem(appendRequestItem(nil, len(request)), "a", len(entry)), append(request, entry...))
	f.Fuzz(func(t *testing.T, keys, body []byte) {
		files := newFixture()
		head := wire.JournalHead{LineageID: 7, Before: files.writer.Saved(), RecordIndex: keys}
		files.save()
		head.After = files.writer.Saved()
		files.files[0] = appendBlock(nil, &head, body)
		files.history(t, "", 0)
	})
}

// BenchmarkHistoryOfOneKey measures the processor time of a search through all changes. The files are in memory.
func BenchmarkHistoryOfOneKey(b *testing.B) {
	for _, changes := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint(changes), func(b *testing.B) {
			f, value := newFixture(), strings.Repeat("x", 100)
			f.save("wanted=1")
			for i := 1; i <= changes; i++ {
				f.execute(fmt.Sprintf("key/%08d=%s", i, value))
				if i%500 == 0 {
					f.save()
				}
				if i%25_000 == 0 { // about the size of a file
					f.restart()
				}
			}
			f.save("wanted=2")
			for b.Loop() {
				lines, _ := f.history(b, "wanted", 0)
				require.Equal(b, []string{"wanted=1", "wanted=2"}, lines)
			}
		})
	}
}
