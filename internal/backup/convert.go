package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/vmihailenco/msgpack/v5" //nolint:depguard // we only decode numbers and lengths, which allocates nothing

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
)

// This file has all that we know about the backups of commits c6335161 and b62f05fd. Only commands use it, so replicas
// only see today's format. Both have today's first line and frames, and differ in their parts:
//
//	c6335161  [id, [cluster, replica, members] or nil, entries, last]. It has no lineages, users or TTLs. Deleted keys
//	          are among the others, sessions have other IDs, and the counts at the end cover all entries.
//	b62f05fd  [[cluster, members] or nil, entries, last]. Values do not have the start of their TTL, timers have the time
//	          that is left instead, and the first user is called "client".

// earlierFormat is the format of c6335161, or with hasLineage that of b62f05fd.
type earlierFormat struct{ hasLineage bool }

// earlierFormatOf looks at the beginning of a backup. It returns nil unless that has an earlier format.
func earlierFormatOf(in *bufio.Reader) *earlierFormat {
	const lengthBytes, arrayOf = 4, 0x90
	const membersAt = 20 // after the lengths of two arrays, and the cluster
	head, _ := in.Peek(128)
	_, frame, _ := bytes.Cut(head, []byte("\n"))
	switch part := frame[min(len(frame), lengthBytes):]; {
	case len(part) <= membersAt:
		return nil
	case part[0] == arrayOf|4:
		return &earlierFormat{}
	case part[membersAt] == arrayOf|8:
		return &earlierFormat{hasLineage: true}
	}
	return nil
}

// convert verifies a backup in an earlier format, and writes it in today's. It changes values only if they are of the
// key-value machine. visit may be nil.
func convert(in *bufio.Reader, out io.Writer, keyValue bool, visit func(*wire.SnapshotPart) error) (Info, error) {
	format, sum := earlierFormatOf(in), sha256.New()
	created, err := readFirstLine(in, sum)
	if err != nil || format == nil {
		return Info{}, cmp.Or(err, errors.New("it has changed while we read it"))
	}
	c := converter{
		earlierFormat:     *format,
		isKeyValueMachine: keyValue,
		createdUnixMillis: created.UnixMilli(),
		ttlStartMillis:    map[string]int64{},
	}
	all, w := io.TeeReader(in, sum), newWriter(out, created)
	for {
		body, err := readPart(all)
		if err != nil {
			return Info{}, err
		}
		if body == nil {
			break
		}
		part, err := c.convertPart(body)
		if err != nil {
			return Info{}, fmt.Errorf("%w: part %d: %w", ErrDamaged, w.info.PartCount+1, err)
		}
		if part, err = w.Add(wire.AppendSnapshotPart(nil, &part)); err == nil && visit != nil {
			err = visit(&part)
		}
		if err != nil {
			return Info{}, err
		}
	}
	if err := readEnd(in, all, sum, &c.expectedCounts); err != nil {
		return Info{}, err
	}
	err = w.Finish()
	w.info.needsConversion = true
	return w.info, err
}

type converter struct {
	earlierFormat
	isKeyValueMachine bool
	createdUnixMillis int64 // time of the backup, in Unix milliseconds

	expectedCounts Info             // what the end of the old file must say
	versionFloor   uint64           // above the versions of all keys that we have left out
	ttlStartMillis map[string]int64 // when TTLs have begun by the clocks of their clients, in Unix milliseconds
	hasFirstUser   bool
}

func (c *converter) convertPart(body []byte) (wire.SnapshotPart, error) {
	header, rest, err := c.cutHeader(body)
	if err != nil {
		return wire.SnapshotPart{}, err
	}
	old, err := wire.DecodeSnapshotPart(append([]byte("\x93\xc0"), rest...)) // today's part without a header
	part := wire.SnapshotPart{Header: header, Last: old.Last}
	for _, e := range old.Entries {
		switch {
		case len(e.Key) == 0:
			return part, errors.New("an empty key")
		case !c.hasLineage:
			c.expectedCounts.KeyCount++
			c.expectedCounts.Bytes += uint64(len(e.Key) + len(e.Value))
			part.Entries = c.appendOfC6335161(part.Entries, e)
			continue
		case epaxos.Space(e.Key[0]) == epaxos.SpaceState:
			c.expectedCounts.KeyCount++
			c.expectedCounts.Bytes += uint64(len(e.Key) - 1 + len(e.Value))
		}
		part.Entries = append(c.appendFirstUser(part.Entries, string(e.Key)), c.convertOfB62f05fd(e))
	}
	switch {
	case old.Last && c.hasLineage:
		part.Entries = c.appendFirstUser(part.Entries, "\xff")
	case old.Last && c.versionFloor > 0:
		part.Entries = append(part.Entries, wire.SnapshotEntry{
			Key: []byte{byte(epaxos.SpaceTombstones)}, Value: binary.BigEndian.AppendUint64(nil, c.versionFloor|deletedBit),
		})
	}
	return part, err
}

