package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// ErrNotRestorable means that a backup has its checksums, but that replicas of this version could not use its content.
var ErrNotRestorable = errors.New("this version cannot restore it; use the one that has saved it")

// CheckRestorable decides whether a backup can be restored. Besides what Read does, it decodes the entries, and accepts
// the earlier formats that convert knows. visit, which may be nil, gets the parts in today's format.
//
// A backup does not name its state machine. If all values begin with a version, they must be those of the key-value
// machine. Otherwise, it sets Info.HasNonKVValues, and only checks the entries of the service.
func CheckRestorable(file io.Reader, visit func(*wire.SnapshotPart) error) (info Info, err error) {
	var c checker
	checkAndVisit := func(p *wire.SnapshotPart) error {
		if err := c.checkPart(p); err != nil || visit == nil {
			return err
		}
		return visit(p)
	}
	if in := bufio.NewReader(file); earlierFormatOf(in) != nil {
		info, err = convert(in, io.Discard, true, checkAndVisit)
	} else {
		info, err = read(in, checkAndVisit)
	}
	info.HasNonKVValues = c.hasNonKVValues
	if err == nil && !c.hasNonKVValues {
		err = c.valueErr
	}
	return info, err
}

// checker checks the parts of a backup one by one, and remembers what it has found out about their values.
type checker struct {
	hasNonKVValues bool
	valueErr       error // about the first value that the key-value machine cannot decode
}

func (c *checker) checkPart(p *wire.SnapshotPart) error {
	if p.Header != nil && p.Header.Members.Format > wire.Format {
		return fmt.Errorf("%w: it has format level %d, but this version supports up to %d", ErrNotRestorable,
			p.Header.Members.Format, wire.Format)
	}
	for _, e := range p.Entries {
		if err := checkEntry(e); err != nil {
			return fmt.Errorf("%w: entry %.80q: %w", ErrNotRestorable, e.Key, err)
		}
		if space := epaxos.Space(e.Key[0]); space == epaxos.SpaceState || space == epaxos.SpaceTombstones {
			ours, err := kv.CheckValue(e.Value)
			c.hasNonKVValues = c.hasNonKVValues || !ours
			if err != nil && c.valueErr == nil {
				c.valueErr = fmt.Errorf("%w: the value of key %.80q has an unknown encoding", ErrNotRestorable, e.Key[1:])
			}
		}
	}
	return nil
}

// checkEntry checks what does not depend on the state machine.
func checkEntry(e wire.SnapshotEntry) (err error) {
	if err := storage.ValidateWrites([]storage.Write{{Key: e.Key, Value: e.Value}}); err != nil {
		return err
	}
	switch key := string(e.Key[1:]); epaxos.Space(e.Key[0]) {
	case epaxos.SpaceState, epaxos.SpaceTombstones, epaxos.SpaceIndex:
	case epaxos.SpaceSession:
		if _, isSession := epaxos.ParseSessionKey(key); isSession { // its records are only deleted
			_, err = wire.DecodeSession(e.Value)
		}
	case epaxos.SpaceControl:
		if strings.HasPrefix(key, wire.UserPrefix) { // nothing else is restored
			_, err = wire.DecodeUser(e.Value)
		}
	case epaxos.SpaceTimers:
		// Some builds have saved the remaining time of a TTL in place of its start, which then looks like a date before 2001.
		// Replicas would misread such a backup.
		const year2001 = 1e12
		var t wire.Timer
		if t, err = wire.DecodeTimer(e.Value); t.StartUnixMillis > 0 && t.StartUnixMillis <= min(t.TTLMillis, year2001) {
			err = errors.New("its TTL has an earlier encoding")
		}
	default:
		err = errors.New("its kind is unknown")
	}
	return err
}
