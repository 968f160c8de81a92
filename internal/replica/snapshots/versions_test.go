package snapshots

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// pinStore only supports pins.
type pinStore struct{ storage.Store }

func (pinStore) Pin() uint64      { return 1 }
func (pinStore) Unpin(uint64)     {}
func (pinStore) Checksum() uint64 { return 0 }

func TestRestrictedUsersPinOneTableOfVersions(t *testing.T) {
	for admin, limit := range map[bool]int{false: restrictedVersionBytesMax, true: DefaultVersionBytesMax} {
		r := NewRegistry(pinStore{}, Config{})
		overwrite := func(key string, bytes int) {
			batch := storage.Batch{Writes: []storage.Write{{Key: []byte(key), Value: make([]byte, 2000)}}}
			for ; bytes > 0; bytes -= batch.Writes[0].Bytes() {
				r.NoteSaved(&batch)
			}
			r.Expire(0)
		}
		pin := func() {
			r.AddPending(epaxos.InstanceID{}, &wire.User{Admin: admin}, epaxos.Footprint{{Mode: epaxos.Read}}, 1000)
			r.PinPending(0)
		}
		pin()                                             // without a snapshot, the meter for restricted users does not count
		overwrite("earlier", 3*restrictedVersionBytesMax) // its counter must not hide that of the next key
		r.DropAll(errReleased)
		pin()
		overwrite("key", limit*9/10)
		require.Len(t, r.Status(0), 1, "violation of progress: admin is %t", admin)
		overwrite("key", limit*4/10)
		require.Empty(t, r.Status(0), "violation of boundedness: admin is %t", admin)
	}
}

func TestSavesCountAsVersionsOfOneKey(t *testing.T) {
	const saves = 100
	r := NewRegistry(pinStore{}, Config{VersionBytesMax: saves * storage.WriteBytesOverhead})
	for i := range saves {
		r.NoteSaved(&storage.Batch{Writes: []storage.Write{{Key: fmt.Append(nil, i)}}})
		r.NoteSaved(&storage.Batch{Group: []byte("only for the log")})
	}
	require.InDelta(t, 1, r.VersionMeter().LimitFractionSince(0), 0.01, "violation of boundedness: versions of the metadata")
}
