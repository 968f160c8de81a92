package storage

// How a state is read. There is one method to scan, and all that a caller can ask of it is a field of Scan. So a
// wrapper passes a new field on without a change, and no reader has abilities that its interface does not show.

// Reader reads a state: the newest one of a Store, or that of a Snapshot.
//
// The head of a value is all of it, or at least its first HeadBytes bytes. The cost of reading a head does not depend
// on the size of its value.
type Reader interface {
	// Get returns the value of a key. The caller can keep the value.
	Get(key []byte) (value []byte, found bool, err error)
	// Head is like Get, but returns the head of the value, and the size of all of it.
	Head(key []byte) (head []byte, size int, found bool, err error)
	// Scan calls visit for each key that a scan selects. If visit returns an error, Scan stops and returns it. The
	// result is also valid after an error.
	Scan(scan Scan, visit Visitor) (ScanResult, error)
}

// Scan selects the keys in [From, To). If To is nil, there is no upper bound.
//
// Between two keys, a store may have to skip any number of entries, such as deleted keys and old versions. SkipsLeft
// and Yield are for callers who cannot wait that long.
type Scan struct {
	From, To []byte
	Reverse  bool // visit the keys in descending order, instead of ascending

	// SkipsLeft, unless it is nil, is reduced by the entries that the scan skips. When none are left, the scan may stop
	// early, see ScanResult.Rest. Several scans can share it.
	SkipsLeft *int
	// Yield, unless it is nil, is called about every 100 µs while the scan skips entries. It may sleep, so the scan must
	// hold no lock meanwhile. If it returns an error, so does an unfinished scan.
	Yield func() error
}

// ScanResult says how far a scan has come, and what it has cost.
type ScanResult struct {
	// Rest is nil, unless the scan has stopped for lack of SkipsLeft. It is then above From and below To, and the scan
	// has visited all keys below it. With Reverse, it has visited all others.
	Rest []byte
	// EntryCount is the number of entries that a store on disk has read, including those that it has skipped. A seek
	// counts as several. It depends on compactions, so it differs between replicas.
	EntryCount int
}

// Visitor is called for each key of a scan.
type Visitor func(Entry) error

// Entry is a key that a scan visits. Its bytes, and those that it loads, are only valid during the visit.
type Entry struct {
	Key  []byte
	Head []byte
	Size int                    // of the whole value
	Load func() ([]byte, error) // reads the whole value; may be nil if Head is all of it
}

// Value returns the whole value. It only calls Load if the head is not all of it.
func (e Entry) Value() ([]byte, error) {
	if len(e.Head) == e.Size {
		return e.Head, nil
	}
	return e.Load()
}

// ScanValues scans the keys in [from, to) for a caller who needs all their values.
func ScanValues(r Reader, from, to []byte, visit func(key, value []byte) error) error {
	_, err := r.Scan(Scan{From: from, To: to}, func(e Entry) error {
		value, err := e.Value()
		if err != nil {
			return err
		}
		return visit(e.Key, value)
	})
	return err
}
