package replica

import (
	"cmp"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/journal"
	"github.com/epaxos/epaxos/internal/replica/watch"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The node adds the changes of each executed instance to the files of its journal, in the save that marks the instance
// as executed. Watches that are far behind, and history, read them (rules H8 to H14 of docs/internals/protocol).

// JournalConfig configures the files of the journal.
type JournalConfig struct {
	Files      storage.Journal // those of Config.Store; if it is nil, the replica keeps no changes on disk
	Exclude    []string        // prefixes of keys whose changes are not kept
	IsRestored bool            // whether the lineage has begun with a backup, and so with a gap
	BlockBytes int             // for tests; 0 is the default
	OnDamage   func(error)     // is told, in any goroutine, when a read cannot use a file; may be nil
}

// watchFromFiles returns the function with which a poll continues in the files if its next changes have left the
// memory. It returns nil if this replica keeps no files.
func (n *Node) watchFromFiles(user string, r wire.WatchRequest) func(*wire.WatchToken) watch.FileRead {
	if n.config.Journal.Files == nil {
		return nil
	}
	return func(token *wire.WatchToken) watch.FileRead {
		files := n.journalReader(user)
		if files == nil {
			return nil
		}
		hasAllSaved := token.Partial == nil && token.Delivered.Covers(&files.End.Executed)
		if !files.CanContinue(token) || hasAllSaved {
			return nil // its next changes have left the memory, and are about to be saved
		}
		return func() ([]byte, error) { return wire.AppendWatchResult(nil, new(files.Watch(&r, *token))), nil }
	}
}

// journalReader returns a reader of what is saved now, and what a user may see of it. It returns nil if the replica
// must stop.
func (n *Node) journalReader(user string) *journal.Reader {
	visibility, err := n.state.Visibility(user)
	if err != nil {
		n.fatalErr = cmp.Or(n.fatalErr, err)
		return nil
	}
	config := &n.config.Journal
	return &journal.Reader{
		Files: config.Files, Machine: n.config.Machine, LineageID: n.members.LineageID, End: n.journal.Saved(),
		Visibility: visibility, IsRestored: config.IsRestored, OnDamage: config.OnDamage,
	}
}

// addToJournal adds executed instances to the recent changes and the journal, except for those that were added before.
// The changes that the state has recorded since the last call belong to the first instance.
func (n *Node) addToJournal(ids ...epaxos.InstanceID) {
	for _, id := range ids {
		changes, origins := n.state.TakeChanges(), n.state.TakeOrigins()
		if n.watches.NoteExecuted(id.Replica, id.Slot, changes) {
			n.journal.Add(id, changes, origins)
		}
	}
}

// takeJournal returns the function that encodes the changes since the last save, for storage.Batch.Journal. They must
// be in the batch that marks their commands as executed (rule H9).
func (n *Node) takeJournal() func(storage.Referrer) []byte {
	var nextEpoch epaxos.Epoch
	if n.isEpochEnding() {
		nextEpoch = n.nextMembers.Epoch
	}
	if blocks := n.journal.Take(n.journalUnixMillis(), nextEpoch); n.keepsJournal() {
		return blocks
	}
	return nil
}

func (n *Node) keepsJournal() bool {
	return n.config.Journal.Files != nil && n.config.Machine.IsWatchable()
}

// journalUnixMillis returns the agreed time, or else that of this replica's clock. If that is behind the journal, the
// time stands still, because history skips all that precedes an old block (rule H13).
func (n *Node) journalUnixMillis() uint64 {
	unixMillis := uint64(n.timeOfDay().Milliseconds())
	if _, isAgreed := n.clock.Now(n.now); !isAgreed {
		return max(unixMillis, n.journal.Saved().UnixMillis)
	}
	return unixMillis
}
