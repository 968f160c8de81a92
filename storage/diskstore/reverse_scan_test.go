package diskstore

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// scanPairs returns the keys of a scan as "key=value". If the scan stops early, it continues with the rest.
func scanPairs(t *testing.T, r storage.Reader, scan storage.Scan, skipsMax int) (pairs []string) {
	for {
		scan.SkipsLeft = new(skipsMax)
		result, err := r.Scan(scan, func(e storage.Entry) error {
			value, err := e.Value()
			pairs = append(pairs, fmt.Sprintf("%s=%s", e.Key, value))
			return err
		})
		require.NoError(t, err)
		if result.Rest == nil {
			return pairs
		}
		rest := string(result.Rest)
		require.True(t, string(scan.From) < rest && rest < string(scan.To), "violation of progress")
		if scan.Reverse {
			scan.To = result.Rest
		} else {
			scan.From = result.Rest
		}
	}
}

// Scans of both directions share their deleted runs. They meet keys with many versions, versions that are newer than
// their state, and large values, in memory tables and in tables.
func TestScansOfBothDirectionsMatchAModel(t *testing.T) {
	type reader struct {
		storage.Reader
		state map[string]string
	}
	s, r := testStore(t, 0), rand.New(rand.NewPCG(3, 4))
	newest := map[string]string{}
	key := func() string { return fmt.Sprintf("%02d\x00", r.IntN(30))[:r.IntN(4)] }
	write := func(key string) {
		w := storage.Write{Key: []byte(key), Delete: r.IntN(3) > 0}
		delete(newest, key)
		if !w.Delete {
			newest[key] = fmt.Sprint(r.Int()) + strings.Repeat("v", storage.LargeValueBytesMin*(r.IntN(8)/7))
			w.Value = []byte(newest[key])
		}
		mustSave(t, s, storage.Batch{Writes: []storage.Write{w}})
	}
	for range 3 {
		readers := []reader{{s, newest}}
		var snapshots []storage.Snapshot
		for range 800 {
			switch n := r.IntN(100); {
			case n < 2:
				past, err := s.At(s.LastGroup())
				require.NoError(t, err)
				snapshots = append(snapshots, past)
				readers = append(readers, reader{past, maps.Clone(newest)})
			case n < 3:
				hot := key()
				for range reverseSeekVersionsMin {
					write(hot)
				}
			case n < 30:
				write(key())
			default:
				from, to, reader := key(), key()+"0"[:r.IntN(2)], readers[r.IntN(len(readers))]
				scan := storage.Scan{From: []byte(from), To: append([]byte{}, to...), Reverse: r.IntN(4) > 0}
				var want []string
				for _, k := range slices.Sorted(maps.Keys(reader.state)) {
					if from <= k && k < to {
						want = append(want, k+"="+reader.state[k])
					}
				}
				if scan.Reverse {
					slices.Reverse(want)
				}
				skipsMax := []int{0, 50, 1 << 30}[r.IntN(3)]
				require.Equal(t, want, scanPairs(t, reader, scan, skipsMax), "violation of integrity: %+v", scan)
			}
		}
		for _, past := range snapshots {
			past.Close()
		}
		must(t, s.Close()) // this moves the keys to a table
		s = mustOpen(t, s.opts)
	}
}

var reverseOfAll = storage.Scan{Reverse: true}

func TestReverseScansReadDeletedKeysOnce(t *testing.T) {
	const keys = 1000
	for _, first := range []storage.Scan{{}, reverseOfAll} {
		s := storeWithRuns(t, 1, keys)
		require.Equal(t, entriesPerSeek+keys+1, mustScan(t, s, first))
		saveKeys(t, s, "\xffnew", 5, false)
		require.Less(t, mustScan(t, s, reverseOfAll), 3*entriesPerSeek, "violation of progress")
		require.Less(t, entriesOfScan(t, s), 3*entriesPerSeek, "violation of progress")
	}
}

func TestReverseScanOnlyReadsItsPage(t *testing.T) {
	s := testStore(t, 0)
	saveKeys(t, s, "feed/", 1000, false)
	var keys []string
	errEnough := errors.New("enough")
	result, err := s.Scan(storage.Scan{To: []byte("feed/000500"), Reverse: true}, func(e storage.Entry) error {
		keys = append(keys, string(e.Key))
		if len(keys) == 2 {
			return errEnough
		}
		return nil
	})
	require.ErrorIs(t, err, errEnough)
	require.Equal(t, []string{"feed/000499", "feed/000498"}, keys)
	require.Equal(t, entriesPerSeek+4, result.EntryCount, "the end, the page, and the key after it")
}

// The versions of a key must not delay a scan, whether the key is in its range or is its end.
func TestReverseScanSkipsManyVersions(t *testing.T) {
	s := testStore(t, 0)
	neighbour := "g" + strings.Repeat("\xff", storage.KeyBytesMax-1)
	mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte(neighbour)}}})
	openSnapshot(t, s) // keeps the versions
	const versions = 10 * reverseSeekVersionsMin
	for i := range versions {
		mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte("h"), Value: fmt.Append(nil, i+1)}}})
	}
	for to, want := range map[string][]string{"h": {neighbour + "="}, "i": {fmt.Sprint("h=", versions), neighbour + "="}} {
		scan := storage.Scan{To: []byte(to), Reverse: true}
		require.True(t, slices.Equal(want, scanPairs(t, s, scan, 1<<30)), "violation of integrity: before %s", to)
		require.Less(t, mustScan(t, s, scan), versions, "violation of progress")
	}
}

// The scan is long enough to replace its iterator.
func TestReverseScanOfASnapshotYieldsAndMissesNothing(t *testing.T) {
	const runs, keysPerRun = entriesPerIterator / 100, 150
	s := storeWithRuns(t, runs, keysPerRun)
	yields := 0
	scan := storage.Scan{To: []byte("\xff"), Reverse: true, Yield: func() error { yields++; return nil }}
	require.Len(t, scanPairs(t, openSnapshot(t, s), scan, 1<<30), runs, "violation of integrity: keys are missing")
	require.GreaterOrEqual(t, yields, runs*keysPerRun/entriesPerYield)

	cancelled := errors.New("cancelled")
	scan.Yield = func() error { return cancelled }
	_, err := openSnapshot(t, s).Scan(scan, ignoreEntry)
	require.ErrorIs(t, err, cancelled)
}
