package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/storage"
)

// The source of a transfer. It sends a peer only the changes if it still has a state that the peer includes, and
// otherwise all keys. The chunks are read in another goroutine, because that can take seconds. A rate limits all
// transfers together, and a window keeps each from overrunning its receiver.

// Sender sends the applied state to peers that request it, at a limited rate.
type Sender struct {
	Env
	config Config
	bases  *Bases

	nextPeer    int // index of the peer whose turn is next
	creditBytes int // bytes that we can send now; a single chunk may exceed it
	refilledAt  time.Duration
	sentBytes   uint64
	readErr     error // the error of a read, which is final
}

// NewSender returns the sender of a replica.
func NewSender(bases *Bases, config Config) *Sender {
	return &Sender{Env: bases.Env, config: config.withDefaults(), bases: bases, creditBytes: 1}
}

// SentBytes returns the bytes of keys and values that were sent since the start.
func (s *Sender) SentBytes() uint64 { return s.sentBytes }

// outgoingTransfer is the current or last transfer to a peer.
type outgoingTransfer struct {
	target        savedState    // the state that we have last chosen for the peer
	isEpochStart  bool          // whether target is the first state of its epoch
	lastRequestAt time.Duration // its last request; also advances while the peer has no state; see idleLearnerTimeout
	beganAt       time.Duration
	sentAt        time.Duration // when we last sent a chunk, including an empty one

	next          epaxos.StateChunk // the next chunk, without its writes
	hasChunksLeft bool              // whether the last chunk has yet to be sent
	unacked       []sentChunk       // chunks that are not acknowledged yet, oldest first
	unackedBytes  int
	read          *chunkRead // the chunk that is being read or has not been sent yet; it need not be next any more
}

// chunkRead is the read of a chunk from the store.
type chunkRead struct {
	chunk   epaxos.StateChunk // belongs to the goroutine that reads, until done is set
	done    bool
	beganAt time.Duration
}

func (o *outgoingTransfer) isReading() bool { return o.read != nil && !o.read.done }

func (o *outgoingTransfer) readHangs(now time.Duration) bool {
	return o.isReading() && now-o.read.beganAt >= chunkReadTimeout
}

type sentChunk struct {
	lastKey []byte
	bytes   int
}

// OnStateRequest begins a transfer, makes room in its window, goes back to a chunk that was lost, or passes on the
// report of a wrong copy.
func (s *Sender) OnStateRequest(now time.Duration, from *peers.Peer, m *epaxos.StateRequest) {
	p := s.bases.destinations.of(from)
	o := &p.outgoing
	o.lastRequestAt = now
	isReadingFirstChunk := o.isReading() && o.next.AfterKey == nil
	switch {
	case m.WrongCopy:
		s.config.OnWrongCopy(p.Replica)
	case m.Repeat && s.config.IsQueued != nil && s.config.IsQueued(p.Replica):
	case m.Repeat && m.AtGroup == 0 && isReadingFirstChunk: // keep reading: choosing a newer state would start over
	case m.AtGroup == 0 && s.learnerMustWait(p, m): // ignore the request; the learner repeats it
	case m.AtGroup == 0:
		o.continueWith(s.firstChunk(p, m))
		o.beganAt, o.sentAt = now, now
	case m.Repeat:
		o.continueWith(epaxos.StateChunk{SinceGroup: m.SinceGroup, AtGroup: m.AtGroup, AfterKey: m.AfterKey})
		o.beganAt, o.sentAt = o.beganAt+now-o.sentAt, now // the break does not count for the duration
	case m.SinceGroup == o.next.SinceGroup && m.AtGroup == o.next.AtGroup:
		o.acknowledge(m.AfterKey)
	}
}

// learnerMustWait reports whether a learner may not get a state yet (rule M11). It may have been a voter, and by
// installing the state it would give up the votes or the initial state that the voters of this epoch need to begin it.
func (s *Sender) learnerMustWait(p *destination, m *epaxos.StateRequest) bool {
	mayHaveVoted := !p.IsVoter && m.Epoch > 0 && m.SinceGroup == 0
	return mayHaveVoted && !s.Peers.QuorumHasBegunEpoch()
}

