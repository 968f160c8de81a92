package measure

import (
	"cmp"
	"slices"
	"time"
)

// Meter measures a run. It only counts requests and messages that were sent in the measured time. All times are
// relative to the start of the warm-up. A Meter is not safe for concurrent use.
type Meter struct {
	point                  *Point
	windowStart, windowEnd time.Duration
	crashAt                time.Duration
	crashedColumn          int // column of the crashed site, or -1

	regions           []regionMeter
	requests          []Request      // those that are measured
	pathCounts        [pathCount]int // writes by their path
	depsSum           int
	waitingCommits    int // writes that had to wait for dependencies
	depsMax           int
	componentCount    int // components that the first replica has executed
	componentSizeSum  int
	componentSizeMax  int
	messageCount      int
	frameBytes        int
	syncCount         int
	syncBytes         int
	messagesByReplica []int // messages sent and received, by replica
	responseCount     int   // responses in the measured time
	buckets           [][]bucket
}

// regionMeter contains the measurements of one region's clients.
type regionMeter struct {
	responseCount  int // responses in the measured time
	lastResponseAt time.Duration
	longestGap     time.Duration // longest time between responses
}

// Call is a request in progress.
type Call struct {
	Column   int // column of the client's region
	SentAt   time.Duration
	Measured bool
	IsRead   bool

	index       int           // in Meter.requests, if it is measured
	committedAt time.Duration // when the client's replica has committed the last command; 0 if it has led none
	commit      Commit
}

// Commit describes how a request was committed.
type Commit struct {
	UnexecutedDepCount int // interfering instances of EPaxos* that were not executed at that time
}

// NoteCommit records that the outcome of the request is now known to the client's replica.
func (c *Call) NoteCommit(now time.Duration, commit Commit) { c.committedAt, c.commit = now, commit }

// Path is the way in which a write was committed.
type Path int

const (
	FastPath  Path = iota // the client's replica has led it, with one round trip
	SlowPath              // the client's replica has led it, with more round trips
	Forwarded             // the home of its key has led it, on either path
	pathCount
)

// PathOf returns the path of a write from what its client learns.
func (p Protocol) PathOf(fast, ledElsewhere bool) Path {
	switch {
	case ledElsewhere && p.Family == "epaxos":
		return Forwarded
	case fast:
		return FastPath
	}
	return SlowPath
}

// bucket is one interval of a time line.
type bucket struct {
	count     int
	latencies []time.Duration
}

// BucketWidth is the length of an interval.
const BucketWidth = 250 * time.Millisecond

// NewMeter returns a meter for one run.
func NewMeter(p *Point) *Meter {
	m := &Meter{
		point: p, windowStart: p.Warmup, windowEnd: p.Warmup + p.Duration,
		crashAt: p.Warmup + p.Duration/3, crashedColumn: -1,
		regions: make([]regionMeter, len(p.Profile.Sites)), messagesByReplica: make([]int, p.ReplicaCount),
	}
	if p.Fault.CrashedReplica != 0 || p.MovingDemand {
		m.buckets = make([][]bucket, p.ReplicaCount)
		for i := range m.buckets {
			m.buckets[i] = make([]bucket, (p.Duration+BucketWidth-1)/BucketWidth)
		}
	}
	return m
}

func (m *Meter) inWindow(now time.Duration) bool { return now >= m.windowStart && now < m.windowEnd }

// Begin records that a request is sent.
func (m *Meter) Begin(now time.Duration, column int, isRead bool) Call {
	c := Call{Column: column, SentAt: now, Measured: m.inWindow(now), IsRead: isRead}
	if c.Measured {
		c.index = len(m.requests)
		m.requests = append(m.requests, Request{
			Site: m.point.Profile.Sites[column], IsRead: isRead, SentAt: now - m.windowStart,
		})
	}
	return c
}

// Abandon removes a request because its client has been stopped.
func (m *Meter) Abandon(c *Call) {
	if c.Measured {
		m.requests[c.index].Outcome = abandoned
	}
}

// RecordRefusal counts a rejected request.
func (m *Meter) RecordRefusal(c *Call) {
	if c.Measured {
		m.requests[c.index].Outcome = Refused
	}
}

// RecordResponse records the last response to a request. The path only counts for writes.
func (m *Meter) RecordResponse(now time.Duration, c *Call, path Path) {
	r := &m.regions[c.Column]
	if c.Measured {
		request := &m.requests[c.index]
		request.Outcome = Answered
		request.Latency = now - c.SentAt
		request.commitLatency = cmp.Or(c.committedAt, now) - c.SentAt
		if !c.IsRead {
			m.recordWrite(c, path)
		}
	}
	if !m.inWindow(now) {
		return
	}
	m.responseCount++
	r.responseCount++
	r.longestGap = max(r.longestGap, now-max(r.lastResponseAt, m.windowStart))
	r.lastResponseAt = now
	if m.buckets != nil {
		b := &m.buckets[c.Column][(now-m.windowStart)/BucketWidth]
		b.count++
		b.latencies = append(b.latencies, now-c.SentAt)
	}
}

func (m *Meter) recordWrite(c *Call, path Path) {
	m.pathCounts[path]++
	m.depsSum += c.commit.UnexecutedDepCount
	m.depsMax = max(m.depsMax, c.commit.UnexecutedDepCount)
	if c.commit.UnexecutedDepCount > 0 {
		m.waitingCommits++
	}
}

// CountComponent records how many instances were executed together. Only the first replica counts, because all of them
// have the same components.
func (m *Meter) CountComponent(column, size int) {
	if column != 0 {
		return
	}
	m.componentCount++
	m.componentSizeSum += size
	m.componentSizeMax = max(m.componentSizeMax, size)
}

// CountMessage counts a protocol message.
func (m *Meter) CountMessage(now time.Duration, from, to int) {
	if m.inWindow(now) {
		m.messageCount++
		m.messagesByReplica[from]++
		m.messagesByReplica[to]++
	}
}

// CountFrame counts the bytes of a frame between replicas.
func (m *Meter) CountFrame(now time.Duration, bytes int) {
	if m.inWindow(now) {
		m.frameBytes += bytes
	}
}

// CountSync counts a sync and the bytes that it saves.
func (m *Meter) CountSync(now time.Duration, bytes int) {
	if m.inWindow(now) {
		m.syncCount++
		m.syncBytes += bytes
	}
}

// CrashAt returns the time at which the site in Fault stops.
func (m *Meter) CrashAt() time.Duration { return m.crashAt }

// RecordCrash records that a site has stopped.
func (m *Meter) RecordCrash(column int) { m.crashedColumn = column }

// Finish completes the measurement. The time since the last response of each region also counts as a gap.
func (m *Meter) Finish() {
	m.requests = slices.DeleteFunc(m.requests, func(r Request) bool { return r.Outcome == abandoned })
	for i := range m.regions {
		r := &m.regions[i]
		if slices.Contains(m.point.Regions(), i) && i != m.crashedColumn {
			r.longestGap = max(r.longestGap, m.windowEnd-max(r.lastResponseAt, m.windowStart))
		}
	}
}
