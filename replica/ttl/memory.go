package ttl

import "github.com/epaxos/epaxos/internal/share"

// timerBytes is the memory for a timer, without its key.
const timerBytes = 160

// timerMemory divides the memory for timers between users (rule U7). A loaded timer may count for the wrong user, see
// keyOwners. So each user may add a 64th of the capacity, whatever it holds from before.
type timerMemory struct {
	capacity   int
	all, added *share.Pool // added lacks the loaded timers
}

func newTimerMemory(capacity int) timerMemory {
	return timerMemory{capacity: capacity, all: share.NewPool(capacity), added: share.NewPool(capacity)}
}

// count adds a timer (sign 1) or removes it (sign -1).
func (m timerMemory) count(t *timer, sign int) {
	bytes := sign * (timerBytes + len(t.Key))
	if m.all.Add(t.user, bytes); !t.wasLoaded {
		m.added.Add(t.user, bytes)
	}
}

// admits reports whether a user may start a timer. Neither many users nor many restarts raise the total without end.
func (m timerMemory) admits(user string, admin bool) bool {
	ceiling := m.capacity + m.capacity/4
	if m.all.Room(user, admin) > 0 {
		return m.all.Total()-m.added.Total() < ceiling
	}
	return m.added.Held(user) < m.capacity/64 && m.all.Total() < ceiling
}
