package wire

import (
	"fmt"
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

// ReadToken contains what a client has seen: all instances up to Deps in Epoch, and all earlier epochs, in one history of
// the cluster (rule Q4 in docs/protocol.md). The zero token is empty.
type ReadToken struct {
	History epaxos.History
	Epoch   epaxos.Epoch
	Deps    epaxos.Dependencies
}

// Merge extends the token, so that other is covered as well. The memory of other might be reused. If the histories
// differ, the later one is used.
func (t *ReadToken) Merge(other ReadToken) {
	switch {
	case other.History != t.History:
		if other.History > t.History {
			*t = other
		}
	case other.Epoch > t.Epoch:
		*t = other
	case other.Epoch == t.Epoch && len(other.Deps) == len(t.Deps):
		t.Deps.Raise(other.Deps)
	}
}

// SnapshotID identifies a snapshot by its instance and the history of the cluster.
type SnapshotID struct {
	History  epaxos.History
	Instance epaxos.InstanceID
}

func (id SnapshotID) IsZero() bool { return id == SnapshotID{} }

// String returns the history and the instance, separated by a slash.
func (id SnapshotID) String() string { return fmt.Sprintf("%v/%v", id.History, id.Instance) }

// AppendSnapshotID appends [history, instance].
func AppendSnapshotID(dst []byte, id SnapshotID) []byte {
	e := newEncoder(dst)
	e.array(2)
	e.history(id.History)
	e.instance(id.Instance)
	return e.finish()
}

// DecodeSnapshotID decodes the output of AppendSnapshotID.
func DecodeSnapshotID(body []byte) (SnapshotID, error) {
	return decode("SnapshotID", body, func(d *decoder) SnapshotID {
		d.exactFields("snapshot", 2)
		return SnapshotID{History: d.history(), Instance: d.instance("instance")}
	})
}

// AppendReadToken appends [history, epoch, [slots...]].
func AppendReadToken(dst []byte, t *ReadToken) []byte {
	e := newEncoder(dst)
	e.array(3)
	e.history(t.History)
	e.uint(uint64(t.Epoch))
	e.dependencies(t.Deps)
	return e.finish()
}

// DecodeReadToken decodes the output of AppendReadToken.
func DecodeReadToken(body []byte) (ReadToken, error) {
	return decode("Token", body, func(d *decoder) ReadToken {
		d.exactFields("token", 3)
		return ReadToken{
			History: d.history(), Epoch: epaxos.Epoch(d.uint("epoch", 0, math.MaxUint32)), Deps: d.dependencies("slots"),
		}
	})
}
