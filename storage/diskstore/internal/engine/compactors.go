package engine

// This file starts and stops Badger's compactions, for which it has no calls. It would begin them while it opens, and
// continue them while it closes. But none may run before the blockChecker and the supervisor are in place, or while the
// compactionGuard cannot keep its inputs. So Badger opens without compactors, and has none again when it closes.

// setCompactors waits for the running compaction, and then starts a number of compactors. It returns early if the
// database fails. Flatten must not be running.
func (db *DB) setCompactors(count int) {
	storeWithoutRaceCheck(db.internals.compactorCount, count)
	db.Flatten(func() bool { return true }) // it stops the compactors, and starts the configured number when it ends
}

// storeWithoutRaceCheck sets an option of Badger. A flush may be copying all options at this moment, but does not use
// this one.
//
//go:norace
//go:noinline
func storeWithoutRaceCheck(option *int, value int) { *option = value }
