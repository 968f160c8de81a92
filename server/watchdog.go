package server

import (
	"context"
	"log/slog"
	"time"
)

// A replica whose event loop hangs must say so, whatever the cause is: its disk, a state machine of the application, or
// a bug. The loop cannot report that itself, so other goroutines derive it from the age of its last status.
//
// The loop also publishes no status while it waits for a long save, such as the merge of all changes that it has
// missed. A restart would only begin that save again. So the replica is busy, and does not hang, as long as its store
// keeps finishing steps.

// hangMin is how long the status must be overdue, and how long one step of the store may take.
const hangMin = 5 * time.Second

// busyLogInterval is the time between two lines about the same long save.
const busyLogInterval = 10 * time.Second

const (
	hangWarning    = "the replica hangs, and serves nothing: its log shows where; check its disk, and restart it"
	busyWarning    = "the replica is busy with a long save, and serves nothing until its end; a restart does not help"
	catchingUpNote = "the replica is catching up, and serves nothing until then; a restart would begin this again"
)

// noteStoreProgress implements diskstore.Options.OnProgress.
func (s *Server) noteStoreProgress() { s.published.lastStoreProgress.Store(int64(s.now())) }

// explainOverdueStatus adds to a published status whether the replica hangs or is busy, if that status is unusually
// old.
func (s *Server) explainOverdueStatus(status *Status) {
	now, limit := s.now(), hangMin+idleTickFactor*s.config.Timing.Tick
	age := now - time.Duration(status.UptimeMS)*time.Millisecond
	if age < limit || s.Err() != nil {
		return
	}
	status.Time = time.Now()
	if idle := min(age, now-time.Duration(s.published.lastStoreProgress.Load())); idle >= limit {
		status.HangsMS = idle.Milliseconds()
		return
	}
	merge := s.store.MergeProgress()
	status.BusyMS = age.Milliseconds()
	status.Transfer.MergedBytes, status.Transfer.MergeTotalBytes = merge.CopiedBytes, merge.TotalBytes
}

// runWatchdog logs why the event loop publishes no status, and why writes are refused.
func (s *Server) runWatchdog(ctx context.Context) {
	diagnoses, overdue := diagnosisLog{log: s.log}, overdueLog{log: s.log}
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		status := s.Status()
		diagnoses.update(&status)
		overdue.update(s.now(), &status)
	}
}

// overdueLog logs where the event loop and its writer are when the replica begins to hang, and the progress of a long
// save. It waits for the second check in a row: at the first, the process may just have been resumed.
type overdueLog struct {
	log           *slog.Logger
	hangChecks    int // checks in a row that have found a hang
	wasOverdue    bool
	nextBusyLogAt time.Duration
}

func (o *overdueLog) update(now time.Duration, status *Status) {
	if status.HangsMS > 0 {
		o.hangChecks++
		if o.hangChecks == 2 {
			logHang(o.log, time.Duration(status.HangsMS)*time.Millisecond)
		}
	} else {
		if o.hangChecks >= 2 {
			o.log.Info("resolved: " + hangWarning)
		}
		o.hangChecks = 0
	}
	if status.BusyMS > 0 && o.wasOverdue && now >= o.nextBusyLogAt {
		o.nextBusyLogAt = now + busyLogInterval
		logBusy(o.log, status)
	}
	o.wasOverdue = status.BusyMS > 0 || status.HangsMS > 0
}

func logHang(log *slog.Logger, age time.Duration) {
	log.Error(hangWarning, "for", age.Round(time.Second),
		"stack", stacksIn((*loop).run), "writer", stacksIn((*diskWriter).run))
}

func logBusy(log *slog.Logger, status *Status) {
	duration := (time.Duration(status.BusyMS) * time.Millisecond).Round(time.Second)
	if status.Transfer.IsMerging() {
		log.Info(catchingUpNote, "for", duration, "progress", status.Transfer.Progress())
	} else {
		log.Warn(busyWarning, "for", duration)
	}
}
