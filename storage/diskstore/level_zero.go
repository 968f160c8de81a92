package diskstore

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"golang.org/x/sys/unix"
)

// This file keeps Badger 4.9.6 from merging tables within level 0. Such a merge can bring deleted keys back, and takes
// up to 256 MiB (docs/decisions/0066). Badger has no option for this, but it needs four tables that are older than ten
// seconds. So we let no table in level 0 get that old.

// postdateInterval is too short for Badger to flush four tables.
const postdateInterval = 100 * time.Millisecond

// touchLevelZero resets the times of the files in level 0, from which Badger takes the age of a table. It must be
// called just before Badger opens, and covers the time until keepLevelZeroNew.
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

// keepLevelZeroNew postdates the tables in level 0 until ctx ends.
func keepLevelZeroNew(ctx context.Context, db *badger.DB) error {
	level, err := findLevelZero(db)
	if err != nil {
		return err
	}
	go func() {
		for ticks := time.Tick(postdateInterval); ; {
			level.postdate()
			select {
			case <-ticks:
			case <-ctx.Done():
				return
			}
		}
	}()
	return nil
}

// levelZero points to private fields of an open database.
type levelZero struct {
	mu     *sync.RWMutex // Badger holds it while it reads the age of a table
	tables *[]*table.Table
}

// postdate moves the creation of all tables into the far future.
func (l levelZero) postdate() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range *l.tables {
		t.CreatedAt = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
}

var errBadgerVersion = errors.New("storage: this version of Badger is not supported: build the program with v4.9.6")

// findLevelZero returns errBadgerVersion if the fields have other names or types than we expect.
func findLevelZero(db any) (l levelZero, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", errBadgerVersion, r)
		}
	}()
	level := reflect.ValueOf(db).Elem().FieldByName("lc").Elem().FieldByName("levels").Index(0).Elem()
	pointerTo := func(name string) any {
		field := level.FieldByName(name)
		return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Interface()
	}
	return levelZero{pointerTo("RWMutex").(*sync.RWMutex), pointerTo("tables").(*[]*table.Table)}, nil
}
