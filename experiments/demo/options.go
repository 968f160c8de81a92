package demo

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/rtt"
	"github.com/epaxos/epaxos/experiments/wan"
)

const (
	ReplicasDefault     = 5
	DurationDefault     = 15 * time.Second
	ClientsDefault      = 10
	WritePercentDefault = 50
	RTTDefault          = "wan5"

	// RTTNone disables the network emulator.
	RTTNone = "none"

	clientsMax  = 1000
	durationMax = 24 * time.Hour
)

// Options configures a run.
type Options struct {
	ReplicaCount     int           // 3, 5 or 7
	Duration         time.Duration // length of the measured window; with KeepRunning, 0 skips the measurement
	ClientsPerRegion int           // clients per region; may be 0 without a measurement
	ConflictPercent  float64       // percentage of operations that use one key shared by all regions
	WritePercent     float64       // percentage of puts; the other operations are gets
	RTTProfile       string        // wan3, wan5, wan7, a file for rtt.Load, or RTTNone
	Sites            []string      // the sites of RTTProfile that are used; by default, the first ones
	Kill             *Kill         // the replica to crash, or nil
	// Verify selects a check that the history is linearizable and that all replicas have the same state.
	Verify      bool
	KeepRunning bool      // whether cluster and load continue until the context ends, with the controls of the page
	JSONPath    string    // file for the report, if not empty
	TracePath   string    // file for all messages and records of the replicas, if not empty
	Seed        uint64    // seed for the operations and the emulated network
	Version     string    // version of the program; part of the report
	Out         io.Writer // receives progress and tables
}

// Kill specifies which replica crashes, and when.
type Kill struct {
	Replica epaxos.ReplicaID
	At      time.Duration // relative to the start of the measured window
}

// String returns the form that ParseKill parses.
func (k Kill) String() string { return fmt.Sprintf("%d@%v", k.Replica, k.At) }

// ParseKill parses REPLICA@TIME, such as 2@5s.
func ParseKill(text string) (Kill, error) {
	const form = "need REPLICA@TIME, such as 2@5s"
	id, at, found := strings.Cut(text, "@")
	if !found {
		return Kill{}, fmt.Errorf("kill %q: %s", text, form)
	}
	replica, err := strconv.ParseUint(id, 10, 32)
	if err != nil || replica == 0 {
		return Kill{}, fmt.Errorf("kill %q: replica %q is not a number from 1: %s", text, id, form)
	}
	after, err := time.ParseDuration(at)
	if err != nil || after < 0 {
		return Kill{}, fmt.Errorf("kill %q: %q is not a time from the start of the measured window: %s", text, at, form)
	}
	return Kill{Replica: epaxos.ReplicaID(replica), At: after}, nil
}

// Validate checks the ranges of the options, and that the profile of round trips can be loaded.
func (o *Options) Validate() error {
	measures := !o.KeepRunning || o.Duration != 0 || o.Verify || o.JSONPath != ""
	switch {
	case !slices.Contains([]int{3, 5, 7}, o.ReplicaCount):
		return fmt.Errorf("%d replicas: use 3, 5 or 7", o.ReplicaCount)
	case measures && (o.Duration < 100*time.Millisecond || o.Duration > durationMax):
		return fmt.Errorf("duration %v: must be between 100ms and %v", o.Duration, durationMax)
	case o.ClientsPerRegion < 0 || o.ClientsPerRegion == 0 && measures || o.ClientsPerRegion > clientsMax:
		return fmt.Errorf("%d clients per region: must be between 1 and %d", o.ClientsPerRegion, clientsMax)
	case !isPercentage(o.ConflictPercent):
		return fmt.Errorf("conflict %v: need a percentage, 0 to 100", o.ConflictPercent)
	case !isPercentage(o.WritePercent):
		return fmt.Errorf("writes %v: need a percentage, 0 to 100", o.WritePercent)
	case o.Kill != nil && int(o.Kill.Replica) > o.ReplicaCount:
		return fmt.Errorf("kill %v: there are replicas 1 to %d", o.Kill, o.ReplicaCount)
	case o.Kill != nil && o.Kill.At >= o.Duration:
		return fmt.Errorf("kill %v: the run is over after %v", o.Kill, o.Duration)
	}
	_, _, err := o.profile()
	return err
}

func isPercentage(p float64) bool { return p >= 0 && p <= 100 }

// profile returns the round trips between the regions, or nil if nothing is emulated, and the notes of rtt.Load.
func (o *Options) profile() (_ *wan.Profile, notes []string, err error) {
	var p wan.Profile
	used := rtt.Selection{Names: o.Sites, Count: o.ReplicaCount}
	switch {
	case o.RTTProfile == RTTNone && len(o.Sites) > 0:
		return nil, nil, errors.New("--sites requires a table in --rtt")
	case o.RTTProfile == RTTNone:
		return nil, nil, nil
	case slices.Contains(wan.Names(), o.RTTProfile):
		// All named tables begin with the same sites.
		if p, err = wan.Named("wan7"); err == nil {
			p, err = used.Apply(p)
		}
	default:
		p, notes, err = rtt.Load(o.RTTProfile, used)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil, fmt.Errorf("round trips %q: there is no such file: use %s, %s, or a file with a table",
				o.RTTProfile, strings.Join(wan.Names(), ", "), RTTNone)
		}
	}
	if err != nil {
		return nil, nil, err
	}
	if p, err = p.FirstSites(o.ReplicaCount); err != nil {
		return nil, nil, err
	}
	p.Name = o.RTTProfile
	return &p, notes, nil
}
