package sim

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// journalFiles is a storage.Journal in memory, which survives the crashes of its host. It also knows, without reading
// the files, since when they are complete (rules H8 to H10).
type journalFiles struct {
	sim     *simulator
	host    int
	rand    *rand.Rand
	isFrail bool // whether files are damaged, lost or deleted for their age

	files     []journalFile
	fileCount uint64
	isOpen    bool     // whether the next append continues the last file
	values    [][]byte // by reference; nil if it is no longer kept
	batch     *storage.Batch
	hasGap    bool             // whether a state was installed since the last epoch began
	mayLack   wire.InstanceSet // the files have the changes of all other instances that the host has saved
}

type journalFile struct {
	number   uint64
	data     []byte
	executed wire.InstanceSet // when it was last written
}

// newJournalFiles returns nil in some runs, so that watches only have the memory.
func (sim *simulator) newJournalFiles(i int) *journalFiles {
	kind := randomStream(sim.options.Seed, streamJournal, 0).IntN(5)
	if kind == 0 || sim.options.protocol != nil {
		return nil
	}
	return &journalFiles{sim: sim, host: i, rand: randomStream(sim.options.Seed, streamJournal, 1+i), isFrail: kind > 2}
}

// start returns the configuration for a new process.
func (j *journalFiles) start() replica.JournalConfig {
	if j == nil {
		return replica.JournalConfig{}
	}
	j.isOpen = false
	return replica.JournalConfig{Files: j, BlockBytes: []int{1, 200, 0}[j.rand.IntN(3)]}
}

// beginEpoch notes that an installed state has the changes of all earlier epochs, and the files may not.
func (j *journalFiles) beginEpoch(epoch epaxos.Epoch) {
	if j != nil && j.hasGap {
		j.mayLack.Merge(&wire.InstanceSet{Epoch: epoch})
		j.hasGap = false
	}
}

// save does for a batch what a store does before it makes the batch durable. If the power fails meanwhile, any part of
// the bytes may have reached the disk.
func (j *journalFiles) save(batch *storage.Batch, losesPower bool) {
	if j == nil {
		return
	}
	if group, err := wire.DecodeGroup(batch.Group); err == nil && group.Origin != nil {
		j.hasGap = true
	}
	if batch.Journal == nil {
		return
	}
	j.batch = batch
	data, executed := batch.Journal(j), j.sim.executedSet(j.host)
	if !j.isOpen || j.rand.IntN(8) == 0 {
		j.fileCount++
		j.files = append(j.files, journalFile{number: j.fileCount})
	}
	j.isOpen = true
	isFaulty := j.isFrail && j.sim.faultsActive
	if fails := isFaulty && j.rand.IntN(60) == 0; fails || losesPower {
		data, j.isOpen = data[:min(j.rand.IntN(2*len(data)), len(data))], false
		if fails {
			j.mayLack.Merge(&executed)
		}
	}
	last := &j.files[len(j.files)-1]
	last.data, last.executed = append(last.data, data...), executed
	if isFaulty && j.rand.IntN(20) == 0 {
		j.damage()
	}
}

// damage changes, shortens or deletes a file, or drops the values of references.
func (j *journalFiles) damage() {
	j.sim.report.JournalFaults++
	i := j.rand.IntN(len(j.files))
	f := &j.files[i]
	if len(f.data) == 0 {
		return
	}
	j.mayLack.Merge(&f.executed)
	j.isOpen = j.isOpen && i < len(j.files)-1 // later blocks of this file would be lost, too
	switch at := j.rand.IntN(len(f.data)); j.rand.IntN(5) {
	case 0:
		f.data = f.data[:at]
	case 1:
		j.mayLack.Merge(&j.files[len(j.files)-1].executed)
		clear(j.values)
	case 2:
		j.files = slices.Delete(j.files, i, i+1)
	default:
		f.data[at] ^= 1 << j.rand.IntN(8)
	}
}

// Before implements storage.Referrer.
func (j *journalFiles) Before(key []byte) []byte {
	value, _, _ := j.sim.hosts[j.host].disk.Get(key)
	return j.referTo(value)
}

// After implements storage.Referrer.
func (j *journalFiles) After(key, value []byte) []byte {
	isIt := func(w storage.Write) bool { return bytes.Equal(w.Key, key) && bytes.Equal(w.Value, value) }
	if !slices.ContainsFunc(j.batch.Writes, isIt) {
		return nil
	}
	return j.referTo(value)
}

func (j *journalFiles) referTo(value []byte) []byte {
	j.values = append(j.values, value)
	return binary.BigEndian.AppendUint32(nil, uint32(len(j.values)-1))
}

// Value implements storage.Journal.
func (j *journalFiles) Value(_, reference []byte) ([]byte, error) {
	if value := j.values[binary.BigEndian.Uint32(reference)]; value != nil {
		return value, nil
	}
	return nil, storage.ErrGone
}

// Files implements storage.Journal.
func (j *journalFiles) Files() (numbers []uint64) {
	for i := range j.files {
		numbers = append(numbers, j.files[i].number)
	}
	return numbers
}

