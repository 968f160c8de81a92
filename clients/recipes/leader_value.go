package recipes

import "github.com/epaxos/epaxos/clients"

// leaderValue is what a candidate writes to NAME/value when it wins. The key normally exists only during a term, but
// there are two exceptions. After somebody has deleted NAME/holder to force an election, the value of the previous
// leader is left over, and the winner replaces it. And the key may belong to the application, whose keys a recipe must
// not overwrite (rule F11). The lease tells the two cases apart.
//
// The methods appendRead and inspect do nothing if the receiver is nil.
type leaderValue struct {
	key             string
	value           []byte
	leftoverVersion uint64 // the version that the winner may replace; 0 if the key must not exist
}

func (v *leaderValue) mayWriteCondition() clients.Compare {
	return clients.CompareVersion(v.key, clients.Equal, v.leftoverVersion)
}

func (v *leaderValue) appendRead(ops []clients.Op) []clients.Op {
	if v == nil {
		return ops
	}
	return append(ops, clients.OpGet(v.key))
}

// inspect looks at the result of appendRead in a transaction that has not acquired the lock. changed reports that
// mayWriteCondition is different now, and that there is no leader, so that another try may succeed at once.
func (v *leaderValue) inspect(r commitResult) (changed bool, err error) {
	if v == nil {
		return false, nil
	}
	current, before := r.Results[len(r.Results)-1], v.leftoverVersion
	switch {
	case current.Found && current.Lease.IsZero():
		return false, foreignKeyError(v.key)
	case r.Results[holderResultIndex].Found:
		v.leftoverVersion = 0
		return false, nil
	}
	v.leftoverVersion = current.Version
	return v.leftoverVersion != before, nil
}