func (o *outgoingTransfer) continueWith(next epaxos.StateChunk) {
	o.next = next
	o.hasChunksLeft = true
	o.unacked = nil
	o.unackedBytes = 0
}

// acknowledge records that the receiver has all chunks up to a key.
func (o *outgoingTransfer) acknowledge(key []byte) {
	for len(o.unacked) > 0 && bytes.Compare(o.unacked[0].lastKey, key) <= 0 {
		o.unackedBytes -= o.unacked[0].bytes
		o.unacked = o.unacked[1:]
	}
	// We went back to repeat a lost chunk, but the receiver had kept the later ones.
	if bytes.Compare(key, o.next.AfterKey) > 0 {
		o.next.AfterKey = key
	}
}

// firstChunk chooses what to send to a peer. A voter gets the state at the beginning of the epoch (rule M9), and any
// other member the newest one (rule M11).
func (s *Sender) firstChunk(p *destination, m *epaxos.StateRequest) epaxos.StateChunk {
	o, e := &p.outgoing, s.Peers.Epoch
	hasNothingForVoter := p.IsVoter && (m.Epoch == e || s.Store.Held() == 0)
	if m.Epoch > e || hasNothingForVoter {
		return epaxos.StateChunk{Unavailable: true}
	}
	installed := m.SinceGroup == o.target.group || o.isEpochStart && m.Epoch >= o.target.epoch
	if installed && p.base.group != 0 && p.base.group < o.target.group {
		p.base = o.target
	}
	c := epaxos.StateChunk{Epoch: e, EpochStart: p.IsVoter, Checksum: s.Store.Checksum(), TotalBytes: s.Store.StateBytes()}
	c.Executed, c.NewestRequestMillis = s.Replica.SavedSlots(), s.Replica.NewestSavedRequestMillis()
	o.target, o.isEpochStart = s.bases.newest(), p.IsVoter
	if p.IsVoter {
		o.target = s.bases.epochStart
		c.Checksum = s.Store.HeldChecksum()
		c.TotalBytes = s.Store.HeldBytes()
		c.Executed, c.NewestRequestMillis = epaxos.NothingExecuted(len(c.Executed.Prefix)), 0
	}
	c.AtGroup = o.target.group
	switch {
	case p.base.group == 0 || p.base.group > c.AtGroup:
	case m.SinceGroup >= p.base.group && m.SinceGroup <= c.AtGroup:
		c.SinceGroup = m.SinceGroup
	case m.AnyBase && p.base.epoch <= m.Epoch:
		c.SinceGroup = p.base.group
	}
	if c.SinceGroup > 0 {
		c.TotalBytes = min(c.TotalBytes, o.target.writtenBytes-p.base.writtenBytes)
	} else if s.Store.Kept() > 0 { // it can only become a base if the store keeps earlier states
		p.base = o.target
	}
	return c
}

func (s *Sender) isChunkDue(p *destination) bool {
	return p.IsMember() && p.outgoing.hasChunksLeft && p.outgoing.unackedBytes < unackedChunksMax*s.config.ChunkBytes
}

// HasChunksDue reports whether only the rate or a read keeps us from sending more chunks.
func (s *Sender) HasChunksDue() bool {
	return slices.ContainsFunc(s.bases.destinations.all(), s.isChunkDue)
}

// CanSend reports whether Serve would read or send a chunk now.
func (s *Sender) CanSend() bool {
	isReady := func(p *destination) bool { return s.isChunkDue(p) && !p.outgoing.isReading() }
	return s.creditBytes > 0 && slices.ContainsFunc(s.bases.destinations.all(), isReady)
}

// Serve sends at most one chunk to each peer, without exceeding the configured rate.
func (s *Sender) Serve(now time.Duration) error {
	s.refillCredit(now)
	all := s.bases.destinations.all()
	for range all {
		if s.creditBytes <= 0 {
			break
		}
		s.nextPeer = (s.nextPeer + 1) % len(all)
		if p := all[s.nextPeer]; s.isChunkDue(p) {
			s.servePeer(now, p)
		}
	}
	return s.readErr
}

