package server

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// diskWarning returns a warning if there isn't enough disk space for writes, or an empty string.
func (s *Server) diskWarning(usage storage.Usage, diskFull bool) string {
	reserve := cmp.Or(s.config.FreeReserveBytes, diskstore.FreeReserveBytesDefault)
	if !diskFull && usage.FreeBytes >= reserve {
		return ""
	}
	return fmt.Sprintf("the disk of %s has less than %d MiB free, so the replica rejects writes: free disk space",
		s.config.Dir, reserve>>20)
}

// logWarnings logs the changes between two lists of warnings.
func (s *Server) logWarnings(before, now []string) {
	for _, warning := range now {
		if !slices.Contains(before, warning) {
			s.log.Warn(warning)
		}
	}
	for _, warning := range before {
		if !slices.Contains(now, warning) {
			s.log.Info("resolved: " + warning)
		}
	}
}
