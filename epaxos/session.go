package epaxos

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"time"
)

// LineageID identifies a lineage of a cluster. A new one begins when a cluster is formed or restored. Instance numbers
// then start again and commands may be missing, so all tokens and IDs that clients store must include the lineage.
//
// A lineage cannot know its predecessors, so the time of its beginning orders them: the upper 53 bits count ticks of
// 2^-21 seconds since 1970, and the lower 11 are random.
type LineageID uint64

const lineageRandomBits = 11

// NewLineageID returns the ID of a lineage that begins at a time since 1970. It is greater than after.
func NewLineageID(now time.Duration, after LineageID, random uint64) LineageID {
	ticks := uint64(now/time.Second)<<21 | uint64(now%time.Second)<<21/uint64(time.Second)
	if after.Began() > now+time.Minute { // after was dated by a wrong clock: skip an hour of versions beyond it
		ticks = after.VersionFloor() + uint64(time.Hour/time.Second)<<21
	}
	return LineageID(max(ticks, after.VersionFloor()+1)<<lineageRandomBits | random&(1<<lineageRandomBits-1))
}

// Began returns the second in which the lineage has begun, as a time since 1970.
func (id LineageID) Began() time.Duration { return time.Duration(id>>32) * time.Second }

// VersionFloor returns the lowest version of a key in this lineage (rule J9). It is above all versions of earlier
// lineages, because no cluster sustains two million changes of a key per second. It is below 2^53, so that JSON can
// carry it.
func (id LineageID) VersionFloor() uint64 { return uint64(id) >> lineageRandomBits }

// String returns 16 hexadecimal digits.
func (id LineageID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

func (id LineageID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

func (id *LineageID) UnmarshalText(text []byte) error {
	number, err := strconv.ParseUint(string(text), 16, 64)
	if err != nil || len(text) != 16 {
		return fmt.Errorf("%q: need 16 hexadecimal digits", text)
	}
	*id = LineageID(number)
	return nil
}

// SessionID identifies a client's session. It consists of the lower half of its lineage and 96 random bits, so it
// cannot be guessed.
type SessionID [16]byte

// NewSessionID returns the ID of a new session.
func NewSessionID(lineage LineageID, random [12]byte) SessionID {
	var id SessionID
	binary.BigEndian.PutUint32(id[:], uint32(lineage))
	copy(id[4:], random[:])
	return id
}

// InLineage reports whether the session was opened in this lineage.
func (id SessionID) InLineage(lineage LineageID) bool {
	return binary.BigEndian.Uint32(id[:]) == uint32(lineage)
}

// String returns 32 hexadecimal digits.
func (id SessionID) String() string { return hex.EncodeToString(id[:]) }

// Key returns the name of the session in footprints and in the applied state.
func (id SessionID) Key() string { return string(id[:]) }

// ParseSessionKey is the inverse of Key. It returns false if key is not the key of a session.
func ParseSessionKey(key string) (id SessionID, ok bool) {
	return id, len(key) == len(id) && copy(id[:], key) == len(id)
}

func (id SessionID) IsZero() bool { return id == SessionID{} }

func (id SessionID) Compare(other SessionID) int { return bytes.Compare(id[:], other[:]) }
