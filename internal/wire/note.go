package wire

import "github.com/epaxos/epaxos/epaxos"

// StagingProgress describes a state that is being staged. It contains the origin of the state, and how much of it is complete.
type StagingProgress struct {
	Origin     Origin
	Epoch      epaxos.Epoch // of the state
	EpochStart bool         // the state at the beginning of the epoch
	After      []byte       // the last staged key
	Checksum   uint64       // checksum of the staged keys
	Complete   bool         // the state is complete
}

const stagingProgressFields = 6

// AppendStagingProgress appends [origin, epoch, boundary, after, sum, whole].
func AppendStagingProgress(dst []byte, n *StagingProgress) []byte {
	e := newEncoder(dst)
	e.array(stagingProgressFields)
	e.origin(&n.Origin)
	e.uint(uint64(n.Epoch))
	e.bool(n.EpochStart)
	e.bytes(n.After)
	e.uint(n.Checksum)
	e.bool(n.Complete)
	return e.finish()
}

// DecodeStagingProgress decodes the output of AppendStagingProgress.
func DecodeStagingProgress(body []byte) (StagingProgress, error) {
	return decode("Note", body, func(d *decoder) StagingProgress {
		extra := d.minFields("array", stagingProgressFields)
		n := StagingProgress{
			Origin: d.origin(), Epoch: d.epoch("epoch"), EpochStart: d.bool("boundary"),
			After: d.bytes("after", PeerFrameMax), Checksum: d.uint64("sum"), Complete: d.bool("whole"),
		}
		d.skip(extra)
		return n
	})
}
