// Package wire contains all encodings: messages between replicas, log groups on disk, requests and responses of
// clients, and the operations of the built-in key-value store.
//
// We use msgpack without reflection. A message is an array of fields in a fixed order, and there are no maps. One
// method of coder lists these fields and their limits, both for writing and for reading.
//
// This package does not perform I/O. Since it is not aware of the members of the cluster, the
// protocol core must check that a vector has one slot for each voter, and that a ballot belongs to a voter.
//
// All functions are safe for concurrent use.
//
// # Untrusted input
//
// Decoders must handle any input from peers, clients and disks, and must never panic. A length must be compared with
// the rest of the input before memory is allocated, and numbers must be in range. The nesting of values is limited, and
// additional data at the end is rejected. Results do not share memory with the input, except for those of DecodeOp and
// DecodeEffects. All
// errors wrap ErrMalformed and contain the message, the field and the offset.
//
// # Compatibility
//
// It is possible to append fields to an array, but we must never remove a field or change its meaning. Additional
// fields at the end are ignored by decoders. If older versions must not ignore a change, it needs a new MessageType,
// which may only be sent at a format level that all members support. A client may append at most 16 KiB.
//
// There is one exception: commands, their footprints and their operations have a fixed number of fields. If a replica
// ignored a part of a command, it would execute something else than the other replicas, and their states would
// differ.
package wire
