package diskstore_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/longtest"
)

// A scrub must not report damage while tables are being flushed, compacted and deleted.
func TestScrubWhileCompacting(t *testing.T) {
	longtest.Only(t, "writes until tables are compacted")
	s := createStore(t, damageOptions(filepath.Join(t.TempDir(), "data")))
	var scrubbing sync.WaitGroup
	stop := make(chan struct{})
	passes := 0
	scrubbing.Go(func() {
		for at := (storage.ScrubPosition{}); ; {
			var done bool
			var err error
			if at, done, err = s.Scrub(at, 20<<10); err != nil {
				t.Errorf("violation of integrity: %v", err)
				return
			}
			if done {
				passes++
				at = storage.ScrubPosition{}
			}
			select {
			case <-stop:
				return
			default:
			}
		}
	})
	newExpectedContent(1200).save(t, s)
	close(stop)
	scrubbing.Wait()
	if passes == 0 {
		t.Error("no scrub has finished")
	}
}

// A scrub is spread over hours, so most writers are faster. It must still get to the checksum of the state.
func TestScrubEndsDespiteFasterWrites(t *testing.T) {
	for name, valueBytes := range map[string]int{"tables": 1 << 10, "value log": 64 << 10} {
		t.Run(name, func(t *testing.T) {
			s := createStore(t, testOptions(filepath.Join(t.TempDir(), "data")))
			random := rand.NewChaCha8([32]byte{})
			write := func() { // more than a table, and several records
				for range 3 {
					batch := storage.Batch{Group: []byte("group")}
					for range testMemTableBytes / 2 / valueBytes {
						value := make([]byte, valueBytes)
						_, _ = random.Read(value)
						batch.Writes = append(batch.Writes, storage.Write{Key: value[:8], Value: value})
					}
					require.NoError(t, s.Save(batch))
				}
			}
			var at storage.ScrubPosition
			for steps, done := 0, false; !done; steps++ {
				require.Less(t, steps, 20, "violation of progress: the scrub follows the writes")
				write()
				var err error
				at, done, err = s.Scrub(at, 1)
				require.NoError(t, err)
			}
		})
	}
}

// A scrub must detect files that were deleted or replaced while the store is running.
func TestScrubMissesNoFile(t *testing.T) {
	for _, name := range []string{"identity", "mark", "MANIFEST", "KEYREGISTRY", "*.sst", "*.mem"} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			s := createStore(t, damageOptions(dir))
			newExpectedContent(20).save(t, s)
			require.NoError(t, s.Close())
			s = openStore(t, damageOptions(dir))
			newExpectedContent(2).save(t, s)
			require.NoError(t, scrubAll(s, 1000))
			files, err := filepath.Glob(filepath.Join(dir, name))
			if err != nil || len(files) == 0 {
				t.Fatalf("no %s: %v", name, err)
			}
			require.NoError(t, os.Remove(files[len(files)-1]))
			s.ShortenScrubRetries()
			wantError(t, scrubAll(s, 1000), storage.ErrDamaged)
		})
	}
}
