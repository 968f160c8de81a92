package clients

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// membershipToWire converts members to their encoding.
func membershipToWire(m *Members) (wire.Members, error) {
	r := wire.Members{
		Epoch: epaxos.Epoch(m.Epoch), F: m.F, E: m.E, Format: m.Format, NextReplica: m.NextReplica, LineageID: m.LineageID,
		PreferredAnchor: m.PreferredAnchor,
	}
	for _, l := range m.Clone().LocalReads { // sorted
		r.LocalReads = append(r.LocalReads, wire.LocalPrefix(l))
	}
	for _, one := range m.Revocations {
		r.Revocations = append(r.Revocations, wire.Revocation{Name: one.Name, NotBefore: uint64(one.NotBefore.Unix())})
	}
	var err error
	if r.Voters, err = memberListToWire(m.Voters); err == nil {
		r.Learners, err = memberListToWire(m.Learners)
	}
	return r, err
}

func memberListToWire(all []Member) ([]wire.Member, error) {
	var members []wire.Member
	for _, one := range all {
		m := wire.Member{Replica: one.Replica, Addr: one.Addr, Name: one.Name}
		incarnation, err := strconv.ParseUint(one.Incarnation, 16, 64)
		if err != nil {
			return nil, fmt.Errorf("incarnation of replica %d: %w", m.Replica, err)
		}
		m.Incarnation = incarnation
		members = append(members, m)
	}
	slices.SortFunc(members, func(a, b wire.Member) int { return cmp.Compare(a.Replica, b.Replica) })
	return members, nil
}

// ErrSuperseded means that this membership change had no effect, because the members had already been changed.
var ErrSuperseded = errors.New("the members were not changed")

// Members returns the current members of the cluster. This includes all changes that were made by this client.
func (a Admin) Members(ctx context.Context) (Members, error) {
	known, err := a.Status(ctx, 0)
	if err != nil {
		return Members{}, err
	}
	for {
		m := &known.Members
		newest := known
		for _, s := range a.fetchStatuses(ctx, m.Voters, len(m.Voters)-m.F) {
			if s.Members.Epoch > newest.Members.Epoch {
				newest = s
			}
		}
		known = newest
		switch {
		case !m.SameAs(&newest.Members): // the members have changed, so ask the new voters
		case newest.Members.Epoch >= a.client.lastBegunEpoch.Load():
			return newest.Members, nil
		case ctx.Err() != nil:
			return newest.Members, ctx.Err()
		default: // the replicas that responded are behind our own change
			sleepBeforeRetry(ctx)
		}
	}
}

// statusTimeout is how long to wait for the status of a replica that may be down.
const statusTimeout = 3 * time.Second

// fetchStatuses requests the status of all members in parallel. It returns when it has enough statuses, or when all
// requests have ended. Joining replicas are left out.
func (a Admin) fetchStatuses(ctx context.Context, members []Member, enough int) (all []*Status) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	responses := make(chan *Status, len(members))
	for _, m := range members {
		go func() {
			status, _ := a.Status(ctx, m.Replica) // nil if it does not respond
			responses <- status
		}()
	}
	for range members {
		if s := <-responses; s != nil && s.Role != RoleJoining {
			all = append(all, s)
		}
		if len(all) >= enough {
			break
		}
	}
	return all
}

// ChangeOption is an option of a membership change.
type ChangeOption func(*changeOptions)

type changeOptions struct{ force bool }

// Force allows a change even if there would be too few running voters to commit any commands, or only one voter would
// remain.
func Force() ChangeOption { return func(o *changeOptions) { o.force = true } }

// ChangeMembers begins the next epoch with different members, and returns them. current must be a result of Members,
// and next a changed copy of it. If the cluster's members are no longer the same as current, nothing happens and
// ErrSuperseded is returned. A new epoch with the same members does not count as a change. For most programs,
// AddMember, ReplaceMember, PromoteMember, UpdateMember and RemoveMember are sufficient.
//
// A voter that is removed or becomes a learner is no longer a local reader.
func (a Admin) ChangeMembers(ctx context.Context, current, next Members, options ...ChangeOption) (Members, error) {
	next = next.Clone()
	next.Epoch = current.Epoch + 1
	from, invalid := membershipToWire(&current)
	to, err := membershipToWire(&next)
	to.PruneLocalReads()
	if err = cmp.Or(invalid, err, checkLocalReads(&current, &next), to.Validate()); err != nil {
		return Members{}, changeRefusedError(err.Error())
	}
	next.LocalReads = nil
	for _, l := range to.LocalReads {
		next.LocalReads = append(next.LocalReads, LocalPrefix(l))
	}
	var o changeOptions
	for _, option := range options {
		option(&o)
	}
	if !o.force {
		if err := a.checkQuorumAfterChange(ctx, &current, &next); err != nil {
			return Members{}, err
		}
	}
	for {
		r, err := a.proposeChange(ctx, &to)
		switch {
		case err != nil:
			return Members{}, err
		case r.RefusalReason == "", r.lostResponseErr != nil && sameMembers(r.Members, to):
			next.Epoch = uint64(to.Epoch)
			a.client.lastBegunEpoch.Store(next.Epoch)
			return next, nil
		case r.lostResponseErr != nil && mayHaveBeenApplied(&from, &to, &r.Members):
			return Members{}, r.lostResponseErr // another change may have followed ours, or undone it
		case r.Members.Epoch >= to.Epoch && sameMembers(r.Members, from):
			to.Epoch = r.Members.Epoch + 1 // no earlier copy can take effect, because its epoch has ended (rule M1)
		default:
			return Members{}, changeRefusedError(r.RefusalReason, ErrSuperseded)
		}
	}
}

