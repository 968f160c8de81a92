package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/poll"

	"github.com/epaxos/epaxos/storage"
)

// dbWithLastLevel returns a database with 8 MB in the last level.
func dbWithLastLevel(t *testing.T) *DB {
	db := newDB(t)
	for range 80 {
		commitNewKeys(t, db)
	}
	db = reopen(t, db)
	poll.Until(t, "a compaction", func() (bool, bool) { return false, db.badger.Levels()[0].NumTables < 5 })
	require.True(t, db.Flatten(never))
	return db
}

func TestOnlyOldTablesAboveTheToleranceGetFillers(t *testing.T) {
	db := dbWithLastLevel(t)
	for name, test := range map[string]struct {
		prefix         byte
		floor          uint64
		toleratedBytes int64
	}{"old": {'s', NewestVersion, 0}, "readable": {'s', 0, 0}, "tolerated": {'s', NewestVersion, 1 << 30}, "foreign": {'m', NewestVersion, 0}} {
		db.fillers = fillerCursor{}
		db.NoteWritesForFillers(MemTableBytesMin)
		require.Equal(t, name == "old", db.Fillers(test.prefix, test.floor, test.toleratedBytes) != nil, name)
	}
}

// Otherwise, the fillers after a large state transfer make Badger block writes.
func TestLargeChangeCausesOneRoundOfFillers(t *testing.T) {
	db := dbWithLastLevel(t)
	db.NoteWritesForFillers(1 << 40)
	require.NotEmpty(t, db.Fillers('s', NewestVersion, 0))
	require.Less(t, db.fillers.dueBytes, int64(db.TableFileBytes()))
}

func TestFillersWaitForCompactions(t *testing.T) {
	db := dbWithLastLevel(t)
	defer blockCompactions(db)()
	fillLevelZero(t, db, levelZeroLagTables)
	db.fillers = fillerCursor{dueBytes: 1 << 40}
	require.Empty(t, db.Fillers('s', NewestVersion, 0), "violation of progress: fillers can make Badger block writes")
	db.NoteWritesForFillers(memTablesPerStepMax * MemTableBytesMin)
	require.NotEmpty(t, db.Fillers('s', NewestVersion, 0), "violation of boundedness: a busy store never writes fillers")
	require.Zero(t, db.fillers.writtenBytes)
}

// Another replica must be able to stage the deletion of a filler.
func TestFillersHaveValidKeys(t *testing.T) {
	require.LessOrEqual(t, len(randomKeyAfter(make([]byte, storage.KeyBytesMax+2))), storage.KeyBytesMax)
}
