package commands

import (
	"errors"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Keys are the keys that a call may use. Replicas execute two calls in the same order if one may write a key of the
// other, and all other calls independently. The caller needs the rights for all of them. The methods return a copy with
// further keys:
//
//	commands.Write("stock/" + item).Read("price/" + item)
type Keys struct {
	accesses epaxos.Footprint
	usesTime bool
}

// Read returns keys that may be read.
func Read(keys ...string) Keys { return Keys{}.Read(keys...) }

// Write returns keys that may be read, written and deleted.
func Write(keys ...string) Keys { return Keys{}.Write(keys...) }

// ReadPrefix is Read for all keys with a prefix.
func ReadPrefix(prefix string) Keys { return Keys{}.ReadPrefix(prefix) }

// WritePrefix is Write for all keys with a prefix.
func WritePrefix(prefix string) Keys { return Keys{}.WritePrefix(prefix) }

// Read adds keys that may be read.
func (k Keys) Read(keys ...string) Keys { return k.with(epaxos.Read, keys) }

// Write adds keys that may be read, written and deleted.
func (k Keys) Write(keys ...string) Keys { return k.with(epaxos.Write, keys) }

// ReadPrefix is Read for all keys with a prefix.
func (k Keys) ReadPrefix(prefix string) Keys { return k.withPrefix(epaxos.Read, prefix) }

// WritePrefix is Write for all keys with a prefix.
func (k Keys) WritePrefix(prefix string) Keys { return k.withPrefix(epaxos.Write, prefix) }

// WithTime allows Tx.Now and TTLs. Such a call waits briefly while the replicas do not agree on the time, and is
// refused if too many keys have a TTL.
func (k Keys) WithTime() Keys {
	k.usesTime = true
	return k
}

func (k Keys) with(mode epaxos.Mode, keys []string) Keys {
	k.accesses = slices.Grow(slices.Clip(k.accesses), len(keys))
	for _, key := range keys {
		k.accesses = append(k.accesses, epaxos.Access{Mode: mode, Key: key})
	}
	return k
}

func (k Keys) withPrefix(mode epaxos.Mode, prefix string) Keys {
	k.accesses = append(slices.Clip(k.accesses),
		epaxos.Access{Mode: mode, Range: true, Key: prefix, End: wire.PrefixEnd(prefix)})
	return k
}

// check returns an error unless the keys are within the limits of the key-value store.
func (k Keys) check() error {
	prefixes := 0
	for i := range k.accesses {
		switch a := &k.accesses[i]; {
		case len(a.Key) > wire.KeyMax:
			return fmt.Errorf("the key %.40q... has %d bytes, and the limit is %d", a.Key, len(a.Key), wire.KeyMax)
		case a.Range:
			prefixes++
		case a.Key == "":
			return errors.New("one of its keys is empty")
		}
	}
	switch {
	case len(k.accesses) == 0:
		return errors.New("it has no keys")
	case prefixes > wire.RangesMax:
		return fmt.Errorf("it has %d prefixes, and the limit is %d", prefixes, wire.RangesMax)
	}
	return nil
}
