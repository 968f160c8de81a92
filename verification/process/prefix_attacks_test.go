package process

import (
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// withTenants ends the name of an attack whose user may also write tenantCount further prefixes.
const (
	withTenants = "-of-tenants"
	tenantCount = wire.PrefixesMax - 1
)

func init() {
	attacks = append(attacks,
		attack{"txns" + withTenants, nil, []flood{tenantTxns, longKeyGets}},
		attack{withRestart + "timers" + withTenants, putTenantTimers, nil},
	)
}

// tenantPrefix has the 45 bytes of "tenants/UUID/".
func tenantPrefix(i int) string {
	return fmt.Sprintf("tenants/%.18x/", sha256.Sum256([]byte{byte(i)}))
}

// tenantTxns are large transactions with the longest announcements (rule X15).
var tenantTxns = commands(2, func(*rawConn) wire.Op {
	leased := func(int) wire.Op {
		op := put(randomKey(16), 0)
		op.Lease = epaxos.SessionID([]byte(randomKey(16)))
		return op
	}
	op := txn(wire.TxnLeaseOpsMax, leased)
	op.Else = txn(wire.TxnLeaseOpsMax, leased).Then
	for range 4 {
		op.Else = append(op.Else, put(randomKey(16), 950<<10))
	}
	for i := range tenantCount {
		p := tenantPrefix(i)
		op.Else = append(op.Else, get(p+"r"), put(p+"w", 0), wire.Op{Kind: wire.OpAdd, Key: []byte(p + "a"), Delta: 1})
	}
	return op
})

func putTenantTimers(c *rawConn) {
	writeInParallel(c, 4*tenantCount, func(n int) wire.Op { return thousandTimers(fmt.Sprint(tenantPrefix(n/4), n, "/")) })
}

// thousandTimers puts a thousand keys with a long TTL.
func thousandTimers(prefix string) wire.Op {
	return txn(1000, func(i int) wire.Op {
		op := put(fmt.Sprint(prefix, i), 0)
		op.Expiry.TTLMillis = uint64(time.Hour.Milliseconds())
		return op
	})
}
