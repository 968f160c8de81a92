package redis

import "sync"

// sharedReads lets connections that ask for the same expensive reply share one read. The zero value is ready for use,
// and safe for concurrent use.
type sharedReads struct {
	mu           sync.Mutex
	runningReads map[string]*sharedRead
}

type sharedRead struct {
	done  chan struct{} // closed when reply is set
	reply reply
	next  *sharedRead // the read for those who have asked since this one began, or nil
}

// do returns the result of a call of read that has begun after the call of do. An earlier one could miss writes that
// the caller knows of. Calls with the same name must read the same, and must not change the reply.
func (s *sharedReads) do(name string, read func() reply) reply {
	s.mu.Lock()
	earlier, own := s.runningReads[name], &sharedRead{done: make(chan struct{})}
	switch {
	case earlier == nil:
		if s.runningReads == nil {
			s.runningReads = map[string]*sharedRead{}
		}
		s.runningReads[name] = own
		s.mu.Unlock()
	case earlier.next == nil:
		earlier.next = own
		s.mu.Unlock()
		<-earlier.done
	default:
		next := earlier.next
		s.mu.Unlock()
		<-next.done
		return next.reply
	}
	own.reply = read()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runningReads[name] = own.next
	if own.next == nil {
		delete(s.runningReads, name)
	}
	close(own.done)
	return own.reply
}
