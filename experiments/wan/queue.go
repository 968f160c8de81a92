package wan

import (
	"container/heap"
	"net/netip"
	"time"
)

// packet is a datagram in flight.
type packet struct {
	dueAt    time.Time
	sequence uint64 // order of sending; breaks ties
	payload  []byte
	addr     netip.AddrPort
	toSite   int
}

// queue contains the datagrams that a socket has in flight, ordered by their arrival time. It has no clock and is not
// safe for concurrent use.
type queue struct {
	packets  packetHeap
	sequence uint64
	bytes    int
}

// push adds a packet. first reports whether it is the next to arrive. ok is false if the queue is full.
func (q *queue) push(p packet) (first, ok bool) {
	if q.bytes+len(p.payload) > QueueBytesMax {
		return false, false
	}
	q.sequence++
	p.sequence = q.sequence
	q.bytes += len(p.payload)
	heap.Push(&q.packets, p)
	return q.packets[0].sequence == p.sequence, true
}

// popDue removes and returns the first packet if it is due.
func (q *queue) popDue(now time.Time) (packet, bool) {
	if len(q.packets) == 0 || q.packets[0].dueAt.After(now) {
		return packet{}, false
	}
	p := heap.Pop(&q.packets).(packet)
	q.bytes -= len(p.payload)
	return p, true
}

// nextDue returns when the first packet is due, or false if the queue is empty.
func (q *queue) nextDue() (time.Time, bool) {
	if len(q.packets) == 0 {
		return time.Time{}, false
	}
	return q.packets[0].dueAt, true
}

// packetHeap implements heap.Interface.
type packetHeap []packet

func (h packetHeap) Len() int { return len(h) }
func (h packetHeap) Less(i, j int) bool {
	if !h[i].dueAt.Equal(h[j].dueAt) {
		return h[i].dueAt.Before(h[j].dueAt)
	}
	return h[i].sequence < h[j].sequence
}
func (h packetHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *packetHeap) Push(x any)   { *h = append(*h, x.(packet)) }
func (h *packetHeap) Pop() any {
	old := *h
	last := old[len(old)-1]
	old[len(old)-1] = packet{}
	*h = old[:len(old)-1]
	return last
}
