package consul

import (
	"bytes"
	"encoding/binary"
	"net/http"
	"strings"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// A locked key can have two markers. These are keys right after it, so they are covered by the same rights, ranges and
// watches. Both contain the ID of the session, and disappear with a lease.
const (
	// lockMarker exists as long as a session with the behavior "release" holds the key. With "delete", the key itself
	// is attached to the lease instead.
	lockMarker = wire.ConsulLockMarker
	// delayMarker exists until the lock delay of the holder has passed.
	delayMarker = wire.ConsulDelayMarker
)

// reservedPrefix is the prefix of the keys that describe sessions. The API does not show them.
const reservedPrefix = ".consul/"

// headerMagic comes before the header of a value. It is not valid UTF-8, and sorts after nearly all values without a
// header.
const headerMagic = "\xff\xffconsul"

// everLockedValueMin lets one comparison tell whether a key has ever been locked. Stored values with a LockIndex above
// 0 sort at or after it, and all other values with a header before it.
var everLockedValueMin = binary.BigEndian.AppendUint64([]byte(headerMagic), 1)

// header is what Consul stores besides the value. We omit it if it is zero, so that other clients of the cluster can
// share ordinary keys.
type header struct {
	LockIndex uint64 // must be the first field, see everLockedValueMin
	Flags     uint64
	Holder    clients.LeaseID
	Ephemeral bool // whether the key is attached to the lease of Holder
}

// entry is a key as Consul's clients see it.
type entry struct {
	header
	key         string
	value       []byte
	modifyIndex uint64 // ModifyIndex; 0 if the key does not exist
	// holderExpired is set if the holder has ended since the key was written. This counts as a change, so modifyIndex is
	// one more than the version. The next write must skip that version.
	holderExpired bool
}

func parseEntry(key string, stored []byte, version uint64) entry {
	e := entry{key: key, value: stored, modifyIndex: version}
	if rest, ok := bytes.CutPrefix(stored, []byte(headerMagic)); ok {
		if n, err := binary.Decode(rest, binary.BigEndian, &e.header); err == nil {
			e.value = rest[n:]
		}
	}
	return e
}

func (e *entry) encode() []byte {
	if e.header == (header{}) && !bytes.HasPrefix(e.value, []byte(headerMagic)) {
		return e.value
	}
	head, _ := binary.Append([]byte(headerMagic), binary.BigEndian, e.header) // it has a fixed size
	return append(head, e.value...)
}

// usesLockMarker reports whether only the lock marker can tell if the holder is still alive.
func (e *entry) usesLockMarker() bool { return !e.Holder.IsZero() && !e.Ephemeral }

// applyLockMarker releases the key if its holder has ended. The marker must have been read at the same moment as the
// key.
func (e *entry) applyLockMarker(marker []byte) {
	if e.usesLockMarker() && !bytes.Equal(marker, e.Holder[:]) {
		e.Holder, e.holderExpired = clients.LeaseID{}, true
		e.modifyIndex++
	}
}

// entriesOf converts the pairs of a range to entries and applies their lock markers. It omits the markers and the
// reserved keys.
func entriesOf(pairs []clients.Pair) (entries []entry) {
	markers := map[string][]byte{}
	for _, p := range pairs {
		if key, ok := strings.CutSuffix(p.Key, lockMarker); ok {
			markers[key] = p.Value
		}
	}
	for _, p := range pairs {
		if !isHiddenKey(p.Key) {
			e := parseEntry(p.Key, p.Value, p.Version)
			e.applyLockMarker(markers[p.Key])
			entries = append(entries, e)
		}
	}
	return entries
}

// kvPair is an entry in JSON.
type kvPair struct {
	LockIndex   uint64
	Key         string
	Flags       uint64
	Value       []byte
	Session     string `json:",omitempty"`
	CreateIndex uint64
	ModifyIndex uint64
}

func (e *entry) toKVPair() kvPair {
	p := kvPair{LockIndex: e.LockIndex, Key: e.key, Flags: e.Flags, CreateIndex: 1, ModifyIndex: e.modifyIndex}
	if len(e.value) > 0 {
		p.Value = e.value
	}
	if !e.Holder.IsZero() {
		p.Session = formatSessionID(e.Holder)
	}
	return p
}

func isHiddenKey(key string) bool {
	return strings.Contains(key, "\x00") || strings.HasPrefix(key, reservedPrefix)
}

// checkKey validates a key, or a prefix.
func checkKey(key string, prefix bool) error {
	switch {
	case key == "" && !prefix:
		return errorf(http.StatusBadRequest, "Missing key name")
	case len(key) > keyBytesMax:
		return errorf(http.StatusBadRequest, "Key too long, max size: %d bytes", keyBytesMax)
	case strings.HasPrefix(key, "/"): // Consul's clients could not read it; without the slash, "/" would be all keys
		return errorf(http.StatusBadRequest, "Invalid key: must not begin with a slash")
	case isHiddenKey(key):
		return errorf(http.StatusBadRequest, "Invalid key: must not contain a zero byte or begin with %q", reservedPrefix)
	}
	return nil
}

// spanWithMarkers returns the span of a key and its markers.
func spanWithMarkers(key string) clients.Span { return clients.Span{From: key, End: key + "\x01"} }

// treeSpans returns the spans of all keys with a prefix, except for the reserved ones.
func treeSpans(prefix string) []clients.Span {
	tree, gap := clients.Prefix(prefix), clients.Prefix(reservedPrefix)
	if !strings.HasPrefix(reservedPrefix, prefix) {
		return []clients.Span{tree}
	}
	return []clients.Span{{From: tree.From, End: gap.From}, {From: gap.End, End: tree.End}}
}
