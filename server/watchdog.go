package server

import (
	"context"
	"log/slog"
	"time"
)

// A replica whose event loop hangs must say so, whatever the cause is: its disk, a state machine of the application, or
// a bug. The loop cannot report that itself, so other goroutines derive it from the age of its last status.

// hangMin is how long the status must be overdue. The largest save takes about half as long on a slow disk.
const hangMin = 5 * time.Second

const hangWarning = "the replica hangs, and serves nothing: its log shows where; check its disk, and restart it"

// hangTime returns for how long the event loop has done nothing, or 0 if that is not unusual.
func (s *Server) hangTime() time.Duration {
	age := s.StatusAge()
	if age < hangMin+idleTickFactor*s.config.Timing.Tick || s.Err() != nil {
		return 0
	}
	return age
}

// runWatchdog logs where the event loop and its writer are when it begins to hang, and why writes are refused.
func (s *Server) runWatchdog(ctx context.Context) {
	diagnoses := diagnosisLog{log: s.log}
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for overdue := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		diagnoses.update(new(s.Status()))
		hasHung := overdue > 1
		overdue++
		switch age := s.hangTime(); {
		case age == 0 && hasHung:
			s.log.Info("resolved: " + hangWarning)
			overdue = 0
		case age == 0:
			overdue = 0
		case overdue == 2: // only at the second check: at the first, the process may just have been resumed
			logHang(s.log, age)
		}
	}
}

func logHang(log *slog.Logger, age time.Duration) {
	log.Error(hangWarning, "for", age.Round(time.Second),
		"stack", stacksIn((*loop).run), "writer", stacksIn((*diskWriter).run))
}
