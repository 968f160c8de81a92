package engine

import (
	"reflect"
	"sync"
	"testing"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/dgraph-io/ristretto/v2/z"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/poll"
)

// These tests show that each private field means what we take it for. They use Badger without our workarounds, and
// observe it through its public API.

func privateFieldsOf(t *testing.T, db rawDB) *privateFields {
	p, err := findPrivateFields(db.DB)
	must(t, err)
	return p
}

// rawWithTable returns a database with one table, which has the key "k".
func rawWithTable(t *testing.T) (db rawDB, p *privateFields, only *table.Table) {
	db = rawWithKey(t)
	must(t, db.Close())
	db = openRaw(t, db.options)
	p = privateFieldsOf(t, db)
	p.readLevel(0, func(tables []*table.Table) { only = tables[0] })
	return db, p, only
}

// fillMemTable writes until Badger begins another memory table.
func (db rawDB) fillMemTable() {
	for range MemTableBytesMin/100_000 + 1 {
		db.set("filler", make([]byte, 100_000))
	}
}

func TestOtherFieldsOfBadgerAreRefused(t *testing.T) {
	for _, db := range []any{&struct{}{}, &struct{ blockCache, lc *struct{} }{&struct{}{}, &struct{}{}}} {
		_, err := findPrivateFields(db)
		require.ErrorIs(t, err, errBadgerVersion)
	}
	type level struct{ tables []int }
	require.Panics(t, func() { fieldPointer[[]*table.Table](reflect.ValueOf(&level{tables: nil}).Elem(), "tables") })
	require.Panics(t, func() { offsetOf[level, []*table.Table]("tables") })
	require.Panics(t, func() { offsetOf[level, []int]("other") })
	require.Panics(t, func() { offsetOf[struct{ *level }, []int]("tables") })
}

func TestPrivateOptions(t *testing.T) {
	db := rawWithKey(t)
	p := privateFieldsOf(t, db)
	p.setCompactorCount(3)
	p.setBlockBytes(123)
	require.Equal(t, 3, db.Opts().NumCompactors)
	require.Equal(t, 123, db.Opts().BlockSize)
}

func TestPrivateLevels(t *testing.T) {
	db, p, only := rawWithTable(t)
	require.Len(t, p.levels, len(db.Levels()))
	require.Equal(t, db.Tables()[0].ID, only.ID())
	p.changeLevel(0, func(tables []*table.Table) {
		require.Equal(t, []*table.Table{only}, tables)
		require.False(t, p.levels[0].mu.TryRLock())
	})
	require.Equal(t, sync.Locker(p.levels[0].mu), p.levelZeroStall.L)
}

// A flush waits while level 0 is full. It only notices room that no compaction has made when we wake it.
func TestPrivateMemTablesAndStall(t *testing.T) {
	db := openRaw(t, rawOptions(t.TempDir()).WithNumLevelZeroTables(1).WithNumLevelZeroTablesStall(2))
	p := privateFieldsOf(t, db)
	require.False(t, p.hasFullMemTables())
	for range 4 {
		db.fillMemTable()
	}
	poll.Until(t, "a full level 0", func() (int, bool) { return len(db.Tables()), len(db.Tables()) == 2 })
	require.True(t, p.hasFullMemTables())
	storeWord(&p.options.NumLevelZeroTablesStall, 100)
	poll.Until(t, "the flushes", func() (int, bool) {
		p.wakeStalledFlush()
		return len(db.Tables()), !p.hasFullMemTables()
	})
}

// Badger itself only releases buffers after two seconds without a new table.
func TestPrivateIdleBuffers(t *testing.T) {
	db := rawWithKey(t)
	p := privateFieldsOf(t, db)
	pool := *fieldPointer[*z.AllocatorPool](reflect.ValueOf(db.DB).Elem(), "allocPool")
	idle := z.NewAllocator(1, "")
	pool.Return(idle)
	p.releaseIdleBuffers(0)
	next := pool.Get(1, "")
	defer next.Release()
	require.NotSame(t, idle, next)
}

// Badger reads the block that we put into its cache, instead of the one in the file.
func TestPrivateCacheAndBlock(t *testing.T) {
	db, p, only := rawWithTable(t)
	end, err := readTableEnd(only.Filename())
	must(t, err)
	content, err := end.blocks.read(only.Fd, 0, nil)
	must(t, err)
	copy(content.entries[len(content.entries)-len("the value"):], "our value")
	value := func() string {
		item, err := db.NewTransactionAt(NewestVersion, false).Get([]byte("k"))
		must(t, err)
		value, err := item.ValueCopy(nil)
		must(t, err)
		return string(value)
	}
	var keys []string
	p.setCacheHash(func(key []byte) (uint64, uint64) {
		keys = append(keys, string(key))
		return 7, 0
	})
	block := p.cacheBlock(7, content)
	require.Equal(t, "our value", value())
	require.Equal(t, []string{"\x00\x00\x00\x01\x00\x00\x00\x00"}, keys, "table 1, block 0")

	it := only.NewIterator(table.NOCACHE)
	it.Rewind()
	require.False(t, p.evictBlock(7, block), "an iterator is in the block")
	must(t, it.Close())
	require.True(t, p.evictBlock(7, block))
	require.Equal(t, "the value", value())
}

func TestPrivateIndexAndFilter(t *testing.T) {
	_, p, only := rawWithTable(t)
	end, err := readTableEnd(only.Filename())
	must(t, err)
	require.Equal(t, end.index.BloomFilterBytes(), p.indexOf(only).BloomFilterBytes())
	hash := y.Hash([]byte("k"))
	require.False(t, only.DoesNotHave(hash))

	filter := end.index.BloomFilterBytes()
	clear(filter[:len(filter)-1]) // the last byte is the number of hashes
	p.replaceIndex(only, end.index)
	require.True(t, only.DoesNotHave(hash))
	p.disableFilter(only)
	require.False(t, only.DoesNotHave(hash))
}

func TestPrivateReferences(t *testing.T) {
	builder := table.NewTableBuilder(table.Options{BlockSize: 1})
	defer builder.Close()
	builder.Add(y.KeyWithTs([]byte("k"), 1), y.ValueStruct{}, 0)
	_, p, _ := rawWithTable(t)
	created, err := table.CreateTable(table.NewFilename(9, t.TempDir()), builder)
	must(t, err)
	require.False(t, p.isBeingDeleted(created))
	must(t, created.DecrRef())
	require.True(t, p.isBeingDeleted(created))
}
