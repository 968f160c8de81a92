package segment_test

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage/segment"
	"github.com/epaxos/epaxos/verification/longtest"
)

var seeds = longtest.SeedFlags()

// dirImage is the content of a directory.
type dirImage map[string][]byte

func captureImage(t testing.TB, dir string) dirImage {
	t.Helper()
	files := dirImage{}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		files[e.Name()], err = os.ReadFile(filepath.Join(dir, e.Name()))
		require.NoError(t, err)
	}
	return files
}

func (i dirImage) restore(t testing.TB, dir string) {
	t.Helper()
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.MkdirAll(dir, 0o700))
	for name, content := range i {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
}

// simulatePowerLoss returns a directory as it may be after a power failure between i and after. Each of the changed
// sectors may have been written or not, and names may be missing if they are not required for a record yet.
func (i dirImage) simulatePowerLoss(random *rand.Rand, after dirImage) dirImage {
	torn := maps.Clone(after)
	keep := random.Float64() // the part of the sectors that reached the disk
	var gone []string
	for _, name := range slices.Sorted(maps.Keys(i)) {
		if _, exists := after[name]; !exists {
			gone = append(gone, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(after)) {
		content := after[name]
		old, exists := i[name]
		if !exists && len(gone) > 0 && len(i[gone[len(gone)-1]]) > 0 { // it had another name
			old = i[gone[len(gone)-1]]
			gone = gone[:len(gone)-1]
		}
		old = append(bytes.Clone(old), make([]byte, max(0, len(content)-len(old)))...)[:len(content)]
		if !exists && bytes.Equal(old, content) && random.IntN(2) == 0 { // a spare that is not complete
			torn[name] = content[:random.IntN(len(content)+1)]
			continue
		}
		mixed := bytes.Clone(content)
		for at := 0; at < len(mixed); at += 512 {
			if random.Float64() > keep {
				copy(mixed[at:min(at+512, len(mixed))], old[at:])
			}
		}
		torn[name] = mixed
	}
	for _, name := range gone {
		if random.IntN(2) == 0 {
			torn[name] = i[name]
		}
	}
	return torn
}

// TestPowerLossKeepsAcknowledgedRecords simulates a power failure during one Append after the other. All acknowledged
// records must be there afterwards, and at most the one that was being written.
func TestPowerLossKeepsAcknowledgedRecords(t *testing.T) {
	for _, seed := range seeds(1, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel() // it mostly waits for the disk
			testCrashes(t, rand.New(rand.NewPCG(seed, 2)))
		})
	}
}

func testCrashes(t *testing.T, random *rand.Rand) {
	o := options(t)
	o.SegmentBytes = 8 << 10
	closeLog(t, create(t, o))
	var (
		bodies  [][]byte // acknowledged
		pending []byte
		first   uint64
		intact  int
	)
	write := func(l *segment.Log) {
		pending = make([]byte, random.IntN(1+3000>>random.IntN(8)))
		if random.IntN(50) == 0 {
			pending = make([]byte, random.IntN(30<<10))
		}
		for i := range pending {
			pending[i] = byte(random.Uint32())
		}
		if n, err := l.Append(uint64(len(pending)), pending); err != nil || n != uint64(len(bodies))+1 {
			t.Fatalf("record %d: %d, %v", len(bodies)+1, n, err)
		}
	}
	for step := range 100 {
		l := open(t, o, first, uint64(len(bodies))*random.Uint64N(2))
		if l.Last() == uint64(len(bodies))+1 && step > 0 {
			bodies = append(bodies, pending)
			intact++
		}
		if len(bodies) > int(first)+1 && random.IntN(10) == 0 {
			require.NoError(t, l.RemoveLast())
			bodies = bodies[:len(bodies)-1]
		}
		if n := len(bodies); l.Last() != uint64(n) || n > 0 && l.LastTag() != uint64(len(bodies[n-1])) {
			t.Fatalf("step %d: last record %d with tag %d instead of %d", step, l.Last(), l.LastTag(), n)
		}
		next := max(first, 1)
		if err := l.Read(first, func(number uint64, body []byte) error {
			if number != next || !bytes.Equal(body, bodies[number-1]) {
				return fmt.Errorf("record %d of %d bytes instead of record %d", number, len(body), next)
			}
			next++
			return nil
		}); err != nil || next != uint64(len(bodies))+1 {
			t.Fatalf("step %d: %d records instead of %d: %v", step, next-1, len(bodies), err)
		}
		for range random.IntN(4) {
			write(l)
			bodies = append(bodies, pending)
		}
		if random.IntN(4) == 0 && len(bodies) > 10 {
			first = max(first, uint64(len(bodies)-random.IntN(10)))
			require.NoError(t, l.Drop(first))
		}
		closeLog(t, l) // this also completes the spare segment
		before := captureImage(t, o.Dir)
		l = open(t, o, first, uint64(len(bodies)))
		write(l)
		closeLog(t, l)
		before.simulatePowerLoss(random, captureImage(t, o.Dir)).restore(t, o.Dir)
	}
	if intact < 10 || intact > 90 {
		t.Errorf("%d of 100 interrupted records were whole", intact)
	}
}

// TestInterruptedCreate repeats Create after a power failure at any point.
func TestInterruptedCreate(t *testing.T) {
	for _, left := range []dirImage{
		nil, {}, {"0000000000000001.log": nil}, {"0000000000000001.log": make([]byte, 1000)},
		{"0000000000000001.log": make([]byte, 64<<10)},
	} {
		o := options(t)
		if left != nil {
			left.restore(t, o.Dir)
		}
		l := create(t, o)
		appendUpTo(t, l, 30)
		closeLog(t, l)
		mustCheckRecords(t, open(t, o, 1, 30), 1, 30)
	}
}
