package transport

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/hostile"
)

func TestPiecesArriveInAnyOrder(t *testing.T) {
	q := newConnectedQueue(1 << 20)
	want := [][]byte{randomBytes(5000), randomBytes(7001), randomBytes(151)}
	for i, class := range []Class{Small, Large, Bulk} {
		q.push(Flow{Class: class}, want[i])
	}
	var pieces []piece
	for q.entryCount > 0 {
		pieces = q.take(pieces, 0, 100)
	}
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(pieces), func(i, j int) { pieces[i], pieces[j] = pieces[j], pieces[i] })
	r := receiver{reassembler: reassembler{bodyBytesMax: 7001}}
	var got [][]byte
	for _, p := range pieces {
		body, err := r.addPiece(appendPiece(nil, &p)[frameHeaderBytes:])
		require.NoError(t, err)
		if body != nil {
			got = append(got, body)
		}
	}
	require.ElementsMatch(t, want, got)
	require.Zero(t, r.reassembler.usedBytes)
}

func TestIncompleteBodiesAreDropped(t *testing.T) {
	for _, pieceBytes := range []int{1, pieceBytesMax} {
		r := reassembler{bodyBytesMax: 1 << 20}
		data := make([]byte, pieceBytes)
		add := func(id uint64, offset int) *splitBody {
			complete, err := r.add(pieceHeader{id, offset, 2 * pieceBytes}, data)
			require.NoError(t, err)
			require.LessOrEqual(t, r.usedBytes, r.usedBytesMax())
			require.LessOrEqual(t, len(r.bodies), incompleteBodiesMax)
			return complete
		}
		last := uint64(0)
		for r.lastDroppedID < 3 {
			last++
			add(last, 0)
		}
		require.Nil(t, add(1, pieceBytes))
		require.NotContains(t, r.bodies, uint64(1), "the rest of a dropped body stays in memory")
		require.NotNil(t, add(last, pieceBytes))
	}
}

// FuzzPieces checks that pieces only use memory for the bytes that have arrived, and that a body consists of them.
func FuzzPieces(f *testing.F) {
	f.Add(slices.Concat(pieceFrame(1, 2, 4, "cd"), pieceFrame(2, 0, 1<<20, "x"), pieceFrame(1, 0, 4, "ab")))
	f.Add(slices.Concat(pieceFrame(1, 0, 4, "abc"), pieceFrame(1, 2, 4, "cd")))
	f.Add(pieceFrame(1, 1<<32-1, 1<<32-1, "x"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		hostile.CheckAllocations(t, 32, len(stream)+readBufferBytes/16, func() {
			r := receiver{reassembler: reassembler{bodyBytesMax: 1 << 20}}
			frames := newFrameReader(bytes.NewReader(stream), dataFrameBytesMax)
			for _, frame, err := frames.next(); err == nil; _, frame, err = frames.next() {
				body, err := r.addPiece(frame)
				if err != nil {
					return
				}
				h, data, _ := decodePiece(frame)
				if body != nil && (len(body) != h.bodyBytes || !bytes.HasPrefix(body[h.offset:], data)) {
					t.Errorf("violation of integrity: a body of %d bytes from %+v", len(body), h)
				}
			}
		})
	})
}