// servePeer sends the next chunk if it has been read, and begins to read the one after it. During a long read, it sends
// empty chunks, so that the receiver does not give up.
func (s *Sender) servePeer(now time.Duration, p *destination) {
	o := &p.outgoing
	s.beginRead(now, p)
	if o.isReading() {
		if now-o.sentAt >= requestTimeout/2 && !o.readHangs(now) {
			o.sentAt = now
			s.Replica.Send(p.Replica, o.next)
		}
		return
	}
	c, read := o.next, &o.read.chunk
	c.Writes = read.Writes
	c.Last = read.Last
	c.Unavailable = read.Unavailable
	o.read = nil
	o.sentAt = now
	s.Replica.Send(p.Replica, c)
	for _, w := range c.Writes {
		s.sentBytes += uint64(len(w.Key) + len(w.Value))
	}
	size := chunkBytes(&c)
	s.creditBytes -= size
	o.hasChunksLeft = !c.Last && !c.Unavailable
	if o.hasChunksLeft {
		o.next.AfterKey = c.Writes[len(c.Writes)-1].Key
		o.unacked, o.unackedBytes = append(o.unacked, sentChunk{o.next.AfterKey, size}), o.unackedBytes+size
		s.beginRead(now, p)
	}
}

// beginRead begins to read the next chunk for a peer, unless we have it, or an earlier read is still running.
func (s *Sender) beginRead(now time.Duration, p *destination) {
	o := &p.outgoing
	if o.isReading() || o.read != nil && isSameChunkPosition(&o.read.chunk, &o.next) {
		return
	}
	r := &chunkRead{chunk: o.next, beganAt: now}
	o.read = r
	var err error
	s.config.InBackground(func() { err = readChunk(s.Store, &r.chunk, s.config.ChunkBytes) }, func() {
		r.done = err == nil
		if err != nil {
			s.readErr = fmt.Errorf("read the state of group %d for replica %d: %w", r.chunk.AtGroup, p.Replica, err)
		}
	})
}

func (s *Sender) refillCredit(now time.Duration) {
	rate := min(s.config.BytesPerSecond, transferRateMax)
	elapsed := min(now-s.refilledAt, time.Second)
	s.creditBytes = min(s.creditBytes+int(elapsed)*rate/int(time.Second), max(rate/burstsPerSecond, s.config.ChunkBytes))
	s.refilledAt = now
}

// readChunk adds the writes to a chunk. Any goroutine may call it.
func readChunk(store storage.Versions, c *epaxos.StateChunk, bytesMax int) error {
	if c.Unavailable {
		return nil
	}
	size := 0
	err := store.Changes(c.SinceGroup, c.AtGroup, c.AfterKey, func(w storage.Write) error {
		size += len(w.Key) + len(w.Value) + writeOverheadBytes
		if len(c.Writes) > 0 && size > bytesMax {
			return errStopIteration
		}
		c.Writes = append(c.Writes, epaxos.StateWrite{Key: bytes.Clone(w.Key), Value: bytes.Clone(w.Value), Delete: w.Delete})
		return nil
	})
	switch {
	case errors.Is(err, errStopIteration):
	case errors.Is(err, storage.ErrGone):
		c.Writes, c.Unavailable = nil, true
	case err != nil:
		return err
	default:
		c.Last = true
	}
	return nil
}

// HasLongTransfer reports whether a member is receiving or installing a state from us that takes long. We expect the
// installation to take no longer than the transfer. That also ends the pressure if the member makes no progress.
func (s *Sender) HasLongTransfer(now time.Duration) (found bool) {
	for _, p := range s.bases.destinations.all() {
		o := &p.outgoing
		if p.IsVoter && p.Epoch >= s.Peers.Epoch || o.readHangs(now) {
			o.beganAt = o.sentAt // the transfer is over, and must not count again in the next epoch
		}
		took := o.sentAt - o.beganAt
		isLongAndRecent := took >= longTransferMin && now < o.sentAt+took
		if isLongAndRecent && p.IsMember() && !p.Suspected {
			found = true
		}
	}
	return found
}
