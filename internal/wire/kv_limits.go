package wire

import "fmt"

// LimitError tells a user which part of a request is too large. It matches ErrMalformed.
type LimitError struct {
	What        string // such as "the transaction"
	Size, Limit int
	Unit        string // such as "bytes"
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("%s has %d %s, and the limit is %d", e.What, e.Size, e.Unit, e.Limit)
}

// Is implements errors.Is.
func (e *LimitError) Is(target error) bool { return target == ErrMalformed }

// CheckBytes returns a *LimitError if something has more bytes than its limit.
func CheckBytes(what string, size, limit int) error {
	if size > limit {
		return &LimitError{what, size, limit, "bytes"}
	}
	return nil
}

// CheckLimits returns a *LimitError if a key, a value, a bound of a range or a list of a transaction is too large.
// Clients call it before they send an operation, and DecodeOp calls it for those that do not.
func (op *Op) CheckLimits() error {
	if n := len(op.Compares); n > OpsMax {
		return txnLimitError(n, "conditions")
	}
	if n := max(len(op.Then), len(op.Else)); n > OpsMax {
		return txnLimitError(n, "operations")
	}
	for i := range op.Compares {
		c := &op.Compares[i]
		if err := checkKeyAndValue(c.Target == CompareCount, c.Key, c.End, c.Value); err != nil {
			return err
		}
	}
	for _, branch := range [...][]Op{op.Then, op.Else} {
		for i := range branch {
			if err := branch[i].CheckLimits(); err != nil {
				return err
			}
		}
	}
	if n := len(op.Folders.Separator); n > KeyBytesMax {
		return CheckBytes("the separator", n, KeyBytesMax)
	}
	if op.Folders.Offset > KeyBytesMax {
		return CheckBytes("the prefix of the folders", int(op.Folders.Offset), KeyBytesMax)
	}
	return checkKeyAndValue(op.Kind.IsForRange(), op.Key, op.End, op.Value)
}

// AddDeltaMax limits what one addition adds or subtracts. Additions must commute, so they cannot fail if their sum
// overflows. With this limit, it takes more than a thousand of them to wrap a small counter around.
const AddDeltaMax = 1 << 53

// CheckAddDelta returns an error for users if the delta of an addition exceeds AddDeltaMax.
func CheckAddDelta(delta int64) error {
	if -AddDeltaMax <= delta && delta <= AddDeltaMax {
		return nil
	}
	return fmt.Errorf("an add of %d could wrap its counter around, and the limit is %d in either direction: "+
		"use an increment, which fails if the sum does not fit", delta, int64(AddDeltaMax))
}

// CheckAddDeltas calls CheckAddDelta for each addition of an operation. It leaves out an undo, which must be able to
// take back any addition in the history. Unlike CheckLimits, it is no part of DecodeOp, because logs can contain larger
// deltas.
func (op *Op) CheckAddDeltas() error {
	if op.Kind == OpAdd {
		return CheckAddDelta(op.Delta)
	}
	if op.IsUndo() {
		return nil
	}
	for _, branch := range [...][]Op{op.Then, op.Else} {
		for i := range branch {
			if err := branch[i].CheckAddDeltas(); err != nil {
				return err
			}
		}
	}
	return nil
}

func txnLimitError(n int, unit string) error { return &LimitError{"the transaction", n, OpsMax, unit} }

func checkKeyAndValue(ranged bool, key, end, value []byte) error {
	switch {
	case len(key) > KeyBytesMax && ranged:
		return CheckBytes("the prefix or start of the range "+quoteKey(key), len(key), KeyBytesMax)
	case len(key) > KeyBytesMax:
		return CheckBytes("the key "+quoteKey(key), len(key), KeyBytesMax)
	case len(end) > KeyBytesMax:
		return CheckBytes("the end of the range "+quoteKey(end), len(end), KeyBytesMax)
	case len(value) > ValueBytesMax:
		return CheckBytes("the value for the key "+quoteKey(key), len(value), ValueBytesMax)
	}
	return nil
}

// quoteKey returns enough of a key for a user to find it in a transaction.
func quoteKey(key []byte) string {
	const shownBytes = 40
	if len(key) > shownBytes {
		return fmt.Sprintf("%q...", key[:shownBytes])
	}
	return fmt.Sprintf("%q", key)
}

// These are the limits for the effects of a single request, because the request itself may be very short.
const (
	ScanKeysMax       = 16 << 10  // keys in ranges that a request may read
	WriteScanKeysMax  = 4 << 10   // replaces ScanKeysMax for requests that write, because all replicas execute them
	GrowthBytesMax    = 256 << 10 // bytes that a request may append, plus the size of the keys that its ranges delete
	PairOverheadBytes = 16        // size of a pair without its key and value, counted towards ResultBytesMax
	PairTTLBytes      = 12        // what RangeTTLs adds to that
)

const (
	// TTLMillisMax is the longest time to live of a key in milliseconds: 100 years.
	TTLMillisMax = 100 * 365 * 86400_000
	// TimersPerExpireMax is the number of timers in one ControlExpire.
	TimersPerExpireMax = 256
)
