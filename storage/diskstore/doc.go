// Package diskstore implements storage.Store in a data directory. It is not a stable API.
//
// # Files
//
// The log and the state are stored separately. The log is written with every turn and deleted soon afterwards, so it
// is stored in preallocated files of our own (package segment), which can be made durable with a single fdatasync.
// The state is stored in a Badger database (package engine), because it changes only a few times per second. Its large
// values are stored in a second log, the value log, and Badger just has pointers to them. The data directory contains:
//
//	log/       the groups, each with the checksum of the state after it; see log.go
//	values/    the value log; see values.go and collect.go
//	journal/   the changes for watches and history, on which nothing else depends; see journal.go
//	*.sst, *.mem, *.vlog, MANIFEST, KEYREGISTRY, DISCARD
//	           the Badger database
//	unverified empty; the next start must read all keys, see engine.DB.MayHaveLostKeys
//	load/      tables that a restore is building; see load.go
//	identity   text: format, cluster, replica, incarnation, and whether the replica has ever started
//	secret     random bytes, from which the keys for the headers in both logs are derived; see Store.Secret
//	mark       the highest group that is known to be durable, in two alternating slots with checksums
//	inode      text: the inode number and birth time of this very file, which reveal a copy; see copy.go
//	copied     exists while the directory may be a copy that the other replicas have not confirmed
//	lock       locked with flock(2) while a process uses the directory
//	condemned  text: why this incarnation must never start again; see Retire
//
// The first byte of a key in Badger is its kind:
//
//	m                  the meta record: format, identity, the first group that the log needs, the newest group that has
//	                   changed the state, and the groups whose states are held and kept
//	k                  the checksums and sizes of the newest and the held state; see summaries.go
//	s generation key   the state: CRC-32C of all that is stored for this key, 0 and the value, or 1 and a pointer to it;
//	                   2 marks a staged deletion; with 128 more, padding follows, see paddingBytes; an expired entry
//	                   is a deletion with padding, or a filler, see engine.DB.Fillers
//	n sequence         what is staged: in which generation, and a note
//	l                  a change that needs several transactions; see large.go
//	r, t               only deletions, see engine.DB.SpanningDeletions and TableEnd
//	0 number           the number of the newest transaction, which package engine adds
//
// # Crashes
//
// After a crash, all groups that Save has acknowledged are there, and at most one more. A batch is saved either
// completely or not at all. save.go describes how.
//
// # Versions
//
// We choose the versions of Badger's keys, so that they contain the number of the group. To see the state at a group, a
// reader can use the version of this group, provided that compaction keeps the values that newer versions replaced.
//
// # Damage
//
// If data in the directory has been lost or changed, Open or Groups returns ErrDamaged, or else the first read that
// would depend on it. The store has then failed for good, see failure.go. A replica must not vote before it has read
// all groups.
//
//   - The log detects missing, changed and exchanged records by a chain of checksums.
//   - The mark detects that the log has lost its last groups. After a power failure, the mark may be older than the
//     log, by up to groupsPerMarkSync groups. We do not notice if exactly these are lost.
//   - Each group contains the newest group that had changed the state before. So we notice if Badger has lost its last
//     transactions, which it does silently at the first record that does not fit its checksum.
//   - Transactions are numbered, so we notice if Badger has lost earlier ones with a log or a record of its manifest.
//   - We verify the manifest and the index of each table before Badger opens them, because Badger ignores such damage.
//     Badger then works with our verified copies of the indexes, and of each block that it reads.
//   - Reading a value of the state verifies its checksum. The meta record contains the end of the value log.
//   - Scrub finds damage while the store is running. It also compares all keys with the checksum in the log, which
//     detects keys that are missing or have an old value. Open does the same for a small directory or a copy.
//
// This cannot detect that the directory was erased or replaced with an older copy, because its mark would match.
// Store.IsCopy reports a copy of the files, but only the peers know whether it is old, because they remember how long
// the log was (rule S8 in docs/internals/protocol).
//
// Some failures kill the process instead of returning an error. Badger writes its files through mappings, so a full
// disk raises SIGBUS. To avoid this, Save requires a reserve of free space, and compactions half of it.
package diskstore
