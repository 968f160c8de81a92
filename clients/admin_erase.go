package clients

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/internal/wire"
)

// Erase deletes the keys and the jobs of some targets, and then purges them. It returns how many keys it has deleted,
// counting each job as one. No undo brings them back. Jobs go first, also those that run, so that no worker writes the
// keys again with its acknowledgement. Whatever else writes them must have stopped.
//
// Only administrators can call it. After any error but ErrUnconfirmed, it may be half done. It is safe to repeat it.
func (a Admin) Erase(ctx context.Context, targets ...PurgeTarget) (deleted int, err error) {
	names, err := purgedNames(targets)
	if err == nil {
		_, err = a.membersForPurge(ctx)
	}
	if err == nil {
		_, err = a.Users(ctx) // it fails for a user who could delete the keys, but not purge them
	}
	if err != nil {
		return 0, err
	}
	e := eraser{client: a.client}
	if err = e.deleteJobs(ctx, names); err == nil {
		err = e.deleteKeys(ctx, names)
	}
	if err == nil {
		err = a.purge(ctx, names)
	}
	if err != nil && e.deleted > 0 && !errors.Is(err, ErrUnconfirmed) {
		err = partlyDoneError("keys were deleted, but may not be purged", err)
	}
	return e.deleted, err
}

// eraser deletes what some names stand for.
type eraser struct {
	client  *Client
	deleted int
}

var errJobsKeepMoving = errors.New("epaxos: the jobs change faster than they can be deleted: stop their workers")

// deleteJobs deletes the jobs among the names. Each step of a job moves it to another key, which a plain scan could
// miss. So we find them in a snapshot, and look again if one has moved since.
func (e *eraser) deleteJobs(ctx context.Context, names []wire.PurgedName) error {
	names = slices.DeleteFunc(slices.Clone(names), func(n wire.PurgedName) bool { return n.Queue == "" })
	if len(names) == 0 {
		return nil
	}
	var keys []string
	var err error
	for range eraseAttemptsMax {
		keys, err = e.findJobs(ctx, names)
		if errors.Is(err, ErrSnapshotGone) { // another purge of this queue has come between
			continue
		}
		expected := e.deleted + len(keys)
		if err == nil {
			err = e.deleteEach(ctx, keys)
		}
		if err != nil || e.deleted == expected {
			return err
		}
		err = errJobsKeepMoving
	}
	return err
}

func (e *eraser) findJobs(ctx context.Context, names []wire.PurgedName) (keys []string, _ error) {
	snapshot, err := e.client.CreateSnapshot(ctx, eraseSnapshotTTL)
	if err != nil {
		return nil, err
	}
	defer snapshot.Release(context.WithoutCancel(ctx)) //nolint:errcheck // it also expires
	isScanned := map[wire.KeyRange]bool{}
	for _, name := range names {
		for _, folder := range name.Ranges() {
			if isScanned[folder] {
				continue
			}
			isScanned[folder] = true
			for pair, err := range snapshot.Scan(ctx, Span{From: folder.From, End: folder.End}, KeysOnly()) {
				if err != nil {
					return nil, err
				}
				if namesJob(names, pair.Key) {
					keys = append(keys, pair.Key)
				}
			}
		}
	}
	return keys, nil
}

func namesJob(names []wire.PurgedName, key string) bool {
	job, isJob := wire.ParseJobKey(key)
	return isJob && slices.ContainsFunc(names, func(n wire.PurgedName) bool {
		return n.Queue == job.Queue && (n.Name == job.ID || n.IsPrefix && strings.HasPrefix(job.ID, n.Name))
	})
}

// deleteKeys deletes the keys and the prefixes among the names.
func (e *eraser) deleteKeys(ctx context.Context, names []wire.PurgedName) error {
	var keys []string
	for _, name := range names {
		switch {
		case name.Queue != "":
		case name.IsPrefix:
			if err := e.deleteSpan(ctx, Prefix(name.Name)); err != nil {
				return err
			}
		default:
			keys = append(keys, wire.KeyWithMarkers(name.Name)...)
		}
	}
	return e.deleteEach(ctx, slices.DeleteFunc(keys, func(key string) bool { return len(key) > wire.KeyBytesMax }))
}

func (e *eraser) deleteSpan(ctx context.Context, span Span) error {
	for {
		page, err := e.client.DeleteRange(ctx, span)
		e.deleted += page.Count
		if err != nil || !page.More() {
			return err
		}
		span.From = page.Next
	}
}

func (e *eraser) deleteEach(ctx context.Context, keys []string) error {
	batch := e.client.Batch(ctx)
	for _, key := range keys {
		batch.Add(OpDelete(key))
	}
	results, err := batch.Do()
	for i := range results {
		if results[i].Found {
			e.deleted++
		}
	}
	return err
}
