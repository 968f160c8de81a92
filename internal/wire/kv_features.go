package wire

import (
	"fmt"
	"slices"
)

// Which format level each kind of operation, option and condition needs, and each thing that a command can do.
//
// A replica of an older program cannot decode these, so it would stop, or execute the request differently. Therefore,
// they are refused while the level of the cluster is lower (decision "Format levels"). The replica that accepts an
// operation looks it up here. What a command does is only known when its function runs, so commands.Tx looks that up.

// Feature is something that a request can use from a format level on.
type Feature struct {
	Name  string // the subject of a refusal, such as "a swap"
	Level uint32

	// These functions report whether an operation, a step or the effects of a command use the feature. Each is nil if that
	// kind cannot use it. They take copies, because a pointer would move each request to the heap.
	inOp      func(op Op) bool     // with its conditions; the operations of a transaction are passed one by one
	inStep    func(step Step) bool // a read or a write of a command
	inEffects func(e Effects) bool // what a command sets besides its steps
}

// features has a row for all that is newer than FormatMin.
var features = []Feature{
	{Name: "the build of a call", Level: FormatOfBuilds, inEffects: func(e Effects) bool { return e.Build != "" }},
	TakeOfJobs,
}

// TakeOfJobs is the feature that workers need, also in order to wait for jobs.
var TakeOfJobs = Feature{
	Name: "a worker of this version", Level: FormatOfChoices, inOp: func(op Op) bool { return op.Kind == OpTakeDue },
}

// CheckLevel returns an error for users unless a cluster with this format level has the feature.
func (f Feature) CheckLevel(level uint32) error {
	if f.Level <= level {
		return nil
	}
	return fmt.Errorf(
		`%s needs format level %d, but the cluster has level %d: upgrade all replicas, and run "epaxos member raise-format"`,
		f.Name, f.Level, level)
}

// NewestFeature returns the feature with the highest level that an operation uses. Its level is 0 if there is none.
// Both branches of a transaction count.
func (op *Op) NewestFeature() Feature {
	return newestFeature(func(f *Feature) bool {
		if f.inOp == nil {
			return false
		}
		return f.inOp(*op) || slices.ContainsFunc(op.Then, f.inOp) || slices.ContainsFunc(op.Else, f.inOp)
	})
}

// NewestFeature returns the feature with the highest level that a step uses. Its level is 0 if there is none.
func (s *Step) NewestFeature() Feature {
	return newestFeature(func(f *Feature) bool { return f.inStep != nil && f.inStep(*s) })
}

// NewestFeature returns the feature with the highest level that the effects use. It leaves out the steps, which are
// checked before they are taken.
func (e *Effects) NewestFeature() Feature {
	return newestFeature(func(f *Feature) bool { return f.inEffects != nil && f.inEffects(*e) })
}

func newestFeature(isUsed func(*Feature) bool) Feature {
	var newest Feature
	for i := range features {
		if feature := &features[i]; feature.Level > newest.Level && isUsed(feature) {
			newest = *feature
		}
	}
	return newest
}
