package lincheck

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"

	"github.com/anishathalye/porcupine"

	"github.com/epaxos/epaxos/internal/wire"
)

// keyState is the state of one key in the model. Version 0 means that the key has never existed.
type keyState struct {
	version uint64 // version of the last change
	value   string
	deleted bool   // whether the last change was a delete
	claim   uint64 // 0 if there is none
}

func (s keyState) exists() bool { return s.version > 0 && !s.deleted }

// visibleVersion returns the version that clients see.
func (s keyState) visibleVersion() uint64 {
	if !s.exists() {
		return 0
	}
	return s.version
}

// orderedOp is an operation with its position in the order, or 0 if this is unknown.
type orderedOp struct {
	*Operation
	position int
}

// searchState is the state of a search: the key, and how many operations with a position were executed.
type searchState struct {
	keyState
	lastPosition int
}

// keyModel specifies the behavior of one key. It must not use the production code, because we want to find bugs there.
// It describes the newest format level.
func keyModel(initial keyState) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return searchState{keyState: initial} },
		Step: func(before, input, _ any) (bool, any) {
			now, operation := before.(searchState), input.(orderedOp)
			if operation.position > 0 {
				if operation.position != now.lastPosition+1 {
					return false, nil
				}
				now.lastPosition++
			}
			want, after := now.apply(&operation.Op)
			now.keyState = after
			if operation.Outcome == wire.OutcomeUnknown {
				// Accept any result; if it never took effect, the search can put it last, where nothing observes it.
				return true, now
			}
			return equalResults(&want, &operation.Result), now
		},
		Hash:              func(s any) uint64 { return s.(searchState).version },
		DescribeOperation: describeInput,
		DescribeState:     func(s any) string { return s.(searchState).String() },
	}
}

// describeInput formats an operation for Visualize. The result is part of the input, because the model needs it.
func describeInput(input, _ any) string { return describe(input.(orderedOp).Operation) }

func (s keyState) String() string {
	switch {
	case s.version == 0:
		return "nothing"
	case s.deleted:
		return fmt.Sprintf("deleted (version %d)", s.version)
	}
	return fmt.Sprintf("%.24q (version %d)", s.value, s.version)
}

// apply executes an operation. It returns the result and the new state.
func (s keyState) apply(op *wire.Op) (wire.Result, keyState) {
	switch op.Kind {
	case wire.OpGet:
		return s.readResult(wire.OpOK), s
	case wire.OpPut:
		return s.write(string(op.Value))
	case wire.OpAppend:
		return s.write(s.value + string(op.Value))
	case wire.OpDelete, wire.OpSwap, wire.OpTake:
		return s.replace(op)
	case wire.OpCompareAndSet:
		if !s.satisfies(&op.Compares[0]) {
			return s.readResult(wire.OpCompareFailed), s
		}
		return s.write(string(op.Value))
	case wire.OpClaim, wire.OpRelease:
		return s.changeClaim(op)
	default: // increment and add; transactions never get here, because keyGroup.apply splits them
		return s.increment(op)
	}
}

func (s keyState) readResult(status wire.OpStatus) wire.Result {
	return wire.Result{
		Status: status, Found: s.exists(), Value: []byte(s.value), Version: s.visibleVersion(), Claim: s.claim,
	}
}

func (s keyState) write(value string) (wire.Result, keyState) {
	after := keyState{version: s.version + 1, value: value}
	return wire.Result{Status: wire.OpOK, Found: true, Version: after.version}, after
}

func (s keyState) replace(op *wire.Op) (wire.Result, keyState) {
	result, after := wire.Result{Status: wire.OpOK, Found: s.exists()}, s
	switch {
	case op.Kind == wire.OpSwap:
		after = keyState{version: s.version + 1, value: string(op.Value)}
		result.Version = after.version
	case s.exists():
		after = keyState{version: s.version + 1, deleted: true}
		result.Version = after.version
	}
	if op.Kind != wire.OpDelete {
		result.Value = []byte(s.value)
	}
	return result, after
}

func (s keyState) changeClaim(op *wire.Op) (wire.Result, keyState) {
	switch {
	case op.Kind == wire.OpClaim && s.exists() && (s.claim == 0 || op.ClaimRank < s.claim):
		s.claim = op.ClaimRank
	case op.Kind == wire.OpRelease && s.claim == op.ClaimRank:
		s.claim = 0
	}
	return wire.Result{Status: wire.OpOK, Found: s.exists(), Version: s.visibleVersion()}, s
}

func (s keyState) increment(op *wire.Op) (wire.Result, keyState) {
	blind := op.Kind == wire.OpAdd
	var number int64
	if s.exists() {
		var err error
		if number, err = strconv.ParseInt(s.value, 10, 64); err != nil {
			result := wire.Result{Status: wire.OpWrongType, Found: true}
			if !blind {
				result.Version = s.version
			}
			return result, s
		}
	}
	if !blind && !new(big.Int).Add(big.NewInt(number), big.NewInt(op.Delta)).IsInt64() {
		return wire.Result{Status: wire.OpLimitExceeded, Found: true, Version: s.version}, s
	}
	sum := strconv.FormatInt(number+op.Delta, 10)
	result, after := s.write(sum)
	result.Value = []byte(sum)
	if blind {
		result = wire.Result{Status: wire.OpOK, Found: true}
	}
	return result, after
}

func (s keyState) satisfies(c *wire.Compare) bool {
	order := cmp.Compare(s.visibleVersion(), c.Version)
	switch c.Target {
	case wire.CompareValue:
		if !s.exists() {
			return c.Relation == wire.NotEqual
		}
		order = cmp.Compare(s.value, string(c.Value))
	case wire.CompareSize:
		order = cmp.Compare(uint64(len(s.value)), c.Version)
	case wire.CompareClaim:
		order = cmp.Compare(cmp.Or(s.claim, math.MaxUint64), c.Version)
	case wire.CompareNumber:
		number, err := int64(0), error(nil)
		if s.exists() {
			number, err = strconv.ParseInt(s.value, 10, 64)
		}
		if err != nil {
			return c.Relation == wire.NotEqual
		}
		order = cmp.Compare(number, c.Number)
	}
	return c.Relation.Holds(order)
}

// equalResults compares the parts of two results that are visible to clients. The observed result b may lack the claim,
// because the gets of splitRange do not know it.
func equalResults(a, b *wire.Result) bool {
	return a.Status == b.Status && a.Found == b.Found && a.Version == b.Version && bytes.Equal(a.Value, b.Value) &&
		(b.Claim == 0 || a.Claim == b.Claim) &&
		a.Count == b.Count && bytes.Equal(a.NextKey, b.NextKey) && slices.EqualFunc(a.Pairs, b.Pairs, equalPairs)
}

func equalPairs(a, b wire.Pair) bool {
	return bytes.Equal(a.Key, b.Key) && a.Version == b.Version && bytes.Equal(a.Value, b.Value)
}
