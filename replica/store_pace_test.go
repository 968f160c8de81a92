package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// laggingStore is a store whose compactions have fallen behind.
type laggingStore struct {
	storage.Store
	rate int
}

func (s *laggingStore) WriteRateMax() int { return s.rate }

// putsOfEve lets eve send up to 20 transactions of 200 KiB per second to the first replica, and counts them. Each
// overwrites short values that are not saved yet, and empties a large one.
func (c *testCluster) putsOfEve(d time.Duration) (count int) {
	var last epaxos.ProposalID
	for end := c.now + d; c.now < end; c.runFor(50 * time.Millisecond) {
		c.nodes[0].HoldUsers(c.now, nil)
		if _, answered := c.answers[last]; answered || last == 0 {
			c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("elarge"), Value: make([]byte, 210<<10)})
			for _, valueBytes := range []int{1, 1870} {
				op := wire.Op{Kind: wire.OpTxn}
				if valueBytes > 1 {
					op.Then = append(op.Then, wire.Op{Kind: wire.OpPut, Key: []byte("elarge")})
				}
				for i := range 100 {
					key := fmt.Appendf(nil, "e%d/%d", c.now, i)
					op.Then = append(op.Then, wire.Op{Kind: wire.OpPut, Key: key, Value: make([]byte, valueBytes)})
				}
				last = c.proposeAtAs(0, "eve", op)
			}
			count++
		}
	}
	return count
}

// Rule U21.
func TestWritersYieldToALaggingStore(t *testing.T) {
	for name, test := range map[string]struct {
		lagging, rate int
		suspected     bool
		want, limit   int
	}{
		"own store":                  {0, 100 << 10, false, 2, 100 << 10},
		"another voter":              {2, 1 << 20, false, 20, 1 << 20},
		"another voter is very slow": {2, 1, false, 5, 256 << 10},
		"a suspected voter":          {2, 1, true, 80, 0},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t, 3)
			store := &laggingStore{Store: c.stores[test.lagging], rate: test.rate}
			c.configs[test.lagging].Store = store
			for i := range c.configs {
				c.configs[i].Throttle = &switchedThrottle{}
				c.start(i)
			}
			c.exchangeHellos()
			c.setUser(wire.User{Name: "eve", Write: []string{"e"}})
			c.setUser(wire.User{Name: "bob", Write: []string{"b"}})
			c.nodes[0].Suspect(c.now, 3, test.suspected)
			c.putsOfEve(time.Second)
			require.InDelta(t, test.want, c.putsOfEve(4*time.Second), 1+float64(test.want)/10,
				"violation of boundedness: eve must get the rate")
			require.Equal(t, test.limit, c.nodes[0].Status().WriteRateMax)
			id := c.proposeAtAs(0, "bob", wire.Op{Kind: wire.OpPut, Key: []byte("b")})
			c.runFor(200 * time.Millisecond)
			c.mustAnswer(id)

			store.rate = 0
			require.Greater(t, c.putsOfEve(2*time.Second), 10, "violation of progress: eve is still limited")
		})
	}
}
