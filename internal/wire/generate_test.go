package wire

import (
	"math"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

// These generators only create values that decoders can return. Empty lists are nil. For byte strings and dependency
// vectors, there is a difference between nil and empty.

func genNumber(minimum, limit uint64) *rapid.Generator[uint64] {
	return rapid.OneOf(
		rapid.Uint64Range(minimum, min(minimum+200, limit)),
		rapid.Uint64Range(minimum, limit),
		rapid.Just(limit),
	)
}

func drawNumber(t *rapid.T, minimum, limit uint64) uint64 {
	return genNumber(minimum, limit).Draw(t, "number")
}

func drawReplica(t *rapid.T) epaxos.ReplicaID {
	return epaxos.ReplicaID(drawNumber(t, 1, math.MaxUint32))
}

func drawInstance(t *rapid.T) epaxos.InstanceID {
	return epaxos.InstanceID{
		Epoch:   epaxos.Epoch(drawNumber(t, 1, math.MaxUint32)),
		Replica: drawReplica(t),
		Slot:    epaxos.Slot(drawNumber(t, 1, math.MaxUint64)),
	}
}

func drawSession(t *rapid.T) epaxos.SessionID {
	if rapid.Bool().Draw(t, "no session") {
		return epaxos.SessionID{}
	}
	return sampleSessionID(rapid.Byte().Draw(t, "session"))
}

func drawLineage(t *rapid.T) epaxos.LineageID {
	return epaxos.LineageID(drawNumber(t, 0, math.MaxUint64))
}

// sampleSessionID returns a fixed session ID that ends with the given byte.
func sampleSessionID(number byte) epaxos.SessionID {
	return epaxos.NewSessionID(0x01020304_05060708, [12]byte{11: number})
}

func drawBallot(t *rapid.T) epaxos.Ballot {
	if rapid.Bool().Draw(t, "first ballot") {
		return epaxos.Ballot{}
	}
	return epaxos.Ballot{Number: drawNumber(t, 1, math.MaxUint64), Replica: drawReplica(t)}
}

func drawDependencies(t *rapid.T) epaxos.Dependencies {
	if rapid.Bool().Draw(t, "unknown") {
		return nil
	}
	deps := make(epaxos.Dependencies, rapid.IntRange(0, epaxos.VotersMax).Draw(t, "voters"))
	for i := range deps {
		deps[i] = epaxos.Slot(drawNumber(t, 0, math.MaxUint64))
	}
	return deps
}

func drawBytes(t *rapid.T) []byte {
	if rapid.Bool().Draw(t, "nil") {
		return nil
	}
	return rapid.SliceOfN(rapid.Byte(), 0, 300).Draw(t, "bytes")
}

func drawString(t *rapid.T) string {
	return string(rapid.SliceOfN(rapid.Byte(), 0, 40).Draw(t, "key"))
}

// drawList draws a list with up to limit elements. An empty list is nil.
func drawList[T any](t *rapid.T, limit int, element func(*rapid.T) T) []T {
	var list []T
	for range rapid.IntRange(0, limit).Draw(t, "elements") {
		list = append(list, element(t))
	}
	return list
}

func drawChoice(t *rapid.T) *epaxos.Choice {
	if rapid.Bool().Draw(t, "no choice") {
		return nil
	}
	return &epaxos.Choice{
		KeysMax: 4, Keys: drawList(t, 4, drawString), Next: drawString(t), Bytes: int(drawNumber(t, 0, BudgetBytesMax)),
	}
}

func drawCommand(t *rapid.T) *epaxos.Command {
	return &epaxos.Command{
		Requests: drawList(t, 4, func(t *rapid.T) epaxos.Request {
			return epaxos.Request{
				Session: drawSession(t), Number: drawNumber(t, 0, math.MaxUint64), Payload: drawBytes(t),
				User:         rapid.SampledFrom([]string{"", FirstUser, "shop"}).Draw(t, "user"),
				CertIssuedAt: drawNumber(t, 0, math.MaxUint64),
				BudgetBytes:  drawNumber(t, 0, math.MaxUint64), UnixMillis: drawNumber(t, 0, math.MaxUint64),
				UnixMicros: drawNumber(t, 0, math.MaxUint64), Choice: drawChoice(t),
			}
		}),
		Footprint: drawList(t, 4, func(t *rapid.T) epaxos.Access {
			a := epaxos.Access{
				Mode:  epaxos.Mode(rapid.IntRange(int(epaxos.Read), int(epaxos.Everything)).Draw(t, "mode")),
				Space: epaxos.Space(rapid.IntRange(0, int(epaxos.SpaceSession)).Draw(t, "space")),
				Key:   drawString(t),
				Range: rapid.Bool().Draw(t, "range"),
			}
			if a.Range {
				a.End = drawString(t)
			}
			return a
		}),
	}
}

// drawValue draws a value with a kind of up to limit.
func drawValue(t *rapid.T, limit epaxos.ValueKind) epaxos.Value {
	v := epaxos.Value{Kind: epaxos.ValueKind(rapid.IntRange(1, int(limit)).Draw(t, "kind"))}
	if v.Kind == epaxos.Full {
		v.Command = drawCommand(t)
	}
	return v
}

func drawPhase(t *rapid.T) epaxos.Phase {
	return epaxos.Phase(rapid.IntRange(0, int(epaxos.Committed)).Draw(t, "phase"))
}

func drawInstances(t *rapid.T) []epaxos.InstanceID { return drawList(t, 20, drawInstance) }
