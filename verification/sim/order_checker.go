package sim

import "github.com/epaxos/epaxos/epaxos"

// orderChecker checks that interfering commands are executed in the same order by all replicas, and after a restart. We
// do not compare results here: if two commands do not commute, they must not be exchanged, even if the result would be
// the same.
//
// To do this, we compare the set of interfering commands that were executed before a command with the one on the first
// replica that executed it. This set is stored as a sum of hashes, so that the time for a comparison only depends on
// the number of keys. We would need about 2^32 comparisons to see a collision.
type orderChecker struct {
	positions            map[epaxos.InstanceID]orderPosition
	commands             map[epaxos.InstanceID]*epaxos.Command
	firstExecuted        []epaxos.InstanceID       // instances in the order in which any replica first executed them
	answerable           []epaxos.InstanceID       // instances that their leaders have executed, in this order
	answerableAtProposal map[epaxos.InstanceID]int // length of answerable when the instance was proposed
	commitLog            commitLog
	hosts                []*hostOrder
}

// orderPosition is what the first replica had executed before a command.
type orderPosition struct {
	host              int
	interferingBefore accessSetHash
	executed          []epaxos.InstanceID // the instances that this host had executed until then
}

// accessSetHash is the hash of a set of accesses.
type accessSetHash struct {
	count int
	sum   uint64
}

func (d *accessSetHash) add(other accessSetHash) {
	d.count += other.count
	d.sum += other.sum
}

// hostOrder is what one replica has executed. After a crash, it is reset to the marks on the disk.
type hostOrder struct {
	sequence      []epaxos.InstanceID
	executed      map[epaxos.InstanceID]bool
	keyAccesses   map[pointKey]*[epaxos.Everything]accessSetHash // accesses to single keys, by mode
	rangeAccesses []executedAccess                               // accesses to ranges
	allAccesses   []executedAccess                               // all accesses

	endedBy epaxos.InstanceID // the Reconfigure that ended the epoch, if the replica has executed it
}

type executedAccess struct {
	access *epaxos.Access
	digest accessSetHash
}

func newOrderChecker() *orderChecker {
	o := &orderChecker{
		positions: map[epaxos.InstanceID]orderPosition{}, commands: map[epaxos.InstanceID]*epaxos.Command{},
		answerableAtProposal: map[epaxos.InstanceID]int{}, commitLog: commitLog{contains: map[epaxos.InstanceID]bool{}},
	}
	return o
}

// forHost returns what a replica has executed in this epoch.
func (o *orderChecker) forHost(host int) *hostOrder {
	for host >= len(o.hosts) {
		o.hosts = append(o.hosts, newHostOrder())
	}
	return o.hosts[host]
}

func newHostOrder() *hostOrder {
	return &hostOrder{
		executed: map[epaxos.InstanceID]bool{}, keyAccesses: map[pointKey]*[epaxos.Everything]accessSetHash{},
	}
}

// onExecute checks that a replica executes a command only once, and after the same interfering commands as the first
// replica that executed it.
func (o *orderChecker) onExecute(host int, id epaxos.InstanceID, command *epaxos.Command) *Violation {
	h := o.forHost(host)
	if h.executed[id] {
		return violationf("once", "r%d executes %v again", replicaOf(host), id)
	}
	before := h.interfering(command.Footprint)
	h.add(id, command)
	o.commands[id] = command
	if id.Replica == replicaOf(host) {
		o.answerable = append(o.answerable, id)
	}
	first, seen := o.positions[id]
	if !seen {
		o.firstExecuted = append(o.firstExecuted, id)
		o.positions[id] = orderPosition{
			host: host, interferingBefore: before, executed: h.sequence[:len(h.sequence):len(h.sequence)],
		}
		return nil
	}
	if first.interferingBefore == before {
		return nil
	}
	return o.explainMismatch(host, id, first)
}

// explainMismatch finds a command that only one of the two replicas has executed before this one.
func (o *orderChecker) explainMismatch(host int, id epaxos.InstanceID, first orderPosition) *Violation {
	there := map[epaxos.InstanceID]bool{}
	for _, other := range first.executed {
		there[other] = true
	}
	footprint := o.commands[id].Footprint
	missing := func(log []epaxos.InstanceID, in map[epaxos.InstanceID]bool) (epaxos.InstanceID, bool) {
		for _, other := range log {
			command := o.commands[other]
			if other != id && !in[other] && command != nil && footprint.Interferes(command.Footprint) {
				return other, true
			}
		}
		return epaxos.InstanceID{}, false
	}
	here, at := replicaOf(host), replicaOf(first.host)
	if other, extra := missing(o.forHost(host).sequence, there); extra {
		return violationf("order", "r%d executes %v before %v, r%d has not", here, other, id, at)
	}
	if other, lacks := missing(first.executed, o.forHost(host).executed); lacks {
		return violationf("order", "r%d executes %v before %v, r%d has not", at, other, id, here)
	}
	return violationf("order", "r%d executes other commands before %v than r%d", here, id, at)
}

// onRestart resets a replica to the marks on its disk, in their order.
func (o *orderChecker) onRestart(host int, durable []epaxos.InstanceID) {
	h := o.forHost(host)
	*h = *newHostOrder()
	for _, id := range durable {
		if command := o.commands[id]; command != nil {
			h.add(id, command)
		} else {
			h.executed[id] = true // a no-op
		}
	}
}

// add records a command as executed.
func (h *hostOrder) add(id epaxos.InstanceID, command *epaxos.Command) {
	h.executed[id] = true
	h.sequence = append(h.sequence, id)
	for i := range command.Footprint {
		access := &command.Footprint[i]
		p := executedAccess{access: access, digest: accessSetHash{count: 1, sum: hashOf(id, i)}}
		h.allAccesses = append(h.allAccesses, p)
		if isWide(access) {
			h.rangeAccesses = append(h.rangeAccesses, p)
			continue
		}
		key := h.keyAccesses[pointKey{access.Space, access.Key}]
		if key == nil {
			key = new([epaxos.Everything]accessSetHash)
			h.keyAccesses[pointKey{access.Space, access.Key}] = key
		}
		key[access.Mode].add(p.digest)
	}
}

// interfering returns the set of executed accesses that interfere with a footprint.
func (h *hostOrder) interfering(footprint epaxos.Footprint) accessSetHash {
	var all accessSetHash
	for i := range footprint {
		access := &footprint[i]
		candidates := h.allAccesses
		if !isWide(access) {
			candidates = h.rangeAccesses
			if key := h.keyAccesses[pointKey{access.Space, access.Key}]; key != nil {
				for mode := range key {
					if !access.Mode.CommutesWith(epaxos.Mode(mode)) {
						all.add(key[mode])
					}
				}
			}
		}
		single := epaxos.Footprint{*access}
		for _, p := range candidates {
			if single.Interferes(epaxos.Footprint{*p.access}) {
				all.add(p.digest)
			}
		}
	}
	return all
}

// hashOf returns the hash of one access of a command. We compare sums of hashes, so each bit must depend on all bits of
// the ID.
func hashOf(id epaxos.InstanceID, access int) uint64 {
	x := uint64(id.Slot)<<24 ^ uint64(id.Replica)<<16 ^ uint64(id.Epoch)<<52 ^ uint64(access)
	for range 2 {
		x += 0x9e3779b97f4a7c15
		x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
		x = (x ^ x>>27) * 0x94d049bb133111eb
		x ^= x >> 31
	}
	return x
}
