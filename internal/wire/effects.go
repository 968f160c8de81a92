package wire

import (
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

// What the function of a call has done at its leader (rules Y4 to Y9 of docs/internals/protocol).

// Ending is how an attempt to run a function has ended.
type Ending uint8

// EndReturned and EndFailed are final if the recorded reads and writes (the steps) return the same when the replicas
// repeat them. The other endings have no steps.
const (
	EndReturned   Ending = iota + 1 // it has returned Result
	EndFailed                       // it has failed with Refusal and Text
	EndOverBudget                   // it needs a budget of at least NeededBytes (rule X12)
	EndRunning                      // it continues at its leader (rule Y8)
	EndPostponed                    // its leader has not run it yet
	EndDeclined                     // this leader cannot run it, so the replica that has forwarded it must (rule Y9)
)

// Effects is the content of epaxos.Request.Effects.
type Effects struct {
	Ending Ending
	// Place is not 0 if the call keeps its place in the order of its keys for a further attempt, in case this one does not
	// end it (rule Y7). It identifies the call among those of its leader.
	Place  uint64
	Steps  []Step
	Digest [16]byte // of all that the steps have returned

	Result        []byte
	Final         bool   // for EndReturned: no undo may take the call back
	Build         string // for EndReturned: the program that has run the function; empty below FormatOfBuilds
	Refusal, Text string
	NeededBytes   int
}

// StepKind is the kind of a Step.
type StepKind uint8

// These are the methods of kv.Store.
const (
	StepGet     StepKind = iota + 1 // returns the value, and whether the key exists
	StepVersion                     // returns the version
	StepPut
	StepDelete // returns whether the key existed
	StepScan   // returns keys and values
)

// Step is one access of a function to the key-value store.
type Step struct {
	Kind    StepKind
	Key     string // for StepScan: the lower bound
	Value   []byte // for StepPut
	TTL     int64  // for StepPut, as a time.Duration
	End     string // for StepScan; no upper bound if empty
	Limit   int    // for StepScan: the number of keys
	Reverse bool   // for StepScan: begin with the greatest key
}

// Footprint returns the keys that the steps use.
func (e *Effects) Footprint() epaxos.Footprint {
	f := make(epaxos.Footprint, len(e.Steps))
	for i := range e.Steps {
		s := &e.Steps[i]
		f[i] = epaxos.Access{Mode: epaxos.Read, Key: s.Key, Range: s.Kind == StepScan, End: s.End}
		if s.Kind == StepPut || s.Kind == StepDelete {
			f[i].Mode = epaxos.Write
		}
	}
	return f
}

// AppendEffects appends the effects of an attempt.
func AppendEffects(dst []byte, v *Effects) []byte { return write(dst, v, (*coder).effects) }

// DecodeEffects decodes the output of AppendEffects. The values and the result are parts of body.
func DecodeEffects(body []byte) (Effects, error) { return read("Effects", body, (*coder).effects) }

func (c *coder) effects(e *Effects) {
	defer c.end(c.begin("effects"))
	c.boundedNumber("ending", &e.Ending, EndReturned, EndDeclined)
	c.uint("place", &e.Place)
	if e.Ending == EndReturned || e.Ending == EndFailed {
		c.list("steps", &e.Steps, math.MaxInt, (*coder).functionStep)
	}
	if len(e.Steps) > 0 {
		c.id("digest", &e.Digest)
	}
	switch e.Ending {
	case EndReturned:
		c.bytesNoCopy("result", &e.Result, PeerFrameBytesMax)
		if c.hasOptional(1, e.Final || e.Build != "") {
			c.bool("final", &e.Final)
		}
		if c.hasOptional(1, e.Build != "") {
			c.text("build", &e.Build, NameBytesMax)
		}
	case EndFailed:
		c.blob("refusal", &e.Refusal, DetailBytesMax)
		c.blob("text", &e.Text, 4*DetailBytesMax) // DetailBytesMax characters
	case EndOverBudget:
		c.boundedNumber("needed bytes", &e.NeededBytes, 1, math.MaxInt32)
	default:
	}
}

func (c *coder) functionStep(s *Step) {
	defer c.end(c.begin("step"))
	c.boundedNumber("kind", &s.Kind, StepGet, StepScan)
	c.blob("key", &s.Key, PeerFrameBytesMax)
	switch s.Kind {
	case StepPut:
		c.bytesNoCopy("value", &s.Value, ValueBytesMax)
		c.int("ttl", &s.TTL)
	case StepScan:
		c.blob("end", &s.End, PeerFrameBytesMax)
		c.boundedNumber("limit", &s.Limit, 1, math.MaxInt32)
		if c.hasOptional(1, s.Reverse) {
			c.bool("reverse", &s.Reverse)
		}
	default:
	}
}
