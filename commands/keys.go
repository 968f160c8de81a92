package commands

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Keys are the keys that a call may use. Replicas execute two calls in the same order if one may write a key of the
// other, and all other calls independently. The caller needs the rights for all of them. The methods return a copy with
// further keys, and a key that is repeated counts once:
//
//	commands.Write("stock/" + item).Read("price/" + item)
type Keys struct {
	lastDeclaration *declaration // copies share the earlier ones, so that a loop takes linear time
	usesTime        bool
}

// declaration is one key or range in a list.
type declaration struct {
	access   epaxos.Access
	previous *declaration
}

// Read returns keys that may be read.
func Read(keys ...string) Keys { return Keys{}.Read(keys...) }

// Write returns keys that may be read, written and deleted.
func Write(keys ...string) Keys { return Keys{}.Write(keys...) }

// ReadPrefix is Read for all keys with a prefix.
func ReadPrefix(prefix string) Keys { return Keys{}.ReadPrefix(prefix) }

// WritePrefix is Write for all keys with a prefix.
func WritePrefix(prefix string) Keys { return Keys{}.WritePrefix(prefix) }

// ReadFrom is ReadPrefix without the keys before first, see Tx.ScanFrom.
func ReadFrom(prefix, first string) Keys { return Keys{}.ReadFrom(prefix, first) }

// WriteFrom is WritePrefix without the keys before first, see Tx.ScanFrom.
func WriteFrom(prefix, first string) Keys { return Keys{}.WriteFrom(prefix, first) }

// ReadBefore is ReadPrefix for the keys before end, see Tx.ScanReverseBefore.
func ReadBefore(prefix, end string) Keys { return Keys{}.ReadBefore(prefix, end) }

// WriteBefore is WritePrefix for the keys before end, see Tx.ScanReverseBefore.
func WriteBefore(prefix, end string) Keys { return Keys{}.WriteBefore(prefix, end) }

// Read adds keys that may be read.
func (k Keys) Read(keys ...string) Keys { return k.withKeys(epaxos.Read, keys) }

// Write adds keys that may be read, written and deleted.
func (k Keys) Write(keys ...string) Keys { return k.withKeys(epaxos.Write, keys) }

// ReadPrefix is Read for all keys with a prefix.
func (k Keys) ReadPrefix(prefix string) Keys { return k.ReadFrom(prefix, "") }

// WritePrefix is Write for all keys with a prefix.
func (k Keys) WritePrefix(prefix string) Keys { return k.WriteFrom(prefix, "") }

// ReadFrom is ReadPrefix without the keys before first.
func (k Keys) ReadFrom(prefix, first string) Keys {
	return k.with(rangeFrom(epaxos.Read, prefix, first))
}

// WriteFrom is WritePrefix without the keys before first.
func (k Keys) WriteFrom(prefix, first string) Keys {
	return k.with(rangeFrom(epaxos.Write, prefix, first))
}

// ReadBefore is ReadPrefix for the keys before end. An empty end means all keys.
func (k Keys) ReadBefore(prefix, end string) Keys {
	return k.with(nonEmptyRangeBefore(epaxos.Read, prefix, end))
}

// WriteBefore is WritePrefix for the keys before end. An empty end means all keys.
func (k Keys) WriteBefore(prefix, end string) Keys {
	return k.with(nonEmptyRangeBefore(epaxos.Write, prefix, end))
}

// WithTime allows Tx.Now and TTLs. Such a call waits briefly while the replicas do not agree on the time, and is
// refused if too many keys have a TTL.
func (k Keys) WithTime() Keys {
	k.usesTime = true
	return k
}

func (k Keys) with(a epaxos.Access) Keys {
	k.lastDeclaration = &declaration{access: a, previous: k.lastDeclaration}
	return k
}

func (k Keys) withKeys(mode epaxos.Mode, keys []string) Keys {
	for _, key := range keys {
		k = k.with(epaxos.Access{Mode: mode, Key: key})
	}
	return k
}

func rangeFrom(mode epaxos.Mode, prefix, first string) epaxos.Access {
	return epaxos.Access{Mode: mode, Range: true, Key: max(prefix, first), End: wire.PrefixEnd(prefix)}
}

func rangeBefore(mode epaxos.Mode, prefix, end string) epaxos.Access {
	keys := rangeFrom(mode, prefix, "")
	if end != "" && (keys.End == "" || end < keys.End) {
		keys.End = end
	}
	return keys
}

// nonEmptyRangeBefore is rangeBefore for a declaration, which must not be empty. A page can end at a key that equals
// its prefix, and the call for the next page then finds no keys.
func nonEmptyRangeBefore(mode epaxos.Mode, prefix, end string) epaxos.Access {
	if end == prefix && end != "" {
		end += "\x00"
	}
	return rangeBefore(mode, prefix, end)
}

// footprint returns the keys in an order that does not depend on how they were declared, which may follow a map. It
// fails unless they are within the limits of the key-value store.
func (k Keys) footprint() (epaxos.Footprint, error) {
	var all epaxos.Footprint
	for d := k.lastDeclaration; d != nil; d = d.previous {
		if err := checkAccess(&d.access); err != nil {
			return nil, err
		}
		all = append(all, d.access)
	}
	slices.SortFunc(all, func(a, b epaxos.Access) int {
		return cmp.Or(compareKeys(a, b), cmp.Compare(b.Mode, a.Mode)) // a write comes first, and replaces a read
	})
	all = slices.CompactFunc(all, func(a, b epaxos.Access) bool { return compareKeys(a, b) == 0 })
	prefixes := 0
	for i := range all {
		if all[i].Range {
			prefixes++
		}
	}
	switch {
	case len(all) == 0:
		return nil, errors.New("it has no keys")
	case prefixes > wire.RangesMax:
		return nil, fmt.Errorf("it has %d prefixes, and the limit is %d", prefixes, wire.RangesMax)
	}
	return all, nil
}

// compareKeys orders accesses by their keys, with single keys before ranges.
func compareKeys(a, b epaxos.Access) int {
	switch {
	case a.Range == b.Range:
		return cmp.Or(strings.Compare(a.Key, b.Key), strings.Compare(a.End, b.End))
	case a.Range:
		return 1
	default:
		return -1
	}
}

func checkAccess(a *epaxos.Access) error {
	switch {
	case len(a.Key) > wire.KeyBytesMax:
		return fmt.Errorf("the key %.40q... has %d bytes, and the limit is %d", a.Key, len(a.Key), wire.KeyBytesMax)
	case len(a.End) > wire.KeyBytesMax:
		return fmt.Errorf("the end %.40q... has %d bytes, and the limit is %d", a.End, len(a.End), wire.KeyBytesMax)
	case !a.Range && a.Key == "":
		return errors.New("one of its keys is empty")
	case a.Range && a.End != "" && a.Key >= a.End:
		return fmt.Errorf("the range is empty: %.64q is after all keys before %.64q", a.Key, a.End)
	}
	return nil
}
