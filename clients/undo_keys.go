package clients

import (
	"hash/crc32"
	"hash/maphash"
	"slices"
	"strconv"
)

// undoKeys is what an undo knows about the present state of the keys that have a selected change. There may be
// millions, so it keeps neither their names nor their values.
type undoKeys struct {
	seed          maphash.Seed
	numberByHash  map[keyHash]uint32 // the index in byNumber
	byNumber      []undoKey
	counterValues map[uint32]int64 // the present values of the keys that have had an add
	// These two only have the keys for which they are true.
	isSelectedAgain     map[uint32]bool // whether a key has several selected changes
	hasOnlySelectedAdds map[uint32]bool // whether all of its selected changes are adds
	// missingVersionFloor is a lower bound for the last version of any missing key. The cluster raises that version when
	// it collects the records of deleted keys (rule X8).
	missingVersionFloor uint64
	// readsBeforeCatchUp has the keys that were read before the history, and that have had no change in it since.
	readsBeforeCatchUp map[uint32]undoKeyRead
}

// keyHash is a hash of 64 bits that stands for a key, in two halves so that a map needs no padding. If two keys had the
// same hash, the conditions of the undo would fail for one of them.
type keyHash [2]uint32

type undoKey struct {
	version            uint64
	firstValueChecksum uint32 // the checksum of its value before the first selected change
	exists             bool
	endsWithAdd        bool // whether its last change is an add
	isRestoredByHand   bool // whether its last change is a put or a delete by hand that has restored firstValueChecksum
	changedDuringUndo  bool // whether it has changed while the undo tried to write it
}

// undoKeyRead is the version of a key, and its value if that is a number.
type undoKeyRead struct {
	version uint64
	number  int64
}

func newUndoKeys() undoKeys {
	return undoKeys{
		seed: maphash.MakeSeed(), numberByHash: map[keyHash]uint32{}, counterValues: map[uint32]int64{},
		isSelectedAgain: map[uint32]bool{}, hasOnlySelectedAdds: map[uint32]bool{},
	}
}

// linksParts reports whether the selected parts with a key belong to one group.
func (keys *undoKeys) linksParts(number uint32) bool {
	return keys.isSelectedAgain[number] && !keys.hasOnlySelectedAdds[number]
}

// hasLinks reports whether linksParts is true for any key.
func (keys *undoKeys) hasLinks() bool {
	for number := range keys.isSelectedAgain {
		if keys.linksParts(number) {
			return true
		}
	}
	return false
}

func (keys *undoKeys) hash(name string) keyHash {
	sum := maphash.String(keys.seed, name)
	return keyHash{uint32(sum), uint32(sum >> 32)}
}

// numberOf returns the index of a key in byNumber. noteChange must have recorded the key.
func (keys *undoKeys) numberOf(name string) uint32 { return keys.numberByHash[keys.hash(name)] }

// noteChange records the next change of a key, and returns the number of that key. It ignores a key until a change of
// it is selected. values is the same change, as the plan sees it.
func (keys *undoKeys) noteChange(c *Change, values *undoChange, isSelected bool) (number uint32, isKnown bool) {
	hash := keys.hash(c.Key)
	number, isKnown = keys.numberByHash[hash]
	if !isKnown && !isSelected {
		return 0, false
	}
	if !isKnown {
		number = uint32(len(keys.byNumber))
		keys.numberByHash[hash] = number
		keys.byNumber = append(keys.byNumber, undoKey{firstValueChecksum: checksumOf(values.Old)})
	}
	if isSelected {
		keys.noteSelected(number, c.Type == EventAdd, isKnown)
	}
	k := &keys.byNumber[number]
	k.version, k.exists = c.Version, c.Type != EventDelete
	k.endsWithAdd = c.Type == EventAdd
	isByHand := slices.Contains([]string{"put", "cas", "del"}, c.Command)
	k.isRestoredByHand = isByHand && checksumOf(c.New) == k.firstValueChecksum
	if _, isCounter := keys.counterValues[number]; isCounter || k.endsWithAdd {
		keys.counterValues[number] = numberIn(values.New)
	}
	if k.endsWithAdd && values.New != nil {
		k.version = values.New.Version
	}
	if _, wasRead := keys.readsBeforeCatchUp[number]; wasRead {
		delete(keys.readsBeforeCatchUp, number)
		k.changedDuringUndo = true
	}
	return number, true
}

func (keys *undoKeys) noteSelected(number uint32, isAdd, hasEarlier bool) {
	if hasEarlier {
		keys.isSelectedAgain[number] = true
	}
	switch {
	case !isAdd:
		delete(keys.hasOnlySelectedAdds, number)
	case !hasEarlier:
		keys.hasOnlySelectedAdds[number] = true
	}
}

// adoptReadVersions takes versions from readsBeforeCatchUp in the two cases in which the history does not tell them.
// The last version of a missing key rises without any change, see missingVersionFloor. And replicas execute adds in
// different orders, so the last add in a history from several replicas need not have the last version.
func (keys *undoKeys) adoptReadVersions() {
	for number, reading := range keys.readsBeforeCatchUp {
		switch k := &keys.byNumber[number]; {
		case k.endsWithAdd:
			k.version, keys.counterValues[number] = reading.version, reading.number
		case !k.exists && reading.version > k.version:
			keys.missingVersionFloor = max(keys.missingVersionFloor, reading.version)
		}
	}
	keys.readsBeforeCatchUp = nil
}

// unchangedCondition returns the condition that a key has had no change that the undo does not know.
func (keys *undoKeys) unchangedCondition(c *undoChange) Compare {
	k := &keys.byNumber[c.KeyNumber]
	if k.exists {
		return CompareLastVersion(c.Key, Equal, k.version)
	}
	return CompareLastVersion(c.Key, LessOrEqual, max(k.version, keys.missingVersionFloor))
}

// checksumOf returns a checksum of a value and of whether it has a TTL. The length of the TTL does not count.
func checksumOf(v *HistoryValue) uint32 {
	const (
		missing   = 0
		notKept   = 1
		permanent = 2
		expiring  = 3
	)
	switch {
	case v == nil:
		return missing
	case v.NotKept:
		return notKept ^ uint32(v.Version)<<2
	case v.Expires.IsZero():
		return crc32.ChecksumIEEE(v.Value)<<2 | permanent
	default:
		return crc32.ChecksumIEEE(v.Value)<<2 | expiring
	}
}

// numberIn returns the number in a value, or 0.
func numberIn(v *HistoryValue) int64 {
	if v == nil {
		return 0
	}
	return parseNumber(v.Value)
}

func parseNumber(value []byte) int64 {
	const digitsMax = 64 // of a counter
	if len(value) > digitsMax {
		return 0
	}
	number, _ := strconv.ParseInt(string(value), 10, 64)
	return number
}