// cutHeader decodes what comes before the entries of a part.
func (f earlierFormat) cutHeader(body []byte) (h *wire.SnapshotHeader, rest []byte, err error) {
	in := bytes.NewReader(body)
	d := msgpack.NewDecoder(in)
	number := func() uint64 { n, e := d.DecodeUint64(); err = cmp.Or(err, e); return n }
	array := func() int { n, e := d.DecodeArrayLen(); err = cmp.Or(err, e); return n }
	blob := func() []byte {
		n, e := d.DecodeBytesLen()
		at := len(body) - in.Len()
		_, _ = in.Seek(int64(max(n, 0)), io.SeekCurrent) // the next read fails if this is beyond the end
		err = cmp.Or(err, e)
		return body[at : len(body)-in.Len()]
	}
	members := func() (all []wire.Member) {
		for n := min(array(), wire.LearnersMax); n > 0; n-- {
			array()
			m := wire.Member{Replica: epaxos.ReplicaID(number()), Incarnation: number()}
			blob() // the fingerprint of its certificate
			m.Addr, m.Name = string(blob()), string(blob())
			all = append(all, m)
		}
		return all
	}
	array()
	if !f.hasLineage {
		number()
	}
	if array() > 0 {
		h = &wire.SnapshotHeader{}
		copy(h.Cluster[:], blob())
		if !f.hasLineage {
			number()
		}
		array()
		m := &h.Members
		m.Epoch = epaxos.Epoch(number())
		m.F = int(number())
		m.E = int(number())
		number() // today's first format level includes all of theirs
		m.Format = 1
		m.Voters = members()
		m.Learners = members()
		m.NextReplica = epaxos.ReplicaID(number())
		if f.hasLineage {
			m.LineageID = epaxos.LineageID(number())
		}
	}
	return h, body[len(body)-in.Len():], err
}

// A value begins with its version, which has these flags. The ID of a lease and an expiry follow.
const (
	deletedBit = 1 << 63
	leasedBit  = 1 << 62
	expiryBit  = 1 << 61

	versionBytes = 8
	leaseBytes   = 16
)

// versionOf returns the version of a value with its flags, or 0 if it is not of the key-value machine.
func (c *converter) versionOf(value []byte) uint64 {
	if ours, _ := kv.CheckValue(value); !ours || !c.isKeyValueMachine {
		return 0
	}
	return binary.BigEndian.Uint64(value)
}

// appendOfC6335161 keeps the keys that its own restore has kept: none that is deleted, or ends with a lease.
func (c *converter) appendOfC6335161(entries []wire.SnapshotEntry, e wire.SnapshotEntry) []wire.SnapshotEntry {
	if epaxos.Space(e.Key[0]) != epaxos.SpaceState {
		return entries
	}
	if version := c.versionOf(e.Value); version&(deletedBit|leasedBit) != 0 {
		c.versionFloor = max(c.versionFloor, version&^(deletedBit|leasedBit)+1)
		return entries
	}
	return append(entries, e)
}

// convertOfB62f05fd adds the start of each TTL, which that format lacks. Replicas use the start in the key's timer. We
// compute it in two ways and take the later result: by the clocks of the client and of the machine that has saved the
// backup, so that one wrong clock deletes no key early.
func (c *converter) convertOfB62f05fd(e wire.SnapshotEntry) wire.SnapshotEntry {
	switch space, key := epaxos.Space(e.Key[0]), e.Key[1:]; {
	case space == epaxos.SpaceState && c.versionOf(e.Value)&expiryBit != 0:
		end := versionBytes
		if c.versionOf(e.Value)&leasedBit != 0 {
			end += leaseBytes
		}
		var fields [3]uint64 // the stamp, the TTL and one bit, and the deadline
		for i := range fields {
			var n int
			fields[i], n = binary.Uvarint(e.Value[min(end, len(e.Value)):])
			if n <= 0 {
				return e // CheckRestorable refuses it
			}
			end += n
		}
		var start int64
		if ttl := int64(fields[1] >> 1); ttl > 0 {
			start = max(int64(fields[2])-ttl, 0)
			c.ttlStartMillis[string(key)] = start
		}
		e.Value = slices.Concat(e.Value[:end], binary.AppendUvarint(nil, uint64(start)), e.Value[end:])
	case space == epaxos.SpaceTimers:
		t, err := wire.DecodeTimer(e.Value)
		if err != nil {
			return e // CheckRestorable refuses it
		}
		left := t.StartUnixMillis
		t.StartUnixMillis = 0 // without two clocks, the TTL begins again
		if start, found := c.ttlStartMillis[string(key)]; found && c.createdUnixMillis > 0 {
			t.StartUnixMillis = uint64(max(start, c.createdUnixMillis-int64(t.TTLMillis-left)))
		}
		e.Value = wire.AppendTimer(nil, &t)
	}
	return e
}

// appendFirstUser appends the administrator of b62f05fd if it belongs before the next key. It only had an entry if its
// rights had been changed.
func (c *converter) appendFirstUser(entries []wire.SnapshotEntry, next string) []wire.SnapshotEntry {
	user := wire.User{Name: "client", Admin: true}
	key := string(rune(epaxos.SpaceControl)) + wire.UserPrefix + user.Name
	if !c.hasFirstUser && next > key {
		entries = append(entries, wire.SnapshotEntry{Key: []byte(key), Value: wire.AppendUser(nil, &user)})
	}
	c.hasFirstUser = c.hasFirstUser || next >= key
	return entries
}