// changeResult is the response to the last attempt of a membership change, and whether an earlier response was lost.
type changeResult struct {
	wire.ControlResult
	lostResponseErr error // set if the response to an earlier copy was lost; that copy may have taken effect
}

// proposeChange sends a change for one epoch. If a replica fails, a copy goes to another one.
func (a Admin) proposeChange(ctx context.Context, next *wire.Members) (r changeResult, err error) {
	wait := 30 * time.Second
	if deadline, limited := ctx.Deadline(); limited { // reserve some time to find out the outcome if the response is lost
		wait = min(wait, 2*time.Until(deadline)/3)
	}
	requestCtx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	payload := wire.AppendControl(nil, &wire.Control{Kind: wire.ControlReconfigure, Members: next})
	f := &Future{
		client: a.client, ctx: requestCtx, request: Request{Payload: payload}, kind: wire.RequestControl,
		isMembershipChange: true,
	}
	f.start()
	reply, err := f.Wait()
	switch {
	case OutcomeOf(err) == Unknown:
		return a.awaitChangeOutcome(ctx, next.Epoch, err)
	case err != nil:
		return r, err
	case f.earlierCopyMayApply.Load():
		r.lostResponseErr = &Error{
			Code:    CodeUnavailable,
			Outcome: Unknown,
			Detail:  "a response was lost, and the members have changed",
		}
	}
	if r.ControlResult, err = wire.DecodeControlResult(reply.Result); err != nil {
		return r, protocolError(reply.Replica, err)
	}
	return r, nil
}

// sameMembers reports whether two memberships differ at most in their epochs.
func sameMembers(a, b wire.Members) bool {
	a.Epoch = b.Epoch
	return bytes.Equal(wire.AppendMembers(nil, &a), wire.AppendMembers(nil, &b))
}

// mayHaveBeenApplied reports whether our change (from → to) may have taken effect, although the cluster now has other
// members than to. That is possible if a later change has followed ours, or has reversed it.
func mayHaveBeenApplied(from, to, now *wire.Members) bool {
	return now.Epoch > to.Epoch && (!sameMembers(*now, *from) || isReversible(from, to))
}

// isReversible reports whether later changes can lead back from next to current. They cannot if a member was added or
// removed, or the format level was raised (rule M1).
func isReversible(current, next *wire.Members) bool {
	hasSameReplicas := next.NextReplica == current.NextReplica && len(next.All()) == len(current.All())
	return hasSameReplicas && next.Format == current.Format
}

// changeRefusedError returns the error of a change that has no effect.
func changeRefusedError(reason string, causes ...error) error {
	return &Error{Code: CodeInvalid, Outcome: NotApplied, Detail: reason, causes: causes}
}

// checkQuorumAfterChange returns an error if the running replicas could not form a quorum after the change, or if only
// one of several voters would remain.
func (a Admin) checkQuorumAfterChange(ctx context.Context, current, next *Members) error {
	need := len(next.Voters) - next.F
	if running := a.countRunning(ctx, current, next.Voters, need); running < need {
		return changeRefusedError(fmt.Sprintf("only %d of the %d voters would be running, but %d are required: "+
			"start the other voters first", running, len(next.Voters), need))
	}
	if len(next.Voters) == 1 && len(current.Voters) > 1 {
		return changeRefusedError(fmt.Sprintf("replica %d would be the only voter: if its disk fails, all data is lost",
			next.Voters[0].Replica))
	}
	return nil
}

// countRunning counts the members that respond, until there are enough. It also counts a current voter that this client
// cannot reach, if a replica that responds is connected to it.
func (a Admin) countRunning(ctx context.Context, current *Members, members []Member, enough int) (count int) {
	responded := a.fetchStatuses(ctx, members, enough)
	if len(responded) >= enough {
		return len(responded)
	}
	askAgain := []Member{{}} // the nearest one; a voter may just have crashed when the first statuses were made
	for _, s := range responded {
		askAgain = append(askAgain, Member{Replica: s.Replica})
	}
	witnesses := a.fetchStatuses(ctx, askAgain, len(askAgain))
	for _, m := range members {
		_, isVoter, _ := current.Find(m.Replica)
		if slices.ContainsFunc(witnesses, func(s *Status) bool {
			return s.Replica == m.Replica || isVoter && s.IsConnectedTo(m.Replica)
		}) {
			count++
		}
	}
	return count
}

