package sim

import (
	"encoding/binary"
	"strconv"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
)

// keyHistories contains all writes to each key, in the order in which any replica first executed them. If writes
// commute, they can be in a different order on other replicas.
type keyHistories struct {
	keys             map[string]*keyHistory
	keysInOrder      []string                 // the keys in the order of their first writes
	recordedRequests map[requestPosition]bool // requests whose writes are already recorded
}

// keyHistory contains the writes of one key.
type keyHistory struct{ writes []keyWrite }

// keyWrite is a put, a delete or an add.
type keyWrite struct {
	id      epaxos.InstanceID
	kind    writeKind
	value   string
	version uint64
	delta   int64
}

type writeKind uint8

const (
	writePut writeKind = iota
	writeDelete
	writeAdd
)

func newKeyHistories() *keyHistories {
	return &keyHistories{keys: map[string]*keyHistory{}, recordedRequests: map[requestPosition]bool{}}
}

func (l *keyHistories) add(key string, d keyWrite) {
	history := l.keys[key]
	if history == nil {
		history = &keyHistory{}
		l.keys[key] = history
		l.keysInOrder = append(l.keysInOrder, key)
	}
	history.writes = append(history.writes, d)
}

// recordingView collects the writes of one attempt to apply a request.
type recordingView struct {
	execution.View
	keys   []string
	writes []keyWrite // one for each of keys
	undone bool
}

func (v *recordingView) Undo() {
	v.View.Undo()
	v.keys = nil
	v.writes = nil
	v.undone = true
}

func (v *recordingView) add(key string, w keyWrite) {
	v.keys, v.writes = append(v.keys, key), append(v.writes, w)
}

const tombstoneBit = 1 << 63

func (v *recordingView) Put(key string, saved []byte) {
	v.View.Put(key, saved)
	e, _, _ := kv.Machine{}.Event(&execution.Change{Kind: execution.ChangePut, Value: saved})
	v.add(key, keyWrite{kind: writePut, value: string(e.Value), version: e.Version})
}

// valueOf returns a saved value as clients see it.
func valueOf(saved []byte) string {
	e, _, _ := kv.Machine{}.Event(&execution.Change{Kind: execution.ChangePut, Value: saved})
	return string(e.Value)
}

func (v *recordingView) DeleteWithTombstone(key string, tombstone []byte) {
	v.View.DeleteWithTombstone(key, tombstone)
	version := binary.BigEndian.Uint64(tombstone)
	v.add(key, keyWrite{kind: writeDelete, version: version &^ tombstoneBit})
}

func (v *recordingView) Merge(key string, operand []byte) bool {
	ok := v.View.Merge(key, operand)
	if ok {
		delta := int64(binary.BigEndian.Uint64(operand))
		v.add(key, keyWrite{kind: writeAdd, delta: delta})
	}
	return ok
}

// record adds the writes of a request that has been applied completely, if they are not known yet.
func (l *keyHistories) record(at requestPosition, view *recordingView) {
	if l.recordedRequests[at] {
		return
	}
	l.recordedRequests[at] = true
	for i, w := range view.writes {
		w.id = at.id
		l.add(view.keys[i], w)
	}
}

// historyPosition is a position in the history of a key: the last put or delete, and the adds after it that are already
// included.
type historyPosition struct {
	lastOverwrite int // -1 if there is none
	includedAdds  map[int]bool
}

// has reports whether the position includes a write.
func (p *historyPosition) has(i int) bool { return i <= p.lastOverwrite || p.includedAdds[i] }

// nextOverwrite returns the index of the next put or delete, or the end of the history.
func (l *keyHistory) nextOverwrite(p *historyPosition) int {
	i := p.lastOverwrite + 1
	for i < len(l.writes) && l.writes[i].kind == writeAdd {
		i++
	}
	return i
}

// positionOf returns the position of a replica that has executed the given instances.
func (l *keyHistory) positionOf(has func(epaxos.InstanceID) bool) historyPosition {
	p := historyPosition{lastOverwrite: -1, includedAdds: map[int]bool{}}
	for i := range l.writes {
		switch d := &l.writes[i]; {
		case !has(d.id):
		case d.kind == writeAdd:
			p.includedAdds[i] = true
		default:
			p = historyPosition{lastOverwrite: i, includedAdds: map[int]bool{}}
		}
	}
	return p
}

// valueAt returns the value of a key at a position.
func (l *keyHistory) valueAt(p *historyPosition) (value string, version uint64, found bool) {
	if p.lastOverwrite >= 0 {
		d := &l.writes[p.lastOverwrite]
		value = d.value
		version = d.version
		found = d.kind == writePut
	}
	if len(p.includedAdds) == 0 {
		return value, version, found
	}
	sum, _ := strconv.ParseInt(value, 10, 64) // an empty value is 0, and others are numbers
	for i := range p.includedAdds {
		sum += l.writes[i].delta
	}
	return strconv.FormatInt(sum, 10), version + uint64(len(p.includedAdds)), true
}
