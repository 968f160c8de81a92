package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/wire"
)

// Which keys differ between two replicas whose checksums do.

const differentKeysMax = 5

// describeDifferentKeys compares two replicas at a new snapshot, until it has found a few keys that differ.
func describeDifferentKeys(ctx context.Context, client *clients.Client, a, b epaxos.ReplicaID) string {
	snapshot, err := client.CreateSnapshot(ctx, time.Minute)
	var keys []string
	if err == nil {
		defer snapshot.Release(ctx) //nolint:errcheck // it also expires
		keys, err = differentKeys(entriesAt(ctx, snapshot, a), entriesAt(ctx, snapshot, b))
	}
	switch {
	case len(keys) > 0:
		return fmt.Sprintf("the first keys that differ between replicas %d and %d are %s", a, b, strings.Join(keys, ", "))
	case errors.Is(err, clients.ErrForbidden):
		return "an administrator can see the keys that differ"
	case err != nil:
		return "the keys that differ were not found (try a longer --timeout): " + cli.Sanitize(err.Error())
	default:
		return fmt.Sprintf("replicas %d and %d now agree on all that a backup contains", a, b)
	}
}

// entriesAt yields all entries of a snapshot in their order, as one replica has them.
func entriesAt(ctx context.Context, s *clients.Snapshot, at epaxos.ReplicaID) iter.Seq2[wire.SnapshotEntry, error] {
	return func(yield func(wire.SnapshotEntry, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		in, out := io.Pipe()
		defer in.Close()
		go func() { out.CloseWithError(s.Save(ctx, out, clients.AtReplica(at))) }()
		errEnough := errors.New("enough")
		_, err := backup.CheckRestorable(in, func(part *wire.SnapshotPart) error {
			for _, entry := range part.Entries {
				if !yield(entry, nil) {
					return errEnough
				}
			}
			return nil
		})
		if err != nil && !errors.Is(err, errEnough) {
			yield(wire.SnapshotEntry{}, err)
		}
	}
}

// differentKeys returns the first keys that only one of two sorted sequences has, or that have different values.
func differentKeys(a, b iter.Seq2[wire.SnapshotEntry, error]) (keys []string, err error) {
	nextA, stopA := iter.Pull2(a)
	defer stopA()
	nextB, stopB := iter.Pull2(b)
	defer stopB()
	x, errA, hasX := nextA()
	y, errB, hasY := nextB()
	for (hasX || hasY) && errA == nil && errB == nil && len(keys) < differentKeysMax {
		order := bytes.Compare(x.Key, y.Key)
		switch {
		case !hasY || hasX && order < 0:
			keys = append(keys, formatStoredKey(x.Key))
			x, errA, hasX = nextA()
		case !hasX || order > 0:
			keys = append(keys, formatStoredKey(y.Key))
			y, errB, hasY = nextB()
		default:
			if !bytes.Equal(x.Value, y.Value) {
				keys = append(keys, formatStoredKey(x.Key))
			}
			x, errA, hasX = nextA()
			y, errB, hasY = nextB()
		}
	}
	return keys, errors.Join(errA, errB)
}

// formatStoredKey names a key of the store, whose first byte is its space.
func formatStoredKey(key []byte) string {
	switch epaxos.Space(key[0]) {
	case epaxos.SpaceState:
		return fmt.Sprintf("%.80q", key[1:])
	case epaxos.SpaceTombstones:
		return fmt.Sprintf("the deleted key %.80q", key[1:])
	case epaxos.SpaceTimers:
		return fmt.Sprintf("the TTL of %.80q", key[1:])
	case epaxos.SpaceIndex:
		return fmt.Sprintf("the entry %.80q of the index", key[1:])
	case epaxos.SpaceSession:
		return "a record of a session"
	default:
		return fmt.Sprintf("the internal key %.80q", key[1:])
	}
}