// awaitChangeOutcome polls the members after all responses to a change were lost, until the epoch of the change has
// begun. It then returns what a repetition of the change would get: a refusal with the current members. If ctx ends
// first, it returns the argument lost as its error.
func (a Admin) awaitChangeOutcome(ctx context.Context, epoch epaxos.Epoch, lost error) (changeResult, error) {
	for ; ctx.Err() == nil; sleepBeforeRetry(ctx) {
		members, err := a.Members(ctx)
		if err != nil || members.Epoch < uint64(epoch) {
			continue
		}
		if now, err := membershipToWire(&members); err == nil {
			refusal := wire.ControlResult{RefusalReason: "the members have already been changed", Members: now}
			return changeResult{refusal, lost}, nil
		}
	}
	return changeResult{}, lost
}

// sleepBeforeRetry waits for 200 ms, or until ctx ends.
func sleepBeforeRetry(ctx context.Context) { sleep(ctx, 200*time.Millisecond) }

// PromoteMember waits until a learner has caught up, makes it a voter, and waits until it can vote. If only the last
// step fails, the new members are returned together with the error.
func (a Admin) PromoteMember(ctx context.Context, id ReplicaID, options ...ChangeOption) (Members, error) {
	if err := a.AwaitMember(ctx, id, RoleLearner, nil); err != nil {
		return Members{}, err
	}
	current, member, isVoter, err := a.findMember(ctx, id)
	switch {
	case err != nil:
		return Members{}, err
	case isVoter:
		return current, nil
	case len(current.Named(member.Name)) > 1:
		return Members{}, changeRefusedError(member.Name + " replaces the voter of its name, which needs no promotion")
	}
	next := current.Clone()
	next.Remove(id)
	next.Voters = append(next.Voters, member)
	next.SetFaultTolerance(-1, -1)
	next, err = a.ChangeMembers(ctx, current, next, options...)
	if err != nil {
		return next, err
	}
	return next, a.AwaitMember(ctx, id, RoleVoter, nil)
}

// UpdateMember changes the address of a member.
func (a Admin) UpdateMember(ctx context.Context, id ReplicaID, addr string, options ...ChangeOption) (Members, error) {
	current, _, _, err := a.findMember(ctx, id)
	if err != nil {
		return Members{}, err
	}
	next := current.Clone()
	next.Update(id, addr)
	return a.ChangeMembers(ctx, current, next, options...)
}

// RemoveMember removes a replica. If it is running, it stops by itself. Its directory must never be used again. Unless
// another member has the same name, this revokes the certificates that were issued for the name so far.
func (a Admin) RemoveMember(ctx context.Context, id ReplicaID, options ...ChangeOption) (Members, error) {
	current, member, isVoter, err := a.findMember(ctx, id)
	if err != nil {
		return Members{}, err
	}
	now, err := a.AgreedTime(ctx)
	if err != nil {
		return Members{}, err
	}
	next := current.Clone()
	next.Remove(id)
	if isVoter {
		next.SetFaultTolerance(-1, -1)
	}
	next.Revoke(member.Name, now)
	return a.ChangeMembers(ctx, current, next, options...)
}

func (a Admin) findMember(ctx context.Context, id ReplicaID) (all Members, member Member, isVoter bool, err error) {
	all, err = a.Members(ctx)
	if err != nil {
		return all, member, false, err
	}
	member, isVoter, found := all.Find(id)
	if !found {
		return all, member, false, changeRefusedError(fmt.Sprintf("replica %d is not a member", id))
	}
	return all, member, isVoter, nil
}

// AwaitMember waits until a replica has a role and has caught up. In the meantime, progress is called regularly with
// a description of what is missing, unless it is nil.
func (a Admin) AwaitMember(ctx context.Context, id ReplicaID, role Role, progress func(string)) error {
	for {
		missing := a.notCaughtUpReason(ctx, id, role)
		if missing == "" {
			return nil
		}
		if progress != nil {
			progress(missing)
		}
		sleepBeforeRetry(ctx)
		if ctx.Err() != nil {
			return fmt.Errorf("epaxos: replica %d %s: %w", id, missing, ctx.Err())
		}
	}
}

// notCaughtUpReason describes why a replica has not caught up yet. It returns "" if the replica has the role and has
// caught up.
func (a Admin) notCaughtUpReason(ctx context.Context, id ReplicaID, role Role) string {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	s, err := a.Status(ctx, id)
	switch {
	case err != nil:
		return reasonNotUp
	case s.Role != role && s.Role != RoleJoining && s.Transfer.Progress() == "":
		return fmt.Sprintf("is not a %s yet", role)
	}
	return s.NotCaughtUp()
}

const reasonNotUp = "is not up yet, or this machine cannot reach it"
