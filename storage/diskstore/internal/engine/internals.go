package engine

import (
	"context"
	"fmt"
	"reflect"
	"sync"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/ristretto/v2/z"
)

// This file finds the private fields of Badger 4.9.6 that we need (decision "Workarounds for Badger"). Its supervisor
// uses them for three things that Badger has no option for:
//
//   - It must not merge tables within level 0, which can bring deleted keys back. A merge needs four tables that are
//     older than ten seconds, so we let none get that old.
//   - It must not keep eight unused buffers for tables, each of which grows to the size for a flush.
//   - A flush that waits for room in level 0 must notice that Badger is closing, although no compaction wakes it.

// startSupervisor starts the supervisor: a goroutine that regularly applies the workarounds of this file. It first
// calls postdateLevelZero itself.
func (b badgerInternals) startSupervisor() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	b.postdateLevelZero()
	go func() {
		for ticks := time.Tick(supervisorInterval); ; {
			select {
			case <-ticks:
			case <-ctx.Done():
				return
			}
			b.postdateLevelZero()
			b.releaseIdleBuffers()
			b.levelZeroStall.Broadcast()
		}
	}()
	return stop
}

// badgerInternals points to private fields of an open database.
type badgerInternals struct {
	levels         []badgerLevel
	idleBuffers    chan *z.Allocator // closed with the database
	compactorCount *int
	levelZeroStall *sync.Cond
	memTablesMu    *sync.RWMutex
	fullMemTables  reflect.Value // a slice of the memory tables that wait for their flush
}

type badgerLevel struct {
	mu     *sync.RWMutex // Badger also holds it while it reads the age of a table
	tables *[]*table.Table
}

// findInternals returns errBadgerVersion if the fields have other names or types than we expect.
func findInternals(db any) (b badgerInternals, err error) {
	defer catchMissingField(&err)
	fields := reflect.ValueOf(db).Elem()
	levels := fields.FieldByName("lc").Elem().FieldByName("levels")
	for i := range levels.Len() {
		level := levels.Index(i).Elem()
		b.levels = append(b.levels, badgerLevel{
			mu:     privateField[sync.RWMutex](level, "RWMutex"),
			tables: privateField[[]*table.Table](level, "tables"),
		})
	}
	b.idleBuffers = *privateField[chan *z.Allocator](fields.FieldByName("allocPool").Elem(), "allocCh")
	b.levelZeroStall = *privateField[*sync.Cond](levels.Index(0).Elem(), "l0stall")
	b.compactorCount = &privateField[badger.Options](fields, "opt").NumCompactors
	b.memTablesMu = privateField[sync.RWMutex](fields, "lock")
	b.fullMemTables = fields.FieldByName("imm")
	b.hasFullMemTables() // panics unless the field is a slice
	return b, nil
}

// hasFullMemTables reports whether a flush is running or waiting.
func (b badgerInternals) hasFullMemTables() bool {
	b.memTablesMu.RLock()
	defer b.memTablesMu.RUnlock()
	return b.fullMemTables.Len() > 0
}

// catchMissingField must be deferred. It turns the panic of a lookup into errBadgerVersion.
func catchMissingField(err *error) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("%w: %v", errBadgerVersion, r)
	}
}

// privateField returns a pointer to a field of a struct. It panics unless the field exists and has the type T.
func privateField[T any](of reflect.Value, name string) *T {
	field := of.FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Interface().(*T)
}

func (b badgerInternals) releaseIdleBuffers() {
	for len(b.idleBuffers) > idleBuffersMax {
		select {
		case buffer := <-b.idleBuffers:
			buffer.Release() // it accepts the nil of a closed channel
		default:
		}
	}
}

// postdateLevelZero moves the creation time of all tables in level 0 into the far future, so that Badger never finds
// them old enough to merge them with each other.
func (b badgerInternals) postdateLevelZero() {
	level := b.levels[0]
	level.mu.Lock()
	defer level.mu.Unlock()
	for _, t := range *level.tables {
		t.CreatedAt = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
}

// tables returns the tables of all levels. They may be deleted as soon as compactions run.
func (b badgerInternals) tables() (all []*table.Table) {
	for _, level := range b.levels {
		level.mu.RLock()
		all = append(all, *level.tables...)
		level.mu.RUnlock()
	}
	return all
}
