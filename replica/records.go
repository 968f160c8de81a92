package replica

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
)

// RecordBytes limits the recorded results in all sessions of one user (rule O10).
const RecordBytes = 128 << 20

// ErrRecords means that the sessions of a user hold too many results.
var ErrRecords = errors.New("too many results are recorded; make checkpoints, or close sessions that are not in use")

// addRecords counts bytes of records towards a session and its user. A negative number releases them.
func (s *sessions) addRecords(p *patience, bytes int) {
	if p == nil || bytes == 0 {
		return
	}
	p.recorded += bytes
	if s.recorded[p.user] += bytes; s.recorded[p.user] == 0 {
		delete(s.recorded, p.user)
	}
}

// admitRecord returns ErrRecords if the result of a request must not be recorded now. A client can only make a
// checkpoint once it has the result of its oldest request, so this one may exceed the limit: up to twice, and without
// a limit for an administrator, who must be able to clean up.
func (s *sessions) admitRecord(r *epaxos.Request) error {
	recorded := s.recorded[r.User]
	if recorded < s.recordBytes || r.Number == 0 {
		return nil
	}
	session, found, err := s.state.Session(r.Session)
	if err != nil || !found || r.Number < session.Floor { // it gets no record
		return err
	}
	if retry, err := s.state.IsRecorded(r); err != nil || retry { // it has its record already
		return err
	}
	u, err := s.state.User(r.User)
	if err != nil || r.Number == session.Floor && (u.Admin || recorded < 2*s.recordBytes) {
		return err
	}
	return fmt.Errorf("user %q: %w", r.User, ErrRecords)
}
