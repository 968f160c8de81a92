package server

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// What a merge lacks, as far as anybody can know: from the logs of the directories, and from the members that still
// respond (rules Z4 and Z6).

// MergeReport says what a merged state lacks, or may lack.
type MergeReport struct {
	LeftOut []LeftOutWrite // writes that the directories know, and that cannot be executed
	Missing []string       // the members whose directories were not given; writes that only they knew are lost
	Running []string       // the replicas of the cluster that still respond, without a quorum
	// HasLaterEpoch is set if the cluster has gone on to an epoch of which no directory has a state.
	HasLaterEpoch bool
	// NotAsked is the reason why Merge could not ask whether members still run, or "" if it has asked.
	NotAsked string
}

// NeedsConfirmation reports whether there is a sign of writes that the state lacks, or whether nobody has looked for
// members that still run. Missing alone is no such sign.
func (r *MergeReport) NeedsConfirmation() bool {
	return len(r.LeftOut) > 0 || len(r.Running) > 0 || r.HasLaterEpoch || r.NotAsked != ""
}

// LeftOutWrite is a write that is not in a merged state. Its client may have got an acknowledgement. It may also have
// taken effect through another copy of the request.
type LeftOutWrite struct {
	User string // empty for the program that embeds a replica
	// Request is the request ID, or "" if the write has none. For an idempotency key, it is "sha256:" and the first 32
	// hexadecimal digits of the key's hash.
	Request string
	// Status is "undecided" if the directories only have votes for it, "committed" if it waits for a command that is
	// undecided or unknown, and "aborted" if its epoch has ended first.
	Status string
	Keys   epaxos.Footprint // the keys and ranges that it may write
	Change string           // what it does if it writes no keys, such as "change the user bob"
}

func newMergeReport(merged *replica.Merged, hasDirectory func(epaxos.ReplicaID) bool) MergeReport {
	r := MergeReport{HasLaterEpoch: merged.HasLaterEpoch}
	for _, w := range merged.LeftOut {
		r.LeftOut = append(r.LeftOut, LeftOutWrite{
			User: w.Request.User, Request: formatRequestID(w.Request), Status: string(w.Status), Keys: w.Keys, Change: w.Change,
		})
	}
	for _, member := range merged.Members.All() {
		if !hasDirectory(member.Replica) {
			r.Missing = append(r.Missing, member.Name)
		}
	}
	slices.Sort(r.Missing)
	return r
}

func formatRequestID(r *epaxos.Request) string {
	switch {
	case r.Session.IsZero():
		return ""
	case state.IsKeyed(r):
		return "sha256:" + r.Session.String()
	default:
		return fmt.Sprintf("%v/%d", r.Session, r.Number)
	}
}

// askMembers adds the members that still respond. It returns ErrHasQuorum if one of them serves writes. It also asks
// those whose directories were given, because these may be copies.
func (r *MergeReport) askMembers(ctx context.Context, o *MergeOptions, merged *wire.SnapshotHeader) error {
	if o.TLS == nil {
		r.NotAsked = "there is no certificate to ask with"
		return nil
	}
	cluster, err := identity.ClusterOf(o.TLS)
	if err != nil {
		return err
	}
	if cluster != merged.Cluster {
		r.NotAsked = "the certificate belongs to another cluster"
		return nil
	}
	addrs := slices.Clone(o.Endpoints)
	for _, member := range merged.Members.All() {
		addrs = append(addrs, member.Addr)
	}
	o.Progress("asking whether members still run")
	askCtx, cancel := context.WithTimeout(ctx, mergeSurveyTimeout)
	defer cancel()
	survey := forming.NewRPCSender(o.TLS).SendToAll(askCtx, addrs, &forming.Request{Kind: forming.KindDescribe}).Survey
	for _, addr := range slices.Sorted(maps.Keys(survey)) {
		if err := r.addRunning(addr, survey[addr], &merged.Members); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

func (r *MergeReport) addRunning(addr string, d *forming.Description, merged *wire.Members) error {
	if isOfThisLineage := d.Replica != 0 && d.Lineage == merged.LineageID; !isOfThisLineage {
		return nil // it is empty, or belongs to a restore
	}
	if !slices.Contains(r.Running, d.Name) {
		r.Running = append(r.Running, d.Name)
	}
	if d.Members == nil {
		return nil
	}
	r.HasLaterEpoch = r.HasLaterEpoch || d.Members.Epoch > merged.Epoch
	if _, votes, _ := d.Members.Find(d.Replica); votes && d.Ready {
		return fmt.Errorf("%w: %s serves writes at %s", ErrHasQuorum, d.Name, addr)
	}
	return nil
}
