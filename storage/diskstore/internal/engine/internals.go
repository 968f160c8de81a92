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
	"golang.org/x/sys/unix"
)

// This file uses private fields of Badger 4.9.6 for two things that it has no option for (decision
// "Workarounds for Badger"):
//
//   - It must not merge tables within level 0, which can bring deleted keys back. A merge needs four tables that are
//     older than ten seconds, so we let none get that old.
//   - It must not keep eight unused buffers for tables, each of which grows to the size for a flush.

// startSupervisor starts a goroutine that postdates level 0 and releases idle buffers. stop is never nil.
func startSupervisor(db *badger.DB) (stop func(), err error) {
	ctx, stop := context.WithCancel(context.Background())
	b, err := findInternals(db)
	if err != nil {
		return stop, err
	}
	go func() {
		for ticks := time.Tick(supervisorInterval); ; {
			b.postdateLevelZero()
			b.releaseIdleBuffers()
			select {
			case <-ticks:
			case <-ctx.Done():
				return
			}
		}
	}()
	return stop, nil
}

// badgerInternals points to private fields of an open database.
type badgerInternals struct {
	levelZeroMu *sync.RWMutex // Badger holds it while it reads the age of a table
	levelZero   *[]*table.Table
	idleBuffers chan *z.Allocator // closed with the database
}

// findInternals returns errBadgerVersion if the fields have other names or types than we expect.
func findInternals(db any) (_ badgerInternals, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", errBadgerVersion, r)
		}
	}()
	fields := reflect.ValueOf(db).Elem()
	level := fields.FieldByName("lc").Elem().FieldByName("levels").Index(0).Elem()
	return badgerInternals{
		levelZeroMu: privateField[sync.RWMutex](level, "RWMutex"),
		levelZero:   privateField[[]*table.Table](level, "tables"),
		idleBuffers: *privateField[chan *z.Allocator](fields.FieldByName("allocPool").Elem(), "allocCh"),
	}, nil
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

// postdateLevelZero moves the creation of all tables in level 0 into the far future.
func (b badgerInternals) postdateLevelZero() {
	b.levelZeroMu.Lock()
	defer b.levelZeroMu.Unlock()
	for _, t := range *b.levelZero {
		t.CreatedAt = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
}

// touchLevelZero resets the times of the files in level 0, from which Badger takes the age of a table. It must be
// called just before Badger opens, and covers the time until startSupervisor.
func touchLevelZero(o Options, log badger.Logger) error {
	manifest, err := readManifest(o, log)
	if err != nil {
		return err
	}
	for id, t := range manifest.Tables {
		if t.Level > 0 {
			continue
		}
		// Unlike os.Chtimes, this also works if we may write the file but do not own it.
		if err := unix.Utimes(table.NewFilename(id, o.Dir), nil); err != nil {
			return fmt.Errorf("storage: set the time of table %d: %w", id, err)
		}
	}
	return nil
}
