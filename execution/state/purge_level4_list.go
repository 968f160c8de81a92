package state

import (
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// The purges of format level 4 share one list. It keeps hiding their changes until a cutoff for all keys replaces it.

// loadLevel4Index returns the index of the list, and reads the list when it is first needed.
func (s *State) loadLevel4Index() (*level4Index, error) {
	if s.level4Index == nil {
		purges, err := s.purges()
		if err != nil {
			return nil, err
		}
		s.level4Index = newLevel4Index(&purges)
	}
	return s.level4Index, nil
}

func (s *State) dropLevel4Purges() {
	s.Delete(epaxos.SpaceControl, wire.PurgesKey)
	s.level4Index = nil
}

// purges returns the purges of the current lineage.
func (s *State) purges() (purges wire.Purges, err error) {
	body, found, err := s.Get(epaxos.SpaceControl, wire.PurgesKey)
	if err == nil && found {
		purges, err = wire.DecodePurges(body)
	}
	if err != nil {
		return purges, fmt.Errorf("list of purges: %w", err)
	}
	if purges.LineageID != s.lineageID {
		return wire.Purges{LineageID: s.lineageID}, nil
	}
	return purges, nil
}

// addPurge hides the changes of some keys before an instance. If the list is full, the two oldest purges become one of
// all keys.
func (s *State) addPurge(id epaxos.InstanceID, p *wire.PurgeStep) error {
	purges, err := s.purges()
	if err != nil {
		return err
	}
	keys, allKeys := wire.NewPurgedKeys(s.lineageID, p.Name, p.IsKey), wire.NewPurgedKeys(s.lineageID, "", false)
	isReplaced := func(earlier wire.PurgeRecord) bool { return keys == allKeys || earlier.PurgedKeys == keys }
	purges.List = slices.DeleteFunc(purges.List, isReplaced)
	if len(purges.List) == wire.PurgesMax {
		purges.List = purges.List[1:]
		purges.List[0].PurgedKeys = allKeys
	}
	purges.List = append(purges.List, wire.PurgeRecord{Instance: id, PurgedKeys: keys})
	s.Put(epaxos.SpaceControl, wire.PurgesKey, wire.AppendPurges(nil, &purges))
	s.level4Index, s.visibilities = nil, nil
	return nil
}

// level4Index finds the purges of a key with one hash for each length of a purged name.
type level4Index struct {
	lineageID    epaxos.LineageID
	newestPurges []wire.PurgeRecord // one for each length and kind, newest first
	instances    map[wire.PurgedKeys]epaxos.InstanceID
}

func newLevel4Index(purges *wire.Purges) *level4Index {
	index := &level4Index{lineageID: purges.LineageID, instances: map[wire.PurgedKeys]epaxos.InstanceID{}}
	for _, p := range slices.Backward(purges.List) {
		index.instances[p.PurgedKeys] = p.Instance
		isAlike := func(newer wire.PurgeRecord) bool { return newer.Length == p.Length && newer.IsKey == p.IsKey }
		if !slices.ContainsFunc(index.newestPurges, isAlike) {
			index.newestPurges = append(index.newestPurges, p)
		}
	}
	return index
}

func (index *level4Index) hides(key string, before *wire.InstanceSet) bool {
	for _, p := range index.newestPurges {
		if before.Has(p.Instance) {
			return false // all others are older
		}
		length := int(p.Length)
		if len(key) < length || p.IsKey && len(key) > length {
			continue
		}
		id, isPurged := index.instances[wire.NewPurgedKeys(index.lineageID, key[:length], p.IsKey)]
		if isPurged && !before.Has(id) {
			return true
		}
	}
	return false
}
