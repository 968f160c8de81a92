// Package formats checks that what earlier programs have stored still opens, whole (docs/compatibility.md).
//
// Each fixture in testdata is an archive that create.sh has let a program write. It has the name of that program's
// commit, release or format level. It is never written again: if a test fails, so would an upgrade. It contains:
//
//	backup.snapshot   a backup
//	cluster/          what "epaxos init" has created, after a crash of all three replicas with unexecuted commands; the
//	                  keys of its certificates protect nothing
//	*.json            what that program has read when it saved the backup: keys, users, leases, members, and the
//	                  entries of Consul
//	replayed.json     the keys under replay/, as that program has read them after a restart of cluster/. The requests for
//	                  them are only in the logs. Fixtures before ac75e43e have neither these nor the commands of ./stock
//	history.json      the changes under history/. Only fixtures from format level 3 on have a journal, a job and an
//	                  idempotency key
//	jobs.json         the last attempt of a job in each state, with its receipt, by the name of its queue. Fixtures
//	                  before a3e9f351 only have a waiting job
//	marked.json       the changes under marked/: a final request, and an undo. Only fixtures from format level 4 on have
//	                  these, a purge, a right with a date, a key that is a lock, a job with a reason, and reverse scans
//	recurring.json    the answer to the request for a recurring job. Fixtures before 82c05b3e lack this and the next
//	five/             a second cluster, with five voters, after a crash of all while they were writing one key through
//	                  their anchor and its deputy; deputies.json names these two, and counts the acknowledged writes
//
// The programs whose directories need not open only have a backup, and the content that they support.
//
// format-3.zip is only a directory. Its logs have headers without a secret, which also remain in the directories that
// were upgraded to a later format.
//
// 82c05b3e-forced.zip only has forced/: the second of three replicas, with the key colour, right after the command
// "member force-new-cluster" of that program has made it the only member of a new lineage.
package formats
