package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/epaxos/epaxos/internal/wire"
)

// ErrUnconfirmed means that a purge has taken effect, but that a voter has not confirmed it. If that voter is down, it
// hides the changes before it shows any. If it is only cut off, its own clients can still watch them.
var ErrUnconfirmed = errors.New("has not confirmed the purge")

// PurgeKey erases the past of a key. Nobody can read or undo its changes so far, and watches that still need them get
// EventResync. No later backup has its earlier values, nor its name if it is deleted. Its current value stays. Only
// administrators can call it.
//
// The cluster does not know which recorded results are about the key. So it removes all that have data, of all users
// who may read the key. A later retry of such a request gets CodeResultPurged, and does not take effect again.
//
// It is safe to repeat a purge. After any error but ErrUnconfirmed, it may be half done.
func (a Admin) PurgeKey(ctx context.Context, key string) error {
	if key == "" {
		return invalidError(errors.New("empty key: a key must have at least one byte"))
	}
	return a.purge(ctx, wire.Purge{Name: key, IsKey: true})
}

// PurgePrefix is PurgeKey for all keys with a prefix.
func (a Admin) PurgePrefix(ctx context.Context, prefix string) error {
	return a.purge(ctx, wire.Purge{Name: prefix})
}

// PurgeHistory is PurgeKey for all keys. The voters also delete the files of their journals.
func (a Admin) PurgeHistory(ctx context.Context) error { return a.PurgePrefix(ctx, "") }

// purge sends the steps of a purge, and waits until each voter has executed them (rule H18).
func (a Admin) purge(ctx context.Context, purge wire.Purge) error {
	if err := wire.CheckBytes("the key or prefix", len(purge.Name), wire.KeyBytesMax); err != nil {
		return invalidError(err)
	}
	members, err := a.Members(ctx)
	if err != nil {
		return err
	}
	for isFirst := true; isFirst || len(purge.Next) > 0; isFirst = false {
		step := Request{Payload: wire.AppendControl(nil, &wire.Control{Kind: wire.ControlPurge, Purge: &purge})}
		reply, err := a.client.startOperation(ctx, step, wire.RequestControl).Wait()
		if err != nil && !isFirst {
			return &Error{
				Code: CodeUnavailable, Outcome: Unknown, causes: []error{err},
				Detail: fmt.Sprintf("the history is hidden, but backups may still have traces, so repeat the purge: %v", err),
			}
		}
		if err != nil {
			return err
		}
		purge.Next = reply.Result
	}
	through := a.client.ReadToken().token
	var failures []error
	for _, voter := range members.Voters { // one at a time, so that watches that keep up can continue at the others
		if err := a.confirmPurge(ctx, voter.Replica, through, purge.Name == ""); err != nil {
			name := cmp.Or(voter.Name, fmt.Sprint(voter.Replica))
			failures = append(failures, fmt.Errorf("voter %s %w: %w", name, ErrUnconfirmed, err))
		}
	}
	return errors.Join(failures...)
}

// confirmPurge waits until a voter has saved all writes that the token through covers. For this, it sends a request
// that waits for them: to delete the journal if deletesFiles is set, and otherwise for an empty page of history.
func (a Admin) confirmPurge(ctx context.Context, voter ReplicaID, through wire.ReadToken, deletesFiles bool) error {
	ctx, cancel := context.WithTimeout(ctx, connectedVoterTimeout)
	defer cancel()
	kind := wire.RequestHistory
	if deletesFiles {
		kind = wire.RequestPurgeHistory
	}
	payload := wire.AppendHistoryRequest(nil, &wire.HistoryRequest{Through: through, SinceMillis: math.MaxInt64})
	_, err := a.client.startOperation(ctx, Request{Payload: payload, ReadOnly: true, Replica: voter}, kind).Wait()
	return err
}
