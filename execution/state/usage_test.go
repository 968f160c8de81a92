package state

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// The usage must be exact even if keys change before, behind and at the position that the measurement has reached.
func TestUsageIsExact(t *testing.T) {
	s, random := New(memstore.New(memstore.Options{})), rand.New(rand.NewPCG(1, 1))
	sizes, want := map[string]int64{}, int64(0)
	for step := range 2000 {
		key, value, put := fmt.Sprint(random.IntN(400)), make([]byte, random.IntN(100)), random.IntN(3) > 0
		s.beginUndoLog()
		s.Delete(epaxos.SpaceState, key)
		s.rollBack()
		s.write(epaxos.SpaceState, key, value, put)
		if size := storedSize(epaxos.SpaceState, key, len(value), put); key[0] == '1' || key[0] == '3' {
			want, sizes[key] = want+size-sizes[key], size
		}
		if step == 500 || step == 520 {
			if refused, err := s.SetUser(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, &wire.User{Name: "u", Write: []string{"3", "12", "1"}, Quota: 1}); refused != "" || err != nil {
				t.Fatal(refused, err)
			}
		}
		_, err := s.MeasureUsage(1)
		require.NoError(t, err)
	}
	if got := s.Usage("u"); got != uint64(want) {
		t.Errorf("the usage is %d, want %d", got, want)
	}
}

func TestTombstoneUsageIsExact(t *testing.T) {
	s, random := New(memstore.New(memstore.Options{})), rand.New(rand.NewPCG(1, 1))
	for step := range 4000 {
		key, version := fmt.Sprintf("%d%0*d", random.IntN(3), 60*random.IntN(4), random.IntN(40)), fmt.Appendf(nil, "%04d", step)
		s.beginUndoLog()
		require.NoError(t, s.deleteWithTombstone(key, version))
		s.rollBack()
		switch n := random.IntN(200); {
		case n == 0:
			floor := fmt.Appendf(nil, "%04d", step/2)
			require.NoError(t, errors.Join(s.RaiseTombstoneFloor(floor), s.CollectTombstones("", "", floor)))
		case n < 100:
			require.NoError(t, s.setValue(key, nil))
		default:
			require.NoError(t, s.deleteWithTombstone(key, version))
		}
		if step == 500 {
			_, err := s.SetUser(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, &wire.User{Name: "u", Write: []string{"1"}, Quota: 1})
			require.NoError(t, err)
		}
		_, err := s.MeasureUsage(1)
		require.NoError(t, err)
	}
	var want uint64
	_, err := s.Scan(Scan{Space: epaxos.SpaceTombstones, From: "1", To: "2"}, func(key string, _ []byte) bool {
		want += TombstoneWeight(key)
		return true
	})
	require.NoError(t, err)
	require.NotZero(t, want)
	require.Equal(t, want, s.TombstoneUsage("u"))
}
