// Package journal writes the changes that a voter executes to files, and reads them for watches and history (rules H8
// to H17 of docs/internals/protocol).
//
// A file is a sequence of blocks. Each block names the instances that were executed before and after it, and has all
// changes of those in between. So a reader can tell from the blocks alone whether it has missed something. Nothing else
// refers to the files, and nothing repairs them. A block consists of:
//
//	version    1 byte   blockVersion
//	lengths    4 + 4    of the head and of the body, in little-endian order
//	checksums  4 + 4    CRC-32C of the head, and of the body
//	head                a wire.JournalHead, with the keys
//	body                for each request a wire.JournalRequest, and then a wire.JournalEntry for each of its changes
//
// Version 1, which format level 3 has written, has no records for requests. Its entries have a part of their fields.
//
// There is no index. A search reads the heads, which are a small part of the files, and only the bodies that it needs.
//
// The package reaches the disk through storage.Journal, and uses no goroutines or clocks.
package journal
