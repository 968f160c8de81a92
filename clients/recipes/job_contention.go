package recipes

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// How takers avoid each other. They do not know of each other, and a take is only visible to the others after about a
// round trip. If all chose the oldest jobs, most takes would be lost. So each taker chooses at random within a window
// of the oldest jobs, and learns the size of this window from its losses. A taker that is alone has a window of
// one job, so the order is exact.

// takeContention is what one taker has learned from its takes.
type takeContention struct {
	choiceWindowJobs float64       // among how many jobs it chooses
	hasLostJob       bool          // whether any take has lost a job
	lastTakeDuration time.Duration // of the last take without a loss
}

func newContention() takeContention {
	return takeContention{choiceWindowJobs: 1, lastTakeDuration: takeDurationInitial}
}

// noteTake shrinks the window after a take that has won all the jobs it asked for, and widens it if other takers were
// faster for some.
func (c *takeContention) noteTake(asked, lost int, took time.Duration) {
	if lost == 0 {
		c.choiceWindowJobs = max(c.choiceWindowJobs*windowFactorAfterWin, 1)
		c.lastTakeDuration = took
		return
	}
	c.choiceWindowJobs = min(windowFactorAfterLoss*max(c.choiceWindowJobs, float64(asked)), choiceWindowMax)
	if !c.hasLostJob {
		c.hasLostJob = true
		c.choiceWindowJobs = max(c.choiceWindowJobs, choiceWindowAtFirstLoss)
	}
}

// listSize returns how many jobs to list in order to choose some.
func (c *takeContention) listSize(wanted int) int { return max(int(c.choiceWindowJobs), wanted) }

// canReuseList reports whether the taker can choose from the rest of its last list: enough jobs are left, and it is not
// too old.
func (c *takeContention) canReuseList(left, wanted int, age time.Duration) bool {
	return left >= max(int(c.choiceWindowJobs)/2, wanted) && age < listAgeRoundTripsMax*c.lastTakeDuration
}

// choose removes up to wanted jobs from a list, starting at a random position. They are neighbours, so that a take
// rarely collides with more than one other take. The choice wraps around at the end of the list, so that the oldest job
// has the same chance as any other.
func (c *takeContention) choose(listed []clients.Pair, wanted int) (chosen, rest []clients.Pair) {
	if len(listed) <= wanted {
		return listed, nil
	}
	first := rand.N(len(listed))
	end := min(first+wanted, len(listed))
	wrapped := wanted - (end - first)
	chosen = slices.Concat(listed[:wrapped], listed[first:end])
	return chosen, slices.Delete(listed, first, end)[wrapped:]
}

// pauseDuration returns for how long to let other takers go first, if fewer jobs are due than the window has. The pause
// is random, and n times shorter for a taker that wants n jobs, because it acts for n workers.
func (c *takeContention) pauseDuration(due, wanted int) time.Duration {
	crowded := min(int(c.choiceWindowJobs), dueJobsWithoutPauseMin)
	if due >= crowded {
		return 0
	}
	longest := min(c.lastTakeDuration*time.Duration(crowded/due), takePauseMax)
	return rand.N(longest/time.Duration(wanted) + 1)
}

// takeInterval returns the time from one take to the next.
func (c *takeContention) takeInterval() time.Duration {
	interval := min(c.lastTakeDuration, takePauseMax) / takesPerRoundTrip
	if interval < timerResolution {
		return 0
	}
	return interval
}
