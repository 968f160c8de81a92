package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// AddMember approves the replica that waits under a new name (see server.Join), and returns it when it is a learner
// and has caught up. Use PromoteMember to make it a voter. If the replica has not been started yet, AddMember waits for
// it. It can be repeated, and then also returns a member that has become a voter. progress is regularly told what is
// missing, unless it is nil.
func (a Admin) AddMember(ctx context.Context, name string, progress func(string)) (Member, error) {
	return (&joinApproval{admin: a, name: name, progress: progress}).run(ctx)
}

// ReplaceMember approves the replica that waits under the name of a silent member, and returns it when it has taken the
// place of that member. After the approval, the cluster finishes the replacement by itself, or ends it if the old
// member works again. If the member works and no replica waits, it is returned unchanged. ReplaceMember is otherwise
// like AddMember.
func (a Admin) ReplaceMember(ctx context.Context, name string, progress func(string)) (Member, error) {
	return (&joinApproval{admin: a, name: name, isReplacement: true, progress: progress}).run(ctx)
}

// refusalReportDelay is how long the cluster must refuse a waiting replica before we return an error. A member that has
// just crashed still seems to work.
const refusalReportDelay = 2 * time.Second

// joinApproval is one call of AddMember or ReplaceMember.
type joinApproval struct {
	admin         Admin
	name          string
	isReplacement bool
	progress      func(string)

	lastSeenWaitingAt time.Time // when the last step has seen the replica wait
	refusedSince      time.Time // zero unless the last step has seen a refusal that is not temporary
}

func (p *joinApproval) run(ctx context.Context) (Member, error) {
	if err := wire.CheckBytes("the name of the replica", len(p.name), wire.NameBytesMax); err != nil {
		return Member{}, invalidError(err)
	}
	last := "was not found, because the members have not responded"
	for ; ctx.Err() == nil; sleepBeforeRetry(ctx) {
		member, missing, err := p.step(ctx)
		switch {
		case ctx.Err() != nil && (err != nil || missing != ""):
		case err != nil || missing == "":
			return member, err
		default:
			last = missing
			if p.progress != nil {
				p.progress(missing)
			}
		}
	}
	return Member{}, fmt.Errorf("epaxos: %s %s: %w", p.name, last, ctx.Err())
}

// step is one round of polling. It approves the waiting replica if it can, and returns what is still missing, or else
// the member. It relies on no earlier step, so it also approves a replica whose directory was emptied again.
func (p *joinApproval) step(ctx context.Context) (member Member, missing string, err error) {
	members, err := p.admin.Members(ctx)
	if err != nil {
		return member, "", err
	}
	named := members.Named(p.name)
	if p.isReplacement && len(named) == 0 {
		return member, "", changeRefusedError(fmt.Sprintf("no member is called %s: add it instead", p.name))
	}
	waiting := members.WaitingReplicas(p.admin.fetchStatuses(ctx, members.Voters, len(members.Voters)-members.F))
	if i := slices.IndexFunc(waiting, func(w WaitingReplica) bool { return w.Name == p.name }); i >= 0 {
		p.lastSeenWaitingAt = time.Now()
		missing, err = p.approve(ctx, members, &waiting[i])
		return member, missing, err
	}
	p.refusedSince = time.Time{}
	if len(named) == 0 {
		return member, reasonNotWaiting, nil
	}
	member = named[len(named)-1]
	role := RoleLearner
	if _, isVoter, _ := members.Find(member.Replica); isVoter {
		role = RoleVoter
	}
	missing = p.admin.notCaughtUpReason(ctx, member.Replica, role)
	switch {
	case missing == reasonNotUp && role == RoleVoter:
		missing = "does not respond, and " + reasonNotWaiting
	case missing == reasonNotUp && time.Since(p.lastSeenWaitingAt) < refusalReportDelay:
		missing = "is starting"
	case missing == reasonNotUp:
		missing = "does not respond at " + member.Addr + wrongAddrAdvice
	case missing == "" && len(named) > 1:
		missing = "has caught up, and waits until the old member is silent and the voters reach it at " + member.Addr +
			wrongAddrAdvice
	}
	return member, missing, nil
}

const wrongAddrAdvice = ` (if that address is wrong, run "epaxos member update", and set --advertise)`

const reasonNotWaiting = "has not asked to join, or was refused: " +
	"start it with an empty directory and --join, and see its log"

// approve makes a waiting replica the only learner of its name, unless it is refused (rule J6).
func (p *joinApproval) approve(ctx context.Context, members Members, w *WaitingReplica) (missing string, err error) {
	if w.Refusal == "" || w.Temporary {
		p.refusedSince = time.Time{}
	} else {
		p.refusedSince = cmp.Or(p.refusedSince, time.Now())
		if time.Since(p.refusedSince) > refusalReportDelay {
			return "", changeRefusedError(w.Refusal)
		}
	}
	hasName := func(m Member) bool { return m.Name == p.name }
	switch {
	case w.Refusal != "":
		return "cannot join: " + w.Refusal, nil
	case !p.isReplacement && slices.ContainsFunc(members.Voters, hasName):
		return "", changeRefusedError(fmt.Sprintf("a voter is called %s already: replace it instead", p.name))
	}
	next := members.Clone()
	next.Learners = append(slices.DeleteFunc(next.Learners, hasName),
		Member{Replica: next.NextReplica, Name: w.Name, Addr: w.Addr, Incarnation: w.Incarnation})
	next.NextReplica++
	// The voters stay the same, so there is no need to check their quorum.
	_, err = p.admin.ChangeMembers(ctx, members, next, Force())
	if errors.Is(err, ErrSuperseded) || OutcomeOf(err) == Unknown {
		return "may not have been approved yet", nil // the next step finds out
	}
	return "is approved, and joins as a learner", err
}
