package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// After a run, an operator restores a disk that has missed the rest of it, twice. No version may occur again, and the
// old replicas must stop when they hear of it (rules J9 and J11).

// survivor is a copy of a host's disk from the middle of a run.
type survivor struct {
	host  int
	store *memstore.Store
	rand  *rand.Rand
}

// scheduleSurvivor copies a random disk at a random time.
func (sim *simulator) scheduleSurvivor() {
	r := randomStream(sim.options.Seed, streamPlan, 3)
	i := r.IntN(len(sim.hosts))
	sim.schedule(randomDuration(r, 0, sim.options.FaultDuration), func() {
		if h := sim.hosts[i]; sim.options.protocol == nil && h.isVoter() && h.wipeFault == nil {
			sim.survivor = &survivor{host: i, store: h.disk.Store.Clone(), rand: r}
			sim.survivor.store.SetFull(false)
		}
	})
}

func (sim *simulator) checkLineages() {
	s := sim.survivor
	if s == nil || sim.err != nil {
		return
	}
	var highest uint64
	for _, h := range sim.hosts {
		_, most := versionRange(h.disk.Store)
		highest = max(highest, most)
	}
	var lineage epaxos.LineageID
	for i := range 2 {
		lineage = epaxos.NewLineageID(startOfRun+sim.now+time.Duration(i)*time.Second, 0, s.rand.Uint64())
		store, err := restore(s.store, lineage)
		if err != nil {
			sim.failf("integrity", "begin a lineage with the disk of r%d: %v", replicaOf(s.host), err)
			return
		}
		least, most := versionRange(store)
		if least <= highest || most >= 1<<53 {
			sim.failf("linearizability", "lineage %d has the versions %d to %d, after %d", i+2, least, most, highest)
		}
		highest = most
	}
	sim.checkSuperseded(lineage)
}

// restore writes the state of a store to a new one.
func restore(backup *memstore.Store, lineage epaxos.LineageID) (*memstore.Store, error) {
	store := memstore.New(memstore.Options{})
	first := replica.NewFirstState(store, state.NewMachine(kv.Machine{}), lineage,
		replica.FirstAccess{Admin: wire.FirstUser})
	err := storage.ScanValues(backup, nil, nil, func(key, value []byte) error {
		return first.Add(bytes.Clone(key), bytes.Clone(value))
	})
	return store, errors.Join(err, first.Finish())
}

// versionRange returns the lowest and the highest version of all keys, including those that never existed.
func versionRange(store *memstore.Store) (least, most uint64) {
	version := func(value []byte) uint64 { return binary.BigEndian.Uint64(value) << 6 >> 6 } // without the flags
	if floor, found, _ := store.Get([]byte{byte(epaxos.SpaceTombstones)}); found {
		least = version(floor)
	}
	_ = storage.ScanValues(store, nil, nil, func(key, value []byte) error { // never fails in memory
		if space := epaxos.Space(key[0]); space == epaxos.SpaceState || space == epaxos.SpaceTombstones {
			least, most = min(least, version(value)), max(most, version(value))
		}
		return nil
	})
	return least, most
}

// checkSuperseded tells each running voter that a member is in a later lineage. It must stop.
func (sim *simulator) checkSuperseded(lineage epaxos.LineageID) {
	member := sim.checker.newestEpoch().wireMembers.Voters[0]
	for i, h := range sim.hosts {
		if !sim.isCurrentVoter(i) {
			continue
		}
		now := sim.localTime(i)
		h.node.NoteLineages(now, []replica.LineageReport{{Name: member.Name, Lineage: lineage}})
		if _, err := h.node.Save(now); !errors.Is(err, replica.ErrSuperseded) {
			sim.failf("linearizability", "r%d continues after it has heard of a later lineage: %v", replicaOf(i), err)
		}
	}
}
