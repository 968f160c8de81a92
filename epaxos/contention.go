package epaxos

import (
	"hash/fnv"
	"time"
)

// Which requests are contended, and thus go to the home (docs/internals/protocol, rules N1 and N11). The index knows
// the commands of the last moments. While the anchor is the home, forwarding costs so little that a table also
// remembers earlier writes. This only affects speed.

const (
	// contentionRoundTrips is how long the command of another leader makes its keys contended, in the longest round trips
	// to a voter, each with a save. Clients that write a key in a loop then never miss each other.
	contentionRoundTrips = 8
	// recentWriteRoundTrips is how long a key stays in the table recentPeerWrites, in the same unit. If two regions write
	// a key less often than that, their writes seldom conflict.
	recentWriteRoundTrips = 32
	// recentWritesMax is the size of the table, which takes 256 KiB.
	recentWritesMax = 1 << 14
)

// IsContended reports whether another leader has recently proposed a command that interferes with a footprint in the
// keys of the state machine.
func (r *Replica) IsContended(f Footprint) bool {
	if r.admission.limits.Homes == 0 || f.IsControl() {
		return false
	}
	for i := range f {
		if f[i].Mode == Everything {
			return false
		}
	}
	return r.indexHasRecentCommand(f) || r.recentPeerWrites.hasAny(f, r.now) && r.isCheapToForward(f)
}

// isCheapToForward reports whether a forwarded write still takes one round trip. For that, the home must be the anchor,
// and no local reader must have to learn of the write first.
func (r *Replica) isCheapToForward(f Footprint) bool {
	return r.members.isAnchor(r.homeColumn) && r.grants.ranges.affectedReaders(f) == 0
}

// indexHasRecentCommand reports whether the newest interfering command of another leader is recent, or not executed.
func (r *Replica) indexHasRecentCommand(f Footprint) bool {
	clear(r.scratchDeps)
	for i := range f {
		if f[i].Space == SpaceState {
			r.index.Raise(f[i:i+1], r.scratchDeps)
		}
	}
	recent := r.timeOfRoundTrips(contentionRoundTrips)
	for column, slot := range r.scratchDeps {
		if column == r.column || slot <= r.truncated[column] {
			continue
		}
		in := r.instances.at(column, slot)
		if in == nil || in.command == nil || in.command.Footprint.IsControl() {
			continue
		}
		if !in.executed || r.now-in.knownAt < recent {
			return true
		}
	}
	return false
}

// RoundTripTime returns the time of a round trip to the farthest voter, with a save.
func (r *Replica) RoundTripTime() time.Duration { return r.timeOfRoundTrips(1) }

// timeOfRoundTrips returns the time for so many round trips to the farthest voter, each with a save.
func (r *Replica) timeOfRoundTrips(count time.Duration) time.Duration {
	return count * (r.distances.longestFrom(r.column) + r.sureQuorum.saveTime)
}

// noteRecentPeerWrites remembers the keys that the proposal of another leader writes, except for this replica's own
// requests. Otherwise, a replica that is the only writer of a key would keep forwarding it because of its own forwarded
// writes.
func (r *Replica) noteRecentPeerWrites(command *Command) {
	forwardsToAnchor := r.members.Anchor != 0 && !r.members.isAnchor(r.column) && r.admission.limits.Homes > 0
	if !forwardsToAnchor {
		return
	}
	if r.recentPeerWrites == nil {
		r.recentPeerWrites = new(recentPeerWrites)
	}
	own := r.forwards.ownForwardedKeysIn(command)
	until := r.now + r.timeOfRoundTrips(recentWriteRoundTrips)
	for _, access := range command.Footprint {
		if access.writesOneKey() && !own[access.Key] {
			r.recentPeerWrites.add(access.Key, until)
		}
	}
}

// writesOneKey reports whether an access writes a single key of the state machine.
func (a *Access) writesOneKey() bool { return a.Space == SpaceState && a.Mode == Write && !a.Range }

// recentPeerWrites contains the keys that other replicas have written, by their hashes. A key replaces any other in its
// place. A nil table is empty.
type recentPeerWrites [recentWritesMax]recentWrite

type recentWrite struct {
	hash      uint64
	expiresAt time.Duration
}

func (w *recentPeerWrites) add(key string, until time.Duration) {
	place, hash := w.entryOf(key)
	*place = recentWrite{hash: hash, expiresAt: until}
}

// hasAny reports whether a footprint writes one of the keys.
func (w *recentPeerWrites) hasAny(f Footprint, now time.Duration) bool {
	if w == nil {
		return false
	}
	for _, access := range f {
		if !access.writesOneKey() {
			continue
		}
		if place, hash := w.entryOf(access.Key); place.hash == hash && now < place.expiresAt {
			return true
		}
	}
	return false
}

// entryOf uses a hash without a random seed, because a run must be repeatable.
func (w *recentPeerWrites) entryOf(key string) (place *recentWrite, hash uint64) {
	h := fnv.New64a()
	h.Write([]byte(key))
	hash = h.Sum64()
	return &w[(hash^hash>>32)%recentWritesMax], hash
}
