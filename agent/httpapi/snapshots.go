package httpapi

import (
	"context"
	"errors"

	"github.com/epaxos/epaxos/clients"
)

type snapshot struct {
	Snapshot string `json:"snapshot"`
}

// released is the response to snapshot/release.
type released struct {
	Succeeded bool `json:"succeeded" doc:"False if a replica has not responded. It keeps the snapshot until its TTL ends."`
}

func (all operations) addSnapshots() {
	all.add("snapshot/create", "Create a snapshot to read from", createSnapshot)
	all.add("snapshot/release", "Drop a snapshot before its time to live ends", releaseSnapshot)
}

func parseSnapshotID(text string) (clients.SnapshotID, error) {
	id, err := clients.ParseSnapshotID(text)
	if err != nil || id.IsZero() { // a read would take the zero ID for none
		return id, invalidf("snapshot is %.40q, but must be the result of snapshot/create", text)
	}
	return id, nil
}

func releaseSnapshot(ctx context.Context, r *request, in snapshot) (released, error) {
	id, err := parseSnapshotID(in.Snapshot)
	if err != nil {
		return released{}, err
	}
	err = r.user.Client.OpenSnapshot(id).Release(ctx)
	if errors.Is(err, clients.ErrForbidden) || errors.Is(err, clients.ErrInvalid) || errors.Is(err, clients.ErrLineage) {
		return released{}, err
	}
	return released{Succeeded: err == nil}, nil // no error, because the other replicas may have dropped it
}

func createSnapshot(ctx context.Context, r *request, in ttlRequest) (out snapshot, _ error) {
	ttl, err := durationFromSeconds("ttl_s", in.TTL, clients.SnapshotTTLMax)
	if err != nil {
		return out, err
	}
	created, err := r.user.Client.CreateSnapshot(ctx, ttl)
	if err != nil {
		return out, err
	}
	return snapshot{created.ID().String()}, nil
}
