package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/internal/wire"
)

// ErrUnconfirmed means that a purge has taken effect, but that a member has not confirmed it. A voter that is down
// hides the changes before it shows any. But until a member has caught up, it still answers stale reads from its old
// state, and a voter that is cut off still serves its watches and snapshots.
var ErrUnconfirmed = errors.New("has not confirmed the purge")

// PurgeTarget names what Purge and Erase apply to: a key, or the keys with a prefix. A key includes the two keys in
// which an agent keeps its Consul lock.
type PurgeTarget struct {
	Name     string // must not be empty
	IsPrefix bool
	// Queue, if it is set, makes Name the ID of a job in this queue, or a prefix of IDs. The target then includes all
	// keys that these jobs have had, and the last periods of recurring ones.
	Queue string
}

// names returns what the cluster purges for the target.
func (t PurgeTarget) names() []wire.PurgedName {
	names := []wire.PurgedName{wire.PurgedName(t)}
	if t.Queue == "" {
		return names
	}
	lastPeriods := wire.PurgedName{Name: t.Queue + wire.JobsRepeats + t.Name, IsPrefix: t.IsPrefix}
	if name, rest, hasSlash := strings.Cut(t.Name, "/"); t.IsPrefix && hasSlash && rest == "" {
		// The IDs of a recurring job are NAME/TIME, so this prefix covers all jobs of exactly one name.
		lastPeriods = wire.PurgedName{Name: t.Queue + wire.JobsRepeats + name}
	}
	return append(names, lastPeriods)
}

// purgedNames checks some targets, and returns their names.
func purgedNames(targets []PurgeTarget) (names []wire.PurgedName, _ error) {
	if len(targets) == 0 {
		return nil, invalidError(errors.New("there is nothing to purge: name a key, a prefix or a job"))
	}
	for _, target := range targets {
		if target.Name == "" {
			return nil, invalidError(errors.New("a key, a prefix or an ID to purge is empty"))
		}
		for _, name := range target.names() {
			if err := wire.CheckBytes("the key or prefix", len(name.Name), wire.KeyBytesMax); err != nil {
				return nil, invalidError(err)
			}
			names = append(names, name)
		}
	}
	return names, nil
}

// Purge erases the past of some keys and jobs. Nobody can read or undo their changes so far, and watches that still
// need them get EventResync. Reads of earlier snapshots that overlap them fail with ErrSnapshotGone. Current values
// stay, see Erase. Other keys are not affected, and neither is the result that a repeated write gets.
//
// Only administrators can call it, and it needs format level 5. It fails with CodeQuota if the cluster remembers too
// many purged names. After any error but ErrUnconfirmed, only some targets may be purged. It is safe to repeat a purge.
func (a Admin) Purge(ctx context.Context, targets ...PurgeTarget) error {
	names, err := purgedNames(targets)
	if err != nil {
		return err
	}
	return a.purge(ctx, names)
}

// PurgeKey is Purge for one key.
func (a Admin) PurgeKey(ctx context.Context, key string) error {
	return a.Purge(ctx, PurgeTarget{Name: key})
}

// PurgePrefix is Purge for one prefix, which must not be empty.
func (a Admin) PurgePrefix(ctx context.Context, prefix string) error {
	return a.Purge(ctx, PurgeTarget{Name: prefix, IsPrefix: true})
}

// PurgeHistory is Purge for all keys. The members also delete the files of their journals.
func (a Admin) PurgeHistory(ctx context.Context) error {
	return a.purge(ctx, []wire.PurgedName{wire.AllKeys})
}

// purge sends the names in as few commands as possible, and waits until each member has saved them (rule H18).
func (a Admin) purge(ctx context.Context, names []wire.PurgedName) error {
	members, err := a.membersForPurge(ctx)
	if err != nil {
		return err
	}
	for done := 0; done < len(names); {
		purge := wire.Purge{Names: namesOfOneCommand(names[done:])}
		request := Request{Payload: wire.AppendControl(nil, &wire.Control{Kind: wire.ControlPurge, Purge: &purge})}
		_, err := a.client.startOperation(ctx, request, wire.RequestControl).Wait()
		switch {
		case err != nil && done > 0:
			return partlyDoneError(fmt.Sprintf("only the first %d of %d names are certain to be purged", done, len(names)), err)
		case err != nil:
			return err
		}
		done += len(purge.Names)
	}
	kind := wire.RequestConfirmPurge
	if names[0] == wire.AllKeys {
		kind = wire.RequestPurgeHistory
	}
	payload := wire.AppendHistoryRequest(nil, &wire.HistoryRequest{Through: a.client.ReadToken().token})
	var failures []error
	// One at a time, so that watches that keep up can continue at the other voters.
	for i, member := range slices.Concat(members.Voters, members.Learners) {
		role := RoleVoter
		if i >= len(members.Voters) {
			role = RoleLearner
		}
		if err := a.confirmPurge(ctx, member.Replica, kind, payload); err != nil {
			name := cmp.Or(member.Name, fmt.Sprint(member.Replica))
			failures = append(failures, fmt.Errorf("%s %s %w: %w", role, name, ErrUnconfirmed, err))
		}
	}
	return errors.Join(failures...)
}

// membersForPurge returns the members, or an error if their format level is too low for a purge.
func (a Admin) membersForPurge(ctx context.Context) (Members, error) {
	members, err := a.Members(ctx)
	if err != nil {
		return members, err
	}
	if err := wire.PurgeFeature.CheckLevel(members.Format); err != nil {
		return members, invalidError(err)
	}
	return members, nil
}

// namesOfOneCommand returns the first names, as far as they fit into one command.
func namesOfOneCommand(names []wire.PurgedName) []wire.PurgedName {
	bytes := 0
	for i, name := range names {
		bytes += len(name.Name) + len(name.Queue)
		if i == wire.PurgeNamesMax || bytes > purgeBytesMax {
			return names[:i]
		}
	}
	return names
}

// partlyDoneError returns the error of a call whose earlier requests have taken effect, whatever err says of its own.
func partlyDoneError(done string, err error) error {
	code := CodeUnavailable
	if e, ok := errors.AsType[*Error](err); ok {
		code = e.Code
	}
	detail := fmt.Sprintf("%s, so repeat it: %v", done, err)
	return &Error{Code: code, Outcome: Unknown, Detail: detail, causes: []error{err}}
}

func (a Admin) confirmPurge(ctx context.Context, member ReplicaID, kind wire.RequestKind, payload []byte) error {
	ctx, cancel := context.WithTimeout(ctx, connectedVoterTimeout)
	defer cancel()
	_, err := a.client.startOperation(ctx, Request{Payload: payload, ReadOnly: true, Replica: member}, kind).Wait()
	return err
}
