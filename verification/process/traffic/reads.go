package traffic

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

var readKinds = [...]struct {
	kind wire.OpKind
	name string
}{{wire.OpGet, "gets"}, {wire.OpRange, "lists"}, {wire.OpTxn, "read-only transactions"}}

// readCounts counts the successful reads.
type readCounts struct {
	all, local     [len(readKinds)]atomic.Int64
	localByReplica [epaxos.VotersMax]atomic.Int64
}

func (c *readCounts) add(op *wire.Op, reply *clients.Reply) {
	for i, read := range readKinds {
		if op.Kind != read.kind || !op.ReadsOnly() {
			continue
		}
		c.all[i].Add(1)
		if reply.Local {
			c.local[i].Add(1)
			c.localByReplica[reply.Replica-1].Add(1)
		}
	}
}

// AwaitLocalReads waits until a replica has served n more reads as a local reader.
func (l *Load) AwaitLocalReads(ctx context.Context, id epaxos.ReplicaID, n int) error {
	subject := fmt.Sprintf("as a local reader, replica %d", id)
	return l.await(ctx, n, subject, func() int { return int(l.reads.localByReplica[id-1].Load()) })
}

// CheckLocalReads returns an error unless, for each kind of read, at least a fifth was local and some were not.
func (l *Load) CheckLocalReads() error {
	for i := range readKinds {
		if all, local := l.reads.all[i].Load(), l.reads.local[i].Load(); 5*local < all || local == all {
			return fmt.Errorf("at least a fifth of each kind of read must be local, but not all: %s",
				l.DescribeLocalReads())
		}
	}
	return nil
}

// DescribeLocalReads summarizes on one line how many reads were local.
func (l *Load) DescribeLocalReads() string {
	var parts []string
	for i, read := range readKinds {
		parts = append(parts, fmt.Sprintf("%d of %d %s", l.reads.local[i].Load(), l.reads.all[i].Load(), read.name))
	}
	return strings.Join(parts, ", ") + " were local"
}
