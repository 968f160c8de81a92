package engine

// This file starts and stops Badger's compactions, for which it has no calls. It would begin them while it opens, and
// continue them while it closes. But none may run before the blockReader and the supervisor are in place, or while the
// compactionGuard cannot keep its inputs. So Badger opens without compactors, and has none again when it closes.

// setCompactors waits for the running compaction, and then starts a number of compactors. It returns early if the
// database fails. Flatten must not be running.
func (db *DB) setCompactors(count int) {
	db.private.setCompactorCount(count)
	db.Flatten(func() bool { return true }) // it stops the compactors, and starts the configured number when it ends
}
