package state

import (
	"encoding/binary"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// window caches which request numbers of a session have a record. Without it, each new request would have to read
// from the store.
//
// Invariant: the window matches the applied state. It is loaded from there, and learn has to update it after each
// write to the keys of the session.
type window struct {
	session wire.Session
	apart   numbers // with a record in its own key
	packed  numbers // with a record in a pack
	never   numbers // subset of both: settled before they were executed
}

// windowsMax limits the number of windows in memory. A window takes about 450 bytes. It is rare for a cluster to have
// more sessions.
const windowsMax = 1 << 16

// numbers is a set of request numbers within the window of a session. It is a bitmap indexed by the number modulo
// SessionWindow.
type numbers [SessionWindow / 64]uint64

func (n *numbers) has(number uint64) bool { return n[number/64%uint64(len(n))]>>(number%64)&1 == 1 }

func (n *numbers) put(number uint64, in bool) {
	word := &n[number/64%uint64(len(n))]
	if *word &^= 1 << (number % 64); in {
		*word |= 1 << (number % 64)
	}
}

// covers reports whether a number is within the window.
func (w *window) covers(number uint64) bool {
	return number >= w.session.Floor && number-w.session.Floor < SessionWindow
}

// recorded returns the record of a number without its result.
func (w *window) recorded(number uint64) (record wire.SessionRecord, found bool) {
	return wire.SessionRecord{Executed: !w.never.has(number)}, w.apart.has(number) || w.packed.has(number)
}

func (w *window) clear(number uint64) {
	w.apart.put(number, false)
	w.packed.put(number, false)
	w.never.put(number, false)
}

// window returns the window of a session, which is loaded if necessary. It returns nil if the session does not exist.
func (s *State) window(id epaxos.SessionID) (*window, error) {
	if w := s.windows[id]; w != nil {
		return w, nil
	}
	session, found, err := s.Session(id)
	if err != nil || !found {
		return nil, err
	}
	w := &window{session: session}
	var malformed error
	see := func(key string, value []byte) bool {
		malformed = w.learn(key[sessionKeyBytes:], value, true)
		return malformed == nil
	}
	seeHead := func(e scanEntry) bool { return see(e.key, e.head) }
	floor, behind := session.Floor, session.Floor+SessionWindow
	err = s.scanHeads(epaxos.SpaceSession, recordKey(id, floor), recordKey(id, behind), seeHead)
	if err == nil && malformed == nil {
		err = s.Scan(epaxos.SpaceSession, packKey(id, floor), packKey(id, behind+packNumbers-1), see)
	}
	if err == nil {
		err = malformed
	}
	if err != nil {
		return nil, fmt.Errorf("read the records of session %v: %w", id, err)
	}
	if len(s.windows) >= windowsMax {
		clear(s.windows)
	}
	if s.windows == nil {
		s.windows = map[epaxos.SessionID]*window{}
	}
	s.windows[id] = w
	return w, nil
}

// sessionKeyBytes is the length of SessionID.Key.
const sessionKeyBytes = 16

// learn updates the window of a session after a write. If the value cannot be decoded, the window is dropped and will
// be loaded again.
func (s *State) learn(key string, value []byte, found bool) {
	if len(s.windows) == 0 || len(key) < sessionKeyBytes {
		return
	}
	id, _ := epaxos.ParseSessionKey(key[:sessionKeyBytes])
	w := s.windows[id]
	if w == nil {
		return
	}
	if len(key) > sessionKeyBytes {
		if w.learn(key[sessionKeyBytes:], value, found) != nil {
			delete(s.windows, id)
		}
		return
	}
	session, err := wire.Session{}, error(nil)
	if found {
		session, err = wire.DecodeSession(value)
	}
	if !found || err != nil || session.Floor < w.session.Floor || session.Floor-w.session.Floor > SessionWindow {
		delete(s.windows, id)
		return
	}
	for ; w.session.Floor < session.Floor; w.session.Floor++ {
		w.clear(w.session.Floor) // the bit now belongs to a number that enters the window
	}
	w.session = session
}

// learn updates the window after a write. rest is the key without the session ID.
func (w *window) learn(rest string, value []byte, found bool) error {
	switch {
	case len(rest) == 8 && rest[0] < packMark[0]:
		number := binary.BigEndian.Uint64([]byte(rest))
		if !w.covers(number) {
			return errPack
		}
		w.apart.put(number, found)
		if !found {
			w.never.put(number, false)
			return nil
		}
		executed, err := wire.SessionRecordExecuted(value)
		w.never.put(number, !executed)
		return err
	case len(rest) == 9 && rest[0] == packMark[0]:
		return w.learnPack(binary.BigEndian.Uint64([]byte(rest[1:]))*packNumbers, value)
	default:
		return nil // a key attached to a lease
	}
}

// learnPack updates the numbers of a pack that starts at first. If it is empty, the pack was deleted.
func (w *window) learnPack(first uint64, pack []byte) error {
	for offset := range uint64(packNumbers) {
		number := first + offset
		if !w.covers(number) {
			continue // below the floor
		}
		at, end, found, err := findPacked(pack, byte(offset))
		if err != nil {
			return err
		}
		w.packed.put(number, found)
		if !w.apart.has(number) {
			w.never.put(number, found && end > at && pack[at]&packExecuted == 0)
		}
		pack = pack[end:]
	}
	return nil
}
