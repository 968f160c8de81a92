package epaxos

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// The round trips between the voters, and the response times that follow from them. Each voter measures its own with
// probes, and shares them in gossip. The home and the anchor are chosen by them (docs/internals/protocol, rules N1 and
// N9). All of this only affects speed.

const (
	// siteRoundTripMax is the round trip below which two voters are in one site, and may fail together.
	siteRoundTripMax = 5 * time.Millisecond

	// Round trips are noisy, so a time must differ from another by a margin. Up to noiseMarginPercent, the two are about
	// equal. From clearMarginPercent on, a change is worth the end of an epoch. The gap keeps a choice from going back and
	// forth. Within a site, the noise exceeds any share of a round trip, so both margins have noiseMarginMin on top.
	noiseMarginPercent = 3
	clearMarginPercent = 7
	noiseMarginMin     = 1500 * time.Microsecond

	// unknownTime is longer than any real time, even with a margin, and a sum of such times does not overflow.
	unknownTime time.Duration = math.MaxInt64 >> 10
)

// exceedsByMargin reports whether a time is longer than another by more than a margin.
func exceedsByMargin(t, other time.Duration, percent time.Duration) bool {
	return t > other+other*percent/100+noiseMarginMin
}

// firstOfTheFastest returns the first of the candidates whose time is about as short as the shortest. Replicas whose
// measurements differ a little thus choose the same. There must be a candidate.
func firstOfTheFastest(candidates columnSet, timeOf func(column int) time.Duration) (first int) {
	var times [VotersMax]time.Duration
	shortest := unknownTime
	for column := range candidates.columns() {
		times[column] = min(timeOf(column), unknownTime)
		shortest = min(shortest, times[column])
	}
	for first = range candidates.columns() {
		if !exceedsByMargin(times[first], shortest, noiseMarginPercent) {
			break
		}
	}
	return first
}

// distances contains what is known about the round trips between all voters.
type distances struct {
	measuredRoundTrips [][]time.Duration // by the column that has measured it, and that of its peer; 0 if unknown
	// sites holds, by column, the voters that were ever measured in its site. Load cannot undo this.
	sites []columnSet
	// lossPercents has the lost packets, by the column that has sent them and that of its peer; see loss.go.
	lossPercents [][]uint8
}

func newDistances(n int) distances {
	var d distances
	for column := range n {
		d.measuredRoundTrips = append(d.measuredRoundTrips, make([]time.Duration, n))
		d.sites = append(d.sites, columnSetOf(column))
		d.lossPercents = append(d.lossPercents, make([]uint8, n))
	}
	return d
}

// note records the round trip that a voter has measured, or 0.
func (d *distances) note(by, to int, roundTrip time.Duration) {
	d.measuredRoundTrips[by][to] = roundTrip
	if roundTrip > 0 && roundTrip < siteRoundTripMax {
		d.sites[by] = d.sites[by].with(to)
		d.sites[to] = d.sites[to].with(by)
	}
}

// longestFrom returns the longest round trip that a voter has measured.
func (d *distances) longestFrom(column int) time.Duration {
	return slices.Max(d.measuredRoundTrips[column])
}

// roundTrip returns the shorter of the round trips that two voters have measured to each other, or unknownTime. So all
// replicas, including these two, use the same value.
func (d *distances) roundTrip(from, to int) time.Duration {
	if from == to {
		return 0
	}
	there, back := d.measuredRoundTrips[from][to], d.measuredRoundTrips[to][from]
	return min(cmp.Or(there, unknownTime), cmp.Or(back, unknownTime), unknownTime)
}

// isComplete reports whether each round trip between some voters is known.
func (d *distances) isComplete(voters columnSet) bool {
	for from := range voters.columns() {
		for to := range voters.columns() {
			if d.roundTrip(from, to) == unknownTime {
				return false
			}
		}
	}
	return true
}

// timeToFastQuorum returns how long a leader waits for its nearest fast quorum among the running voters. It returns
// unknownTime if there is none.
func (d *distances) timeToFastQuorum(m *Membership, leader int, running columnSet) time.Duration {
	return d.timeToEnoughReplies(leader, running, func(replied columnSet) bool { return m.hasFastQuorum(leader, replied) })
}

// timeToEnoughReplies returns how long a leader waits until enough of the running voters have replied, or else
// unknownTime.
func (d *distances) timeToEnoughReplies(
	leader int, running columnSet, isEnough func(replied columnSet) bool,
) time.Duration {
	nearestFirst := slices.AppendSeq(make([]int, 0, VotersMax), running.columns())
	slices.SortFunc(nearestFirst, func(a, b int) int {
		return cmp.Compare(d.roundTrip(leader, a), d.roundTrip(leader, b))
	})
	var replied columnSet
	for _, column := range nearestFirst {
		replied = replied.with(column)
		if isEnough(replied) {
			return d.roundTrip(leader, column)
		}
	}
	return unknownTime
}

// timeViaHome returns the mean response time of the running voters for a contended key: the round trip to the home, and
// one from there to as many voters as a fast quorum needs, or else to all.
func (d *distances) timeViaHome(m *Membership, home int, running columnSet) time.Duration {
	var sum time.Duration
	for sender := range running.columns() {
		sum += d.roundTrip(sender, home)
	}
	needed := min(m.FastQuorum(), running.count())
	toQuorum := d.timeToEnoughReplies(home, running, func(replied columnSet) bool { return replied.count() >= needed })
	return sum/time.Duration(running.count()) + toQuorum
}

// timeViaAnchor is timeViaHome for the anchor, which must run, as must its deputies. An ordinary voter need not wait
// for the Commit if the open votes reach it earlier (rule P7).
func (d *distances) timeViaAnchor(m *Membership, running columnSet) time.Duration {
	anchor, _ := m.Column(m.Anchor)
	opening, toQuorum := m.anchorAndDeputies(), d.timeToFastQuorum(m, anchor, running)
	var sum time.Duration
	for sender := range running.columns() {
		response := d.roundTrip(sender, anchor) + toQuorum
		if !opening.has(sender) {
			response = min(response, d.timeToOpenVotes(sender, anchor, opening))
		}
		sum += response
	}
	return sum / time.Duration(running.count())
}

// timeToOpenVotes returns the longest way from a sender to the anchor, on to one of the voters, and back to the sender.
func (d *distances) timeToOpenVotes(sender, anchor int, voters columnSet) (longest time.Duration) {
	for voter := range voters.columns() {
		longest = max(longest, (d.roundTrip(sender, anchor)+d.roundTrip(anchor, voter)+d.roundTrip(voter, sender))/2)
	}
	return longest
}
