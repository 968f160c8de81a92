// Package framemeter measures the memory for received QUIC stream frames that the application has not read yet.
//
// Flow control only limits their bytes, but quic-go keeps each frame separately. A frame of 128 bytes holds a whole
// packet buffer, and one of a single byte about 150 bytes, so a receive window of 64 KiB can take 10 MiB. quic-go has
// no limit for this, and only shows the frames to a tracer.
package framemeter

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
)

const (
	// frameBytes is the most memory that a frame takes.
	frameBytes = 1536
	// longFrameMin is the length from which a frame does not count, because the receive window covers most of its memory.
	// Only the bytes beyond all earlier frames count for this, because quic-go cuts off what it already has.
	longFrameMin = 1000
	// peakDivisor is the part of the memory for frames that stays after they were read: quic-go's map never shrinks.
	peakDivisor = 16
	// stepFrames is the resolution of a Meter, which rounds down.
	stepFrames = 32
	// runFrames is the number of frames that share an entry of Meter.runs.
	runFrames = 8
	// refusedPacketDelay is the pause after each packet with further frames above the limit. A packet can have hundreds of
	// them, and closing the connection needs another goroutine to run.
	refusedPacketDelay = time.Millisecond
)

// A Limit reports whether a connection may hold this many bytes in short frames. If not, it must begin to close the
// connection, and is not called again. It must neither block nor use the Meter.
type Limit func(bytes int) bool

// Meter counts the short frames of a connection with one stream. It is safe for concurrent use. The methods of a nil
// Meter have no effect.
type Meter struct {
	mu            sync.Mutex
	limit         Limit // nil until SetLimit
	stopped       bool
	allowed       int   // the bytes that limit has last accepted
	refused       bool  // whether limit has returned false
	readOffset    int64 // how much of the stream was read
	highestOffset int64 // the end of the highest frame
	runs          []run // the unread short frames, in the order of their arrival
	count         int   // their number
	peakCount     int
}

// run contains frames that end at or before an offset.
type run struct {
	end   int64
	count int
}

// Trace is a quic.Config.Tracer that gives each connection a Meter.
func Trace(context.Context, bool, quic.ConnectionID) qlogwriter.Trace { return &Meter{} }

// Of returns the Meter of a connection, or nil.
func Of(conn *quic.Conn) *Meter {
	m, _ := conn.QlogTrace().(*Meter)
	return m
}

// SetLimit replaces the limit. The new one is called whenever the amount changes, starting from 0.
func (m *Meter) SetLimit(limit Limit) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.limit, m.allowed = limit, 0
	m.checkLimit()
}

// Stop ends the measurement. The limit is not called after Stop has returned.
func (m *Meter) Stop() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stopped, m.runs = true, nil
}

// Reader returns a reader for the stream of the connection. Frames count until they are read through it.
func (m *Meter) Reader(stream io.Reader) io.Reader {
	if m == nil {
		return stream
	}
	return reader{stream, m}
}

type reader struct {
	stream io.Reader
	meter  *Meter
}

func (r reader) Read(p []byte) (int, error) {
	n, err := r.stream.Read(p)
	r.meter.noteRead(n)
	return n, err
}

func (m *Meter) noteRead(bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.readOffset += int64(bytes)
	done := 0
	for ; done < len(m.runs) && m.runs[done].end <= m.readOffset; done++ {
		m.count -= m.runs[done].count
	}
	if done == len(m.runs) {
		m.runs = m.runs[:0]
	} else {
		m.runs = m.runs[done:]
	}
	m.checkLimit()
}

// noteFrames counts the frames of a packet, and reports whether they are within the limit.
func (m *Meter) noteFrames(frames []qlog.Frame) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.count
	for _, frame := range frames {
		f, ok := frame.Frame.(*qlog.StreamFrame)
		if !ok || m.stopped {
			continue
		}
		end := f.Offset + f.Length
		isLong := end-max(f.Offset, m.highestOffset) >= longFrameMin
		if m.highestOffset = max(m.highestOffset, end); isLong || end <= m.readOffset {
			continue
		}
		if len(m.runs) == 0 || m.runs[len(m.runs)-1].count == runFrames {
			m.runs = append(m.runs, run{})
		}
		last := &m.runs[len(m.runs)-1]
		last.end, last.count, m.count = max(last.end, end), last.count+1, m.count+1
	}
	m.peakCount = max(m.peakCount, m.count)
	return m.count == before || m.checkLimit()
}

// checkLimit passes a change to the limit, and reports whether the amount is allowed. mu must be held.
func (m *Meter) checkLimit() bool {
	bytes := max(m.count, m.peakCount/peakDivisor) / stepFrames * stepFrames * frameBytes
	if bytes != m.allowed && m.limit != nil && !m.refused && !m.stopped {
		if m.refused = !m.limit(bytes); !m.refused {
			m.allowed = bytes
		}
	}
	return bytes <= m.allowed
}

// RecordEvent implements qlogwriter.Recorder. It runs on the goroutine that handles the packets of the connection.
func (m *Meter) RecordEvent(e qlogwriter.Event) {
	if packet, ok := e.(qlog.PacketReceived); ok && !m.noteFrames(packet.Frames) {
		time.Sleep(refusedPacketDelay)
	}
}

// AddProducer implements qlogwriter.Trace.
func (m *Meter) AddProducer() qlogwriter.Recorder { return m }

// SupportsSchemas implements qlogwriter.Trace.
func (m *Meter) SupportsSchemas(schema string) bool { return schema == qlog.EventSchema }

// Close implements qlogwriter.Recorder. The frames of a closed connection still count, because its stream keeps them.
func (m *Meter) Close() error { return nil }
