package engine

import (
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"unsafe"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/dgraph-io/ristretto/v2"
	"github.com/dgraph-io/ristretto/v2/z"
)

// This is the only file that touches private fields of Badger 4.9.6 and of its cache, ristretto 2.4.2 (decision
// "Workarounds for Badger"). findPrivateFields looks up all of them by name and type when a database opens. The methods
// below it are all that we do with them, and private_fields_test.go shows the effect of each method.

// privateFields points to the private fields of an open database, and locates those of its tables and blocks.
type privateFields struct {
	options       *badger.Options
	memTablesMu   *sync.RWMutex
	fullMemTables reflect.Value // a slice of the memory tables that wait for their flush
	idleBuffers   chan *z.Allocator

	levels         []privateLevel
	levelZeroStall *sync.Cond

	cacheHash  *func(key []byte) (hash, conflictHash uint64)
	cacheItems cacheItems

	tableIndex      fieldOffset[table.Table, *fb.TableIndex]
	tableHasFilter  fieldOffset[table.Table, bool]
	tableReferences fieldOffset[table.Table, atomic.Int32]

	blockData       fieldOffset[table.Block, []byte]
	blockEntriesEnd fieldOffset[table.Block, int]
	blockOffsets    fieldOffset[table.Block, []uint32]
	blockReferences fieldOffset[table.Block, atomic.Int32]
}

type privateLevel struct {
	mu     *sync.RWMutex
	tables *[]*table.Table
}

// cacheItems is the map inside of the block cache. Unlike the cache's own Set, its methods take effect at once.
type cacheItems interface {
	Set(*ristretto.Item[*table.Block])
	Del(hash, conflictHash uint64) (uint64, *table.Block)
}

// findPrivateFields returns errBadgerVersion if a field of a *badger.DB has another name or type than we expect.
func findPrivateFields(badgerDB any) (p *privateFields, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", errBadgerVersion, r)
		}
	}()
	db := reflect.ValueOf(badgerDB).Elem()
	cache := db.FieldByName("blockCache").Elem()
	levels := db.FieldByName("lc").Elem().FieldByName("levels")
	p = &privateFields{
		options:       fieldPointer[badger.Options](db, "opt"),
		memTablesMu:   fieldPointer[sync.RWMutex](db, "lock"),
		fullMemTables: db.FieldByName("imm"),
		idleBuffers:   *fieldPointer[chan *z.Allocator](db.FieldByName("allocPool").Elem(), "allocCh"),

		levelZeroStall: *fieldPointer[*sync.Cond](levels.Index(0).Elem(), "l0stall"),

		cacheHash:  fieldPointer[func([]byte) (uint64, uint64)](cache, "keyToHash"),
		cacheItems: exposedField(cache, "storedItems").Interface().(cacheItems),

		tableIndex:      offsetOf[table.Table, *fb.TableIndex]("_index"),
		tableHasFilter:  offsetOf[table.Table, bool]("hasBloomFilter"),
		tableReferences: offsetOf[table.Table, atomic.Int32]("ref"),

		blockData:       offsetOf[table.Block, []byte]("data"),
		blockEntriesEnd: offsetOf[table.Block, int]("entriesIndexStart"),
		blockOffsets:    offsetOf[table.Block, []uint32]("entryOffsets"),
		blockReferences: offsetOf[table.Block, atomic.Int32]("ref"),
	}
	for i := range levels.Len() {
		level := levels.Index(i).Elem()
		p.levels = append(p.levels, privateLevel{
			mu:     fieldPointer[sync.RWMutex](level, "RWMutex"),
			tables: fieldPointer[[]*table.Table](level, "tables"),
		})
	}
	p.hasFullMemTables() // panics unless the field is a slice
	return p, nil
}

// setCompactorCount sets the number of compactors that Badger starts at the end of the next Flatten.
func (p *privateFields) setCompactorCount(count int) { storeWord(&p.options.NumCompactors, count) }

// setBlockBytes sets the size of the blocks in the tables that Badger begins from now on.
func (p *privateFields) setBlockBytes(bytes int) { storeWord(&p.options.BlockSize, bytes) }

// hasFullMemTables reports whether a flush is running or waiting.
func (p *privateFields) hasFullMemTables() bool {
	p.memTablesMu.RLock()
	defer p.memTablesMu.RUnlock()
	return p.fullMemTables.Len() > 0
}

