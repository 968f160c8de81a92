package workload

import (
	"fmt"

	"github.com/epaxos/epaxos/internal/wire"
)

// Spec defines the requests. Writes, Adds and Txns are percentages of all requests. The rest are gets.
//
// Without Zipf and Shared, Conflict percent of the requests use one key that all regions share. The other requests
// use keys of their own region, chosen uniformly, so Conflict is the rate at which requests interfere. With Zipf or
// Shared, these other requests use Keys keys that all regions share.
type Spec struct {
	Load       Load
	Conflict   float64 // percentage of requests that use the hot key
	Zipf       float64 // exponent of the Zipf distribution of shared keys; 0 means uniform
	Shared     bool    // regions share all keys, even if Zipf is 0
	Keys       int     // number of shared keys
	OwnKeys    int     // number of keys of each region; 0 means a million
	Writes     float64 // percentage of puts
	Adds       float64 // percentage of adds of one to a counter, see Source.NextOp
	Txns       float64 // percentage of transactions that put two keys
	ValueBytes int     // size of values in bytes, at least 16
}

const (
	ownKeysDefault = 1 << 20

	keysMax  = 10_000_000
	zipfMax  = 5
	valueMax = wire.ValueMax
)

// Validate returns an error if the Spec is invalid.
func (s *Spec) Validate() error {
	for _, share := range []float64{s.Conflict, s.Writes, s.Adds, s.Txns, s.Writes + s.Adds + s.Txns} {
		if !(share >= 0 && share <= 100) {
			return fmt.Errorf("conflicts %v %%, puts %v %%, adds %v %%, transactions %v %%: each must be 0 to 100, "+
				"and the last three together at most 100", s.Conflict, s.Writes, s.Adds, s.Txns)
		}
	}
	switch {
	case !(s.Zipf >= 0 && s.Zipf <= zipfMax):
		return fmt.Errorf("zipf %v: need an exponent from 0 to %d", s.Zipf, zipfMax)
	case s.sharesKeys() && (s.Keys < 1 || s.Keys > keysMax):
		return fmt.Errorf("%d shared keys: need 1 to %d", s.Keys, keysMax)
	case s.ValueBytes < 0 || s.ValueBytes > valueMax:
		return fmt.Errorf("values of %d bytes: need at most %d", s.ValueBytes, valueMax)
	case (s.Load.Rate > 0) == (s.Load.Clients > 0) || s.Load.Rate < 0 || s.Load.Clients < 0:
		return fmt.Errorf("load %+v: need a rate or a number of clients", s.Load)
	}
	return nil
}

func (s *Spec) sharesKeys() bool { return s.Zipf > 0 || s.Shared }
