package epaxos

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
)

// HistoryID identifies a history of a cluster. A new one is created when a cluster is restored from a snapshot, or when
// a single replica continues it. Instance numbers then start again and commands may be missing, so all tokens and IDs
// that clients store must include the history. Later histories have higher numbers.
type HistoryID uint64

// String returns 16 hexadecimal digits.
func (h HistoryID) String() string { return fmt.Sprintf("%016x", uint64(h)) }

func (h HistoryID) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

func (h *HistoryID) UnmarshalText(text []byte) error {
	number, err := strconv.ParseUint(string(text), 16, 64)
	if err != nil || len(text) != 16 {
		return fmt.Errorf("%q: need 16 hexadecimal digits", text)
	}
	*h = HistoryID(number)
	return nil
}

// SessionID identifies a client's session. It consists of the lower half of its history and 96 random bits, so it
// cannot be guessed.
type SessionID [16]byte

// NewSessionID returns the ID of a new session.
func NewSessionID(history HistoryID, random [12]byte) SessionID {
	var id SessionID
	binary.BigEndian.PutUint32(id[:], uint32(history))
	copy(id[4:], random[:])
	return id
}

// InHistory reports whether the session was opened in this history.
func (id SessionID) InHistory(history HistoryID) bool {
	return binary.BigEndian.Uint32(id[:]) == uint32(history)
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
