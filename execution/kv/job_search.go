package kv

import (
	"cmp"
	"strings"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Finds the oldest jobs of a queue that are due, for a choice or an offer (rules I1 and I5 of docs/internals/protocol).
// The index has them in this order, except for those that were last written below format level 4.

// FindReady implements execution.Chooser.
func (c *jobChooser) FindReady(
	view execution.View, prefix string, limit int, nowMillis uint64, isFree func(string) bool,
) (execution.ReadyKeys, error) {
	s := jobSearch{limit: limit, nowMillis: nowMillis, isFree: isFree}
	queue, isQueue := strings.CutSuffix(prefix, "/")
	if !isQueue || limit == 0 {
		return s.ReadyKeys, nil
	}
	folder := queue + wire.JobsWaiting
	c.searchUnindexed(view, folder, &s)
	if len(s.Keys) < limit {
		view.ScanIndex(execution.IndexEntry{Prefix: folder}, func(entry execution.IndexEntry) bool {
			return s.visit(entry.Key, entry.Rank)
		})
	}
	return s.ReadyKeys, nil
}

// jobSearch is one call of FindReady.
type jobSearch struct {
	execution.ReadyKeys
	limit     int
	nowMillis uint64
	isFree    func(key string) bool

	busyJobs  int // that it has passed because they are not free
	laterJobs int // that it has passed because they are not due
}

// visit adds a job if it is due and free, and reports whether to continue. dueMillis is 0 if the job has no state.
func (s *jobSearch) visit(key string, dueMillis uint64) bool {
	if !s.isFree(key) {
		s.busyJobs++
		return s.busyJobs < busyJobsMax
	}
	name, _ := wire.ParseJobKey(key)
	since := earliestTakeMillis(name, dueMillis)
	if since <= s.nowMillis {
		s.Keys = append(s.Keys, execution.ReadyKey{Key: key, SinceMillis: since})
		return len(s.Keys) < s.limit
	}
	s.NextMillis = min(cmp.Or(s.NextMillis, since), since)
	s.laterJobs++
	mayPrecedeArrival := dueMillis != 0 && since < s.nowMillis+arrivalAheadMillisMax
	return mayPrecedeArrival && s.laterJobs < laterJobsMax
}

// searchUnindexed visits the jobs without a state in the next page of a folder. Their keys sort by their times, and no
// further such job can appear. So a replica only passes over the other keys once.
func (c *jobChooser) searchUnindexed(view execution.View, folder string, s *jobSearch) {
	from, isKnown := c.unindexedFrom[folder]
	if isKnown && from == "" {
		return
	}
	keys := execution.Range{From: max(from, folder+"0"), To: folder + string('9'+1), HeadsOnly: true}
	firstJob, count := "", 0
	view.ScanRange(keys, func(key string, head []byte) bool {
		count++
		if count > unindexedPageKeys {
			s.SearchFrom = key
			return false
		}
		rec, err := parseKeyState(head)
		if err != nil || rec.job.isSet() { // a request for this key reports the error
			return true
		}
		if name, isJob := wire.ParseJobKey(key); !isJob || name.Queue+name.Folder != folder {
			return true
		}
		firstJob = cmp.Or(firstJob, key)
		return s.visit(key, 0)
	})
	if !isKnown && len(c.unindexedFrom) >= unindexedQueuesMax {
		clear(c.unindexedFrom)
	}
	c.unindexedFrom[folder] = cmp.Or(firstJob, s.SearchFrom)
	if firstJob != "" { // the next search gets no further before this job is taken
		s.SearchFrom = ""
	}
}
