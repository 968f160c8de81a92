package wire

import "github.com/epaxos/epaxos/epaxos"

// OpKind is the kind of an operation of the key-value store.
type OpKind uint8

const (
	OpGet OpKind = iota + 1
	OpPut
	OpDelete
	OpCompareAndSet // sets Key to Value if Compares[0] is true
	OpIncrement     // adds Delta to a decimal number, modulo 2^64; a missing key counts as 0
	OpTxn           // executes Then if all Compares are true, or else Else; cannot be nested
	OpAppend        // appends Value; a missing key counts as empty
	OpAdd           // like OpIncrement, but commutes with other additions, so it returns no value or version
	OpSwap          // sets the key to Value and returns the previous value
	OpTake          // deletes the key and returns its value
	OpRange         // reads up to Limit keys of [Key, End) in ascending order; see Options
	OpDeleteRange   // deletes up to Limit keys of [Key, End) in ascending order
	OpExpire        // sets or removes the expiry of an existing key

	OpLast = OpExpire // the newest kind; tests use all kinds up to this one
)

// RangeOptions determines what OpRange should return. At most one bit can be set.
type RangeOptions uint8

const (
	RangeKeys  RangeOptions = 1 << iota // only keys
	RangeCount                          // only the number of keys
)

// Op is a request to the key-value store, or an operation in a transaction.
type Op struct {
	Kind     OpKind
	Key      []byte
	Value    []byte
	Delta    int64
	Compares []Compare
	Then     []Op
	Else     []Op
	End      []byte // end of a range; if empty, there is no upper bound
	Limit    uint64 // for ranges; 0 is unlimited
	Options  RangeOptions
	Lease    epaxos.SessionID // for put, compare-and-set and swap: attach the key to this lease; zero if none
	Expiry   Expiry           // for the same kinds, OpAdd and OpExpire
	NoValue  bool             // for compare-and-set: do not return the current value if the comparison fails
}

// ReadsOnly reports whether the operation never changes the state.
func (op *Op) ReadsOnly() bool {
	if op.Kind != OpTxn {
		return op.Kind == OpGet || op.Kind == OpRange
	}
	for _, branch := range [][]Op{op.Then, op.Else} {
		for i := range branch {
			if !branch[i].ReadsOnly() {
				return false
			}
		}
	}
	return true
}

// Leasable reports whether operations of this kind can attach a key to a lease.
func (k OpKind) Leasable() bool { return k == OpPut || k == OpCompareAndSet || k == OpSwap }

// Expirable reports whether operations of this kind can set the expiry of a key.
func (k OpKind) Expirable() bool { return k.Leasable() || k == OpAdd || k == OpExpire }

// Ranged reports whether operations of this kind refer to the range [Key, End).
func (k OpKind) Ranged() bool { return k == OpRange || k == OpDeleteRange }

// CompareTarget is the part of a key or range that is being compared.
type CompareTarget uint8

const (
	CompareValue   CompareTarget = iota + 1 // the value; a missing key is not equal to any value
	CompareVersion                          // the version; 0 if the key is missing
	CompareCount                            // Version and the number of keys in [Key, End); only in transactions
	CompareLease                            // Value and SessionID.Key of the lease, or empty; only in transactions
	CompareNumber                           // Number and the decimal value; 0 if the key is missing; only in transactions
)

// CompareRelation is the required relation between the current and the given value or version.
type CompareRelation uint8

const (
	Equal CompareRelation = iota + 1
	NotEqual
	Less
	Greater
	LessOrEqual
	GreaterOrEqual
)

// Holds reports whether the relation is true for two values, given the result of cmp.Compare.
func (r CompareRelation) Holds(order int) bool {
	switch r {
	case Equal:
		return order == 0
	case NotEqual:
		return order != 0
	case Less:
		return order < 0
	case Greater:
		return order > 0
	case LessOrEqual:
		return order <= 0
	case GreaterOrEqual:
		return order >= 0
	}
	return false
}

// Compare is a condition on a key or a range.
type Compare struct {
	Key      []byte
	Target   CompareTarget
	Relation CompareRelation
	Value    []byte
	Version  uint64
	Number   int64
	End      []byte // for CompareCount
}

// OpStatus is the result status of an operation. It is the same on all replicas.
type OpStatus uint8

const (
	OpOK             OpStatus = iota + 1
	OpCompareFailed           // no effect; Value and Version are the current ones
	OpWrongType               // no effect, because the value is not a decimal number
	OpResultTooLarge          // it took effect, but the result is omitted because of ResultMax
	OpLimitExceeded           // no effect, because a value or the request would exceed a limit
	OpLeaseGone               // no effect, because the lease does not exist

	statusLast = OpLeaseGone
)

// These are the limits for the effects of a single request, because the request itself might be very short.
const (
	ScanMax      = 16 << 10  // keys in ranges that a request may read
	ScanWriteMax = 4 << 10   // the same for requests that write, because all replicas execute them
	GrowthMax    = 256 << 10 // bytes that a request may append, plus the size of the keys that its ranges delete
	PairOverhead = 16        // size of a pair without its key and value, counted towards ResultMax
)

// Result is the result of an Op.
//
// Each change increments the version of a key, including deletes. If a deleted key is created again, its version is
// higher than before, which ensures that no version is used twice. The version of a missing key is 0.
type Result struct {
	Status OpStatus
	// Found reports whether the key exists after the operation. For delete, swap and take, it reports whether the key
	// existed before.
	Found bool
	// Value is the value after a get, increment or failed comparison, or the value before a swap or take.
	Value []byte
	// Version is the version after the operation, or 0 if the key does not exist. For a delete, it is the version of the
	// delete itself. It is not set for additions.
	Version   uint64
	Succeeded bool // transactions: all comparisons were true
	Results   []Result
	Pairs     []Pair           // of a range
	Count     uint64           // number of keys that a range operation read, counted or deleted
	Next      []byte           // where to continue if a limit was reached, or nil
	Lease     epaxos.SessionID // lease of the key, after a get or a failed comparison; zero if there is none
	// Expires is Expiry.At of the key for a get or a failed comparison, and the previous one for swap, take and
	// OpExpire. It is 0 if there is none.
	Expires uint64
}

// Pair is a key in the result of a range read.
type Pair struct {
	Key     []byte
	Value   []byte // nil if only keys were requested
	Version uint64
}
