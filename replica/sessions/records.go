package sessions

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
)

// RecordedResultBytesMax limits the recorded results in all sessions of one user (rule O10).
const RecordedResultBytesMax = 128 << 20

// ErrTooManyRecords means that the sessions of a user hold too many results.
var ErrTooManyRecords = errors.New("too many results are recorded; make checkpoints, or close sessions " +
	"that are not in use")

// addRecordedBytes counts bytes of records towards a session and its user. A negative number releases them.
func (t *Tracker) addRecordedBytes(timer *sessionTimer, bytes int) {
	if timer == nil || bytes == 0 {
		return
	}
	timer.recordedBytes += bytes
	if t.recordedBytes[timer.user] += bytes; t.recordedBytes[timer.user] == 0 {
		delete(t.recordedBytes, timer.user)
	}
}

// AdmitRecord returns ErrTooManyRecords if the result of a request must not be recorded now. A client frees recorded
// results with a checkpoint, but can only make one once it has the result of its oldest request. So the oldest request
// of a session is still admitted at up to twice the limit. For an administrator, who must be able to clean up, it is
// always admitted.
func (t *Tracker) AdmitRecord(r *epaxos.Request) error {
	recorded := t.recordedBytes[r.User]
	if recorded < t.recordBytesMax || r.Number == 0 {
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
	u, err := t.state.User(r.User)
	if err != nil || r.Number == session.Floor && (u.Admin || recorded < 2*t.recordBytesMax) {
		return err
	}
	return fmt.Errorf("user %q: %w", r.User, ErrTooManyRecords)
}
