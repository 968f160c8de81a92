package recipes

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// The jobs that were last written below format level 4. They have no state, so the index lacks them, and we find them
// among the keys of the queue. These sort by their times, and no further such job can appear. So a taker only passes
// over the keys once, and only as far as their times have come.

// unindexedJobs is how far one taker has searched. The zero value begins at the first key.
type unindexedJobs struct {
	searchFromKey string // no such job has an earlier key
	isDone        bool
	listsToSkip   int // before it reads the next page, unless no other job is due
}

// search adds the next unindexed jobs that are due to choice. If choice has no job yet, it reads until it finds one or
// none is left. Otherwise, it reads at most one page.
func (u *unindexedJobs) search(ctx context.Context, q *JobQueue, client *clients.Client, choice *jobCandidates) error {
	if u.isDone || len(choice.dueJobs) > 0 && u.listsToSkip > 0 {
		u.listsToSkip--
		return nil
	}
	u.listsToSkip = listsPerUnindexedPage - 1
	span := q.folderSpan(wire.JobsWaiting)
	span.From = max(span.From, u.searchFromKey)
	for hasFound := false; !choice.noteIfLater(keyTime(span.From)); {
		page, err := client.Range(ctx, span, clients.KeysOnly(), clients.Limit(unindexedPageKeys), choice.consistency)
		if err != nil {
			return err
		}
		found := slices.DeleteFunc(page.Pairs, func(pair clients.Pair) bool { return !pair.Due.IsZero() })
		switch {
		case hasFound:
		case len(found) > 0:
			hasFound = true
			u.searchFromKey, u.listsToSkip = found[0].Key, 0
		default:
			u.searchFromKey, u.isDone = page.Next, !page.More()
		}
		for i := range found {
			found[i].Due = keyTime(found[i].Key)
		}
		choice.add(found)
		if len(choice.dueJobs) > 0 || !page.More() {
			break
		}
		span.From = page.Next
	}
	return nil
}

// keyTime returns the time in the key of a job. It is zero for any other key.
func keyTime(key string) time.Time {
	name, _ := wire.ParseJobKey(key)
	return name.Time
}

// unindexedKeys iterates over the keys of a queue's jobs that the index lacks.
func (q *JobQueue) unindexedKeys(ctx context.Context, client *clients.Client) iter.Seq2[clients.Pair, error] {
	return func(yield func(clients.Pair, error) bool) {
		waiting := q.folderSpan(wire.JobsWaiting)
		for pair, err := range client.Scan(ctx, waiting, clients.KeysOnly(), clients.SessionConsistent) {
			if pair.Due.IsZero() && !yield(pair, err) {
				return
			}
		}
	}
}
