package data

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// This file has what export and import share.

// record is a key that is exported or imported.
type record struct {
	key           string
	value         []byte
	expires       time.Time     // zero if it has no TTL
	ttl           time.Duration // set if expires only follows from the time of the import
	leftOutReason string        // why it cannot be carried over, or ""
}

// recordSource passes records to emit, until there are no more or emit returns an error.
type recordSource func(ctx context.Context, emit func(record) error) error

// reasonLeased is why we leave out keys with a lease. Without their holder, locks would never be released.
const reasonLeased = "attached to a lease"

// recordJSON is a line of an export.
type recordJSON struct {
	Key kvjson.Key `json:"key"`
	kvjson.Value
	Expires time.Time `json:"expires,omitzero"`
}

// The first and the last line of an export have these values, and an empty key. They have the form of all other lines,
// so that filters for jq accept them. Both contain the same words, so that a filter such as grep keeps both or neither.
const (
	exportBeginMark = "(epaxos export ...)"
	exportEndMark   = "(... epaxos export)"
)

// addBulkFlags adds the flags of the connection.
func addBulkFlags(c *cli.ClientFlags, cmd *cobra.Command) {
	c.AddFlags(cmd, bulkTimeout)
	c.DialTimeout = cli.TimeoutDefault
	c.UseTimeoutPerRequest(cmd)
}

// errValuesOmitted means that the values of several keys did not fit into one response.
var errValuesOmitted = errors.New("the response is incomplete")

// commitInParts commits a transaction to which add has added each record, and passes the results to visit. If the
// cluster refuses it for its size or for one of its keys, or if visit returns errValuesOmitted, the two halves follow
// as transactions of their own. So an error names a single key, and all earlier records are done.
func commitInParts(
	ctx context.Context, newTxn func(context.Context) *clients.Txn, records []record,
	add func(*clients.Txn, *record), visit func([]record, []clients.Result) error,
) error {
	if len(records) == 0 {
		return nil
	}
	txn := newTxn(ctx)
	for i := range records {
		add(txn, &records[i])
	}
	result, err := txn.Commit()
	if err == nil {
		err = visit(records, result.Results)
	}
	switch {
	case !errors.Is(err, errValuesOmitted) && !errors.Is(err, clients.ErrInvalid) && !errors.Is(err, clients.ErrForbidden):
		return err
	case len(records) == 1:
		return fmt.Errorf("key %s: %w", cli.Sanitize(records[0].key), err)
	}
	if err := commitInParts(ctx, newTxn, records[:len(records)/2], add, visit); err != nil {
		return err
	}
	return commitInParts(ctx, newTxn, records[len(records)/2:], add, visit)
}

func addGet(txn *clients.Txn, r *record) { txn.Then(clients.OpGet(r.key)) }
