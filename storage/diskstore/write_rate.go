package diskstore

// WriteRateMax implements storage.Store.
func (s *Store) WriteRateMax() int {
	if s.stopErr != nil {
		return 0
	}
	return writeRateMax(s.db.LevelZeroTables(), s.opts.MemTableBytes)
}

// writeRateMax begins at half a memory table per second, and halves with each further table in level 0, like the
// delayed writes of RocksDB. A single compaction can rewrite a whole level, and level 0 cannot shrink meanwhile.
func writeRateMax(levelZeroTables int, memTableBytes int64) int {
	const firstLimited = 7 // compactions begin at 5, and Badger blocks writes at 15
	if levelZeroTables < firstLimited {
		return 0
	}
	return int(memTableBytes >> (1 + min(levelZeroTables-firstLimited, 8)))
}
