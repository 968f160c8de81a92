package diskstore

import "errors"

// ErrStopped is returned by a store after StopAfter.
var ErrStopped = errors.New("stopped")

// StopAfter makes a store with these options fail after this number of transactions, as if the process had been
// killed.
func StopAfter(o *Options, transactions int) {
	o.step = func() error {
		if transactions--; transactions < 0 {
			return ErrStopped
		}
		return nil
	}
}

// StopAfter does the same for an open store.
func (b *Store) StopAfter(transactions int) { StopAfter(&b.opts, transactions) }

// Abandon ends the goroutines of a stopped store. It might still write to the directory, so the test should use a
// copy.
func (b *Store) Abandon() { _ = b.db.Close() }

// Dir returns the data directory.
func (b *Store) Dir() string { return b.opts.Dir }

// Impatient disables the retries of a scrub.
func (b *Store) Impatient() { b.patience = 2 }