// Open implements storage.Journal.
func (j *journalFiles) Open(number uint64) (*io.SectionReader, func(), error) {
	data := j.files[slices.IndexFunc(j.files, func(f journalFile) bool { return f.number == number })].data
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data))), func() {}, nil
}

// Clear implements storage.Journal.
func (j *journalFiles) Clear() error {
	j.mayLack.Merge(new(j.sim.executedSet(j.host)))
	j.files, j.isOpen = nil, false
	return nil
}

// KeepFree implements storage.Journal. The files take no space.
func (j *journalFiles) KeepFree(uint64) {}

// executedSet returns the instances that a host has executed, with the no-ops.
func (sim *simulator) executedSet(i int) wire.InstanceSet {
	h := sim.hosts[i]
	set := wire.InstanceSet{Epoch: h.order.epoch}
	for column, slot := range h.order.Executed() {
		if slot > 0 {
			set.AddRange(h.core.Membership().Voters[column], 1, slot)
		}
	}
	for _, id := range h.order.ExecutedAbove() {
		set.Add(id.Replica, id.Slot)
	}
	return set
}

// checkResync checks that a host only asks for a resync if it may lack the next change of a token.
func (sim *simulator) checkResync(i int, w *watcher) {
	token, err := wire.DecodeWatchToken(w.token)
	if j := sim.hosts[i].journal; j != nil && err == nil && token.Delivered.Covers(&j.mayLack) {
		sim.failf("watch", "r%d sends watcher %d a resync, but has all changes after %+v; its token is %+v", replicaOf(i),
			w.number, j.mayLack, token)
	}
}

// checkKeptHistory reads the whole history of an idle voter. Unless its files may have a gap, that has each write once
// and in order, with the value that it has replaced (rule H13).
func (sim *simulator) checkKeptHistory(i int) {
	h := sim.hosts[i]
	if h.journal == nil {
		return
	}
	members, _ := h.node.Members()
	request := wire.HistoryRequest{
		Through: wire.ReadToken{LineageID: members.LineageID, Epoch: members.Epoch, Deps: h.node.Status().Executed},
	}
	positions := map[string]*historyPosition{}
	for more := true; more && sim.err == nil; {
		page := sim.readHistory(i, &request)
		if page.Gap != nil {
			if h.journal.mayLack.Epoch == 0 {
				sim.failf("watch", "the history of r%d has the gap %+v, but it has lost nothing", replicaOf(i), *page.Gap)
			}
			return
		}
		for k := range page.Changes {
			sim.checkKeptChange(i, &page.Changes[k], positions)
		}
		request.Token, more = page.Token, page.More
	}
	for _, key := range sim.checker.keyHistories.keysInOrder {
		p := positions[key]
		if p == nil || p.lastOverwrite+len(p.includedAdds)+1 < len(sim.checker.keyHistories.keys[key].writes) {
			sim.failf("watch", "the history of r%d lacks a change of %q, but has no gap", replicaOf(i), key)
		}
	}
}

func (sim *simulator) readHistory(i int, request *wire.HistoryRequest) (page wire.HistoryResult) {
	node, now := sim.hosts[i].node, sim.localTime(i)
	sim.seq++
	err := node.History(now, replica.HistoryRequest{Proposal: epaxos.ProposalID(sim.seq), Request: *request})
	answers, _ := node.Execute(now)
	at := slices.IndexFunc(answers, func(a replica.Answer) bool { return a.Proposal == epaxos.ProposalID(sim.seq) })
	if err != nil || at < 0 {
		sim.failf("progress", "r%d is idle, but does not return its history: %v", replicaOf(i), err)
		return page
	}
	body, _ := answers[at].Read()
	if page, err = wire.DecodeHistoryResult(body); err != nil {
		sim.failf("integrity", "a page of history does not decode: %v", err)
	}
	return page
}

func (sim *simulator) checkKeptChange(i int, c *wire.HistoryChange, positions map[string]*historyPosition) {
	key := string(c.Key)
	history := sim.checker.keyHistories.keys[key]
	if positions[key] == nil {
		positions[key] = &historyPosition{lastOverwrite: -1, includedAdds: map[int]bool{}}
	}
	if c.Details.IsGone || c.Old != nil && c.Old.Details.IsGone {
		if sim.hosts[i].journal.mayLack.Epoch == 0 {
			sim.failf("watch", "the history of r%d lacks a value of %q, but it has lost nothing", replicaOf(i), key)
		}
		c.Value = []byte(history.writes[min(history.nextOverwrite(positions[key]), len(history.writes)-1)].value)
	}
	value, _, found := history.valueAt(positions[key])
	isOldRight := (c.Old != nil) == found && (c.Old == nil || c.Old.Details.IsGone || string(c.Old.Value) == value)
	if c.Kind != wire.WatchAdd && !isOldRight {
		sim.failf("watch", "the history of r%d says that %v has replaced %+v of %q, but it was %q", replicaOf(i),
			c.Instance, c.Old, key, value)
	}
	if reason := history.apply(positions[key], &c.WatchEvent); reason != "" {
		sim.failf("watch", "the history of r%d has %+v: %s", replicaOf(i), c.WatchEvent, reason)
	}
	sim.report.HistoryChanges++
}
