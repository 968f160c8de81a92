// Package segment stores a log in preallocated, append-only files.
//
// A log is a sequence of records with the numbers 1, 2, 3 and so on. Append writes one record and syncs it with a
// single fdatasync. After a crash, all acknowledged records are there, and at most one more.
//
// # Files
//
// The records are stored in segments. These are files of equal size, named by consecutive numbers in hexadecimal. A
// record never spans two segments. If it doesn't fit, it becomes the first record of the next segment, which is
// larger if required.
//
// A sync is only fast if no metadata of the file system must be written. Therefore, each segment is filled with zeros
// before it is used, or an old segment is renamed, which then contains records with smaller numbers. There is always
// one such spare segment after the last one. A goroutine prepares it. Another one deletes the segments that are not
// reused.
//
// # Records
//
// A record begins at a multiple of 8 bytes, with a header in little-endian order:
//
//	checksum  4  CRC-32C of the rest of the header, with a secret seed
//	length    4  of the body
//	number    8  XORed with a secret mask
//	tag       8  chosen by the caller
//	previous  8  sum of the record before
//	sum       8  checksum of the identity, of the header up to here, and of the body
//
// The sums form a chain, so that we can detect if a record is missing, has been exchanged, or belongs to a different
// log. A sum is a CRC-32C and a CRC-32 (IEEE) of the same bytes. Together, they are as good as one CRC of 64 bits,
// but can be computed faster.
//
// # The end of the log
//
// Record n+1 is not written until record n is durable. If record n is invalid, but there is a header with a larger
// number after it, record n must have been damaged. Otherwise, it was being written when the process or the machine
// stopped, and the log ends before it. Damage to the very last record looks the same. To detect it, the caller must
// remember elsewhere which record was durable, and pass this number to Open.
//
// Bodies remain behind the end of the log, in a reused segment or after a crash, and users choose their bytes. If these
// could pass for a header, a healthy log would look damaged. So the seed and the mask are derived from a secret (rule
// S11). One header reveals both, so users must never see one. A checksum of 32 bits alone is not enough, because a
// segment has millions of positions.
//
// Legacy headers have no mask, and the identity as their seed. They are only accepted at the beginning of a segment and
// as the successor of another one, and are no evidence of damage.
//
// Like SQLite and PostgreSQL, we assume that an interrupted write does not change other bytes of its sector.
package segment
