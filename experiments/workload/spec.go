package workload

import (
	"fmt"

	"github.com/epaxos/epaxos/internal/wire"
)

// Spec defines the requests. The percentages of operations refer to all requests. The rest are gets.
//
// Without ZipfExponent and ShareAllKeys, ConflictPercent of the requests use one key that all regions share. The other
// requests use keys of their own region, chosen uniformly, so ConflictPercent is the rate at which requests interfere.
// With ZipfExponent or ShareAllKeys, these other requests use SharedKeyCount keys that all regions share.
type Spec struct {
	Name            string // name in reports; empty unless it is one of Standard
	Load            Load
	ConflictPercent float64 // percentage of requests that use the hot key
	ZipfExponent    float64 // exponent of the Zipf distribution of shared keys; 0 means uniform
	ShareAllKeys    bool    // whether regions share all keys, even if ZipfExponent is 0
	SharedKeyCount  int     // number of shared keys
	OwnKeyCount     int     // number of keys of each region; 0 means a million
	WritePercent    float64 // percentage of puts
	AddPercent      float64 // percentage of adds of one to a counter, see Source.NextOp
	TxnPercent      float64 // percentage of transactions that put two keys
	InsertPercent   float64 // percentage of puts of new keys, which lie between the shared ones
	ScanPercent     float64 // percentage of reads of 1 to 100 keys from a key on
	PreferLatest    bool    // whether the most popular shared keys are those that the region has inserted last
	Update          Update  // how the requests of WritePercent change their key
	ValueBytes      int     // size of values in bytes, at least 16
}

const (
	ownKeysDefault = 1 << 20

	keysMax       = 10_000_000
	zipfMax       = 5
	valueBytesMax = wire.ValueBytesMax
)

// Validate checks the ranges of the percentages and sizes, and that the load has either a rate or clients.
func (s *Spec) Validate() error {
	operations := s.WritePercent + s.AddPercent + s.TxnPercent + s.InsertPercent + s.ScanPercent
	for _, share := range []float64{
		s.ConflictPercent, s.WritePercent, s.AddPercent, s.TxnPercent, s.InsertPercent, s.ScanPercent, operations,
	} {
		if !(share >= 0 && share <= 100) {
			return fmt.Errorf("conflicts %v %%, puts %v %%, adds %v %%, transactions %v %%: each must be 0 to 100, "+
				"and all operations together at most 100", s.ConflictPercent, s.WritePercent, s.AddPercent, s.TxnPercent)
		}
	}
	switch {
	case !(s.ZipfExponent >= 0 && s.ZipfExponent <= zipfMax):
		return fmt.Errorf("zipf %v: need an exponent from 0 to %d", s.ZipfExponent, zipfMax)
	case s.sharesKeys() && (s.SharedKeyCount < 1 || s.SharedKeyCount > keysMax):
		return fmt.Errorf("%d shared keys: need 1 to %d", s.SharedKeyCount, keysMax)
	case s.ValueBytes < 0 || s.ValueBytes > valueBytesMax:
		return fmt.Errorf("values of %d bytes: need at most %d", s.ValueBytes, valueBytesMax)
	case (s.Load.Rate > 0) == (s.Load.ClientCount > 0) || s.Load.Rate < 0 || s.Load.ClientCount < 0:
		return fmt.Errorf("load %+v: need a rate or a number of clients", s.Load)
	}
	return nil
}

func (s *Spec) sharesKeys() bool { return s.ZipfExponent > 0 || s.ShareAllKeys || s.InsertPercent > 0 }