// releaseIdleBuffers frees the unused buffers for building tables, except for a number of them.
func (p *privateFields) releaseIdleBuffers(keep int) {
	for len(p.idleBuffers) > keep {
		select {
		case buffer := <-p.idleBuffers:
			buffer.Release() // it accepts nil, which the channel returns once the database is closed
		default:
		}
	}
}

// wakeStalledFlush makes a flush that waits for room in level 0 check again whether it must wait.
func (p *privateFields) wakeStalledFlush() { p.levelZeroStall.Broadcast() }

// readLevel calls read with the tables of a level, which stay in the level until read returns.
func (p *privateFields) readLevel(level int, read func([]*table.Table)) {
	l := p.levels[level]
	l.mu.RLock()
	defer l.mu.RUnlock()
	read(*l.tables)
}

// changeLevel is like readLevel, but Badger does not look at the level before change returns.
func (p *privateFields) changeLevel(level int, change func([]*table.Table)) {
	l := p.levels[level]
	l.mu.Lock()
	defer l.mu.Unlock()
	change(*l.tables)
}

// setCacheHash replaces the function that turns the key of a block into its place in the block cache.
func (p *privateFields) setCacheHash(hash func(key []byte) (hash, conflictHash uint64)) {
	storeWord(p.cacheHash, hash)
}

// cacheBlock puts a block into the block cache. Badger never evicts the block.
func (p *privateFields) cacheBlock(hash uint64, content blockContent) *table.Block {
	block := new(table.Block)
	*p.blockData.in(block) = content.entries
	*p.blockEntriesEnd.in(block) = len(content.entries)
	*p.blockOffsets.in(block) = y.BytesToU32Slice(content.offsets)
	p.blockReferences.in(block).Store(1) // ours; Badger adds its own, and ignores a block without any
	p.cacheItems.Set(&ristretto.Item[*table.Block]{Key: hash, Value: block})
	return block
}

// evictBlock removes a block from the block cache, and reports whether Badger is done with its content. Otherwise, an
// iterator is still in the block.
func (p *privateFields) evictBlock(hash uint64, block *table.Block) (isUnused bool) {
	p.cacheItems.Del(hash, 0)
	return p.blockReferences.in(block).CompareAndSwap(1, 0)
}

// indexOf returns the index with which Badger finds the block for a key.
func (p *privateFields) indexOf(t *table.Table) *fb.TableIndex { return *p.tableIndex.in(t) }

// replaceIndex makes Badger use a copy of a table's index, which includes the filter.
func (p *privateFields) replaceIndex(t *table.Table, index *fb.TableIndex) {
	storeWord(p.tableIndex.in(t), index)
}

// disableFilter makes each lookup in a table read a block.
func (p *privateFields) disableFilter(t *table.Table) { storeWord(p.tableHasFilter.in(t), false) }

// isBeingDeleted reports whether the last user of a table has released it.
func (p *privateFields) isBeingDeleted(t *table.Table) bool {
	return p.tableReferences.in(t).Load() == 0
}

// storeWord sets a field that is no larger than a pointer. Badger may be reading the field at this moment, without a
// lock. That is harmless because it works with both the old and the new value, so we hide it from the race detector.
//
//go:norace
//go:noinline
func storeWord[T any](field *T, value T) { *field = value }

// exposedField returns a private field of a struct as if it were public. It panics unless the field exists.
func exposedField(of reflect.Value, name string) reflect.Value {
	field := of.FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

// fieldPointer returns a pointer to a field of a struct. It panics unless the field exists and has the type T.
func fieldPointer[T any](of reflect.Value, name string) *T {
	return exposedField(of, name).Addr().Interface().(*T)
}

// fieldOffset locates a field of type T in each struct of type S. Reflection would be too slow for each block.
type fieldOffset[S, T any] uintptr

// offsetOf panics unless S itself has a field with this name and the type T.
func offsetOf[S, T any](name string) fieldOffset[S, T] {
	field, found := reflect.TypeFor[S]().FieldByName(name)
	if !found || len(field.Index) > 1 || field.Type != reflect.TypeFor[T]() {
		panic(fmt.Sprintf("%v has no field %s of type %v", reflect.TypeFor[S](), name, reflect.TypeFor[T]()))
	}
	return fieldOffset[S, T](field.Offset)
}

func (offset fieldOffset[S, T]) in(s *S) *T { return (*T)(unsafe.Add(unsafe.Pointer(s), offset)) }
