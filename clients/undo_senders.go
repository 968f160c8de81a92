package clients

import (
	"fmt"
	"slices"
)

// keyedRequests counts the requests that an undo of a whole session cannot assign. A request with an idempotency key
// belongs to no session, so it may or may not come from the same program.
type keyedRequests struct {
	sessionIDs   []uint64 // the senders without numbers, except those that have turned out to be idempotency keys
	sessionUsers map[string]bool
	countByUser  map[string]int
	lastRequest  string // a request can have several parts
}

func newKeyedRequests(senders []senderRange) keyedRequests {
	k := keyedRequests{sessionUsers: map[string]bool{}, countByUser: map[string]int{}}
	for _, r := range senders {
		if !r.hasNumbers {
			k.sessionIDs = append(k.sessionIDs, r.sender)
		}
	}
	return k
}

// note records a part that meets the selection apart from its sender, by its first change.
func (k *keyedRequests) note(c *Change, isSelected bool) {
	switch isListed := slices.Contains(k.sessionIDs, c.details.sender); {
	case isListed && c.hasIdempotencyKey():
		k.sessionIDs = slices.DeleteFunc(k.sessionIDs, func(id uint64) bool { return id == c.details.sender })
	case isListed:
		k.sessionUsers[c.User] = true
	case !isSelected && c.hasIdempotencyKey() && c.Request != k.lastRequest:
		k.countByUser[c.User]++
		k.lastRequest = c.Request
	}
}

// conflictReason describes the requests of the sessions' users, or of all users if the history does not show these. It
// returns "" if there are none.
func (k *keyedRequests) conflictReason() string {
	total := 0
	for user, count := range k.countByUser {
		if k.sessionUsers[user] || len(k.sessionUsers) == 0 {
			total += count
		}
	}
	if total == 0 || len(k.sessionIDs) == 0 {
		return ""
	}
	return fmt.Sprintf("requests with idempotency keys belong to no session, and %d may be from the same program: "+
		"add their senders (ID/key), or select by user and time", total)
}
