package sim

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// fingerprint is a hash of all messages and records, with their times. Two runs with the same fingerprint are the
// same, with or without a trace.
type fingerprint uint64

// add adds a number. The multiplication by an odd constant loses no bits, and the rotation moves high bits down.
func (f *fingerprint) add(v uint64) {
	*f = fingerprint(bits.RotateLeft64((uint64(*f)^v)*0x9e3779b97f4a7c15, 29))
}

// addBytes adds a byte string. We include its length, so that two strings cannot be confused with one.
func (f *fingerprint) addBytes(body []byte) {
	f.add(uint64(len(body)))
	for ; len(body) >= 8; body = body[8:] {
		f.add(binary.LittleEndian.Uint64(body))
	}
	var rest [8]byte
	copy(rest[:], body)
	f.add(binary.LittleEndian.Uint64(rest[:]))
}

type eventKind uint64

const (
	eventFrame eventKind = iota + 1
	eventSave
	eventAnswer
	eventFault
	eventStart
	eventCrash
	eventHeal
)

// hashEvent adds an event to the fingerprint.
func (sim *simulator) hashEvent(kind eventKind, where int, body []byte) {
	sim.hash.add(uint64(kind)<<32 | uint64(where))
	sim.hash.add(uint64(sim.now))
	sim.hash.addBytes(body)
}

// tracer returns the trace function of a node, or nil without a trace.
func (sim *simulator) tracer() func(string) {
	if !sim.options.Trace {
		return nil
	}
	return func(line string) { sim.tracef("%s", line) }
}

// tracef adds a line to the trace.
func (sim *simulator) tracef(format string, args ...any) {
	if sim.options.Trace {
		at := float64(sim.now.Microseconds()) / 1000
		sim.traceLines = append(sim.traceLines, fmt.Sprintf("%9.1f ", at)+fmt.Sprintf(format, args...))
	}
}
