package measure

import (
	"slices"
	"time"
)

// Meter is used to measure a run. It only counts requests and messages that were sent in the measured time. All times
// are relative to the start of the warm-up. A Meter is not safe for concurrent use.
type Meter struct {
	point    *Point
	from, to time.Duration
	crashAt  time.Duration
	crashed  int // column, or -1

	regions    []regionMeter
	counted    int // responses whose commit was measured
	fast       int
	deps       int
	waiting    int // responses that had to wait for dependencies
	depsMax    int
	withDeps   int
	components int // of one replica
	members    int
	large      int // components with several commands
	largest    int
	messages   int
	frames     int
	bytes      int
	syncs      int
	syncBytes  int
	handled    []int // messages sent and received, by replica
	done       int   // responses in the measured time
	buckets    [][]bucket
}

// regionMeter contains the measurements of one region's clients.
type regionMeter struct {
	begun, lost, refused int
	commit, execution    []time.Duration
	last                 time.Duration // of the last response
	gap                  time.Duration // longest time between responses
}

// Call is a request in progress.
type Call struct {
	Column   int // of its region
	At       time.Duration
	Measured bool
}

// Commit describes how a request was committed.
type Commit struct {
	Fast bool // by a fast quorum
	Deps int  // interfering instances that were not executed at that time; -1 for other protocols
}

// bucket is one interval of a time line.
type bucket struct {
	count int
	times []time.Duration
}

// BucketWidth is the length of an interval.
const BucketWidth = 250 * time.Millisecond

// NewMeter returns a meter for one run.
func NewMeter(p *Point) *Meter {
	m := &Meter{
		point: p, from: p.Warmup, to: p.Warmup + p.Duration, crashAt: p.Warmup + p.Duration/3, crashed: -1,
		regions: make([]regionMeter, p.Replicas), handled: make([]int, p.Replicas),
	}
	if p.Fault.Crash != 0 || p.Moving {
		m.buckets = make([][]bucket, p.Replicas)
		for i := range m.buckets {
			m.buckets[i] = make([]bucket, (p.Duration+BucketWidth-1)/BucketWidth)
		}
	}
	return m
}

func (m *Meter) during(now time.Duration) bool { return now >= m.from && now < m.to }

// Begin should be called when a request is sent.
func (m *Meter) Begin(now time.Duration, column int) Call {
	c := Call{Column: column, At: now, Measured: m.during(now)}
	if c.Measured {
		m.regions[column].begun++
	}
	return c
}

// Abandon removes a request because its client has been stopped.
func (m *Meter) Abandon(c *Call) {
	if c.Measured {
		m.regions[c.Column].begun--
	}
}

// RecordRefusal counts a rejected request.
func (m *Meter) RecordRefusal(c *Call) {
	if c.Measured {
		m.regions[c.Column].refused++
	}
}

// RecordCommit records that the outcome of a request is now known to the client's replica.
func (m *Meter) RecordCommit(now time.Duration, c *Call, how Commit) {
	if !c.Measured {
		return
	}
	r := &m.regions[c.Column]
	r.commit = append(r.commit, now-c.At)
	m.counted++
	if how.Fast {
		m.fast++
	}
	if how.Deps >= 0 {
		m.withDeps++
		m.deps += how.Deps
		m.depsMax = max(m.depsMax, how.Deps)
		if how.Deps > 0 {
			m.waiting++
		}
	}
}

// RecordResponse records the response to a request.
func (m *Meter) RecordResponse(now time.Duration, c *Call) {
	r := &m.regions[c.Column]
	if c.Measured {
		r.execution = append(r.execution, now-c.At)
	}
	if !m.during(now) {
		return
	}
	m.done++
	r.gap = max(r.gap, now-max(r.last, m.from))
	r.last = now
	if m.buckets != nil {
		b := &m.buckets[c.Column][(now-m.from)/BucketWidth]
		b.count++
		b.times = append(b.times, now-c.At)
	}
}

// CountComponent records how many instances were executed together. We only have to look at one replica, because all of
// them have the same components.
func (m *Meter) CountComponent(column, size int) {
	if column != 0 {
		return
	}
	m.components++
	m.members += size
	m.largest = max(m.largest, size)
	if size > 1 {
		m.large++
	}
}

// CountMessage counts a protocol message.
func (m *Meter) CountMessage(now time.Duration, from, to int) {
	if m.during(now) {
		m.messages++
		m.handled[from]++
		m.handled[to]++
	}
}

func (m *Meter) CountFrame(now time.Duration, bytes int) {
	if m.during(now) {
		m.frames++
		m.bytes += bytes
	}
}

func (m *Meter) CountSync(now time.Duration, _ int, bytes int) {
	if m.during(now) {
		m.syncs++
		m.syncBytes += bytes
	}
}

// CrashAt returns the time at which the site in Fault should be stopped.
func (m *Meter) CrashAt() time.Duration { return m.crashAt }

// RecordCrash records that a site has stopped.
func (m *Meter) RecordCrash(column int) { m.crashed = column }

// Finish completes the measurement. The time since the last response of each region also counts as a gap.
func (m *Meter) Finish() {
	for i := range m.regions {
		r := &m.regions[i]
		if r.begun > 0 && i != m.crashed {
			r.gap = max(r.gap, m.to-max(r.last, m.from))
		}
		r.lost = r.begun - len(r.execution) - r.refused
		slices.Sort(r.commit)
		slices.Sort(r.execution)
	}
}
