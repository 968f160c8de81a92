package sessions

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// A session records the result of each request, so that a retry gets the same one. Only a checkpoint of its client
// deletes these records. So that a client without checkpoints cannot fill the disks, we count the records of each user,
// and refuse new requests above a limit.

// RecordedResultBytesMax limits the recorded results in all sessions of one user (rule O10).
const RecordedResultBytesMax = 128 << 20

// smallQuotaDivisor reduces this limit for the smallest quotas. It leaves room for some of the largest results.
const smallQuotaDivisor = 8

// ErrTooManyRecords means that the sessions of a user hold too many results.
var ErrTooManyRecords = wire.RefuseForNow(wire.CodeTooManyRecords,
	"too many results are recorded; make checkpoints, or close sessions "+
		"that are not in use")

// addRecordedBytes counts bytes of records towards a session and its user. A negative number releases them.
func (t *Tracker) addRecordedBytes(timer *sessionTimer, bytes int) {
	if timer == nil || bytes == 0 {
		return
	}
	timer.recordedBytes += bytes
	t.recordedBytes[timer.user] += bytes
	if t.recordedBytes[timer.user] == 0 {
		delete(t.recordedBytes, timer.user)
	}
}

// recordBytesMaxOf returns the limit for the recorded results of a user. It follows the quota, because a session keeps
// them on the disk for up to a day.
func (t *Tracker) recordBytesMaxOf(u *wire.User) int {
	if u.Quota == 0 || u.Quota >= uint64(t.recordBytesMax) {
		return t.recordBytesMax
	}
	return max(int(u.Quota), t.recordBytesMax/smallQuotaDivisor)
}

// AdmitRecord returns ErrTooManyRecords if the result of a request must not be recorded now. A client frees recorded
// results with a checkpoint, but can only make one once it has the result of its oldest request. So the oldest request
// of a session is still admitted at up to twice the limit. For an administrator, who must be able to clean up, it is
// always admitted. The same holds for settling a request, which creates its record (rule O5).
func (t *Tracker) AdmitRecord(r *epaxos.Request) error {
	if state.IsKeyed(r) {
		return t.admitKeyed(r)
	}
	recorded := t.recordedBytes[r.User]
	if recorded < t.recordBytesMax/smallQuotaDivisor || r.Session.IsZero() {
		return nil
	}
	settles := r.Number == 0
	if settles {
		op, _ := wire.DecodeSessionOp(r.Payload) // a malformed one has no kind
		if op.Kind != wire.SessionSettle {
			return nil
		}
		r = &epaxos.Request{User: r.User, Session: r.Session, Number: op.Number}
	}
	u, err := t.state.User(r.User)
	if err != nil {
		return err
	}
	limit := t.recordBytesMaxOf(u)
	if recorded < limit {
		return nil
	}
	session, found, err := t.state.Session(r.Session)
	if !found {
		session.Floor = 1 // another replica may just have opened it
	}
	if err != nil || r.Number < session.Floor { // such a request gets no record
		return err
	}
	if retry, err := t.state.IsRecorded(r); err != nil || retry { // a retry has its record already
		return err
	}
	allowsCheckpoint := settles || r.Number == session.Floor
	if allowsCheckpoint && (u.Admin || recorded < 2*limit) {
		return nil
	}
	return fmt.Errorf("user %q: %w", r.User, ErrTooManyRecords)
}
