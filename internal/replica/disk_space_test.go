package replica_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/sessions"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

var (
	shopPut    = wire.Op{Kind: wire.OpPut, Key: []byte("shop/b")}
	shopDelete = wire.Op{Kind: wire.OpDelete, Key: []byte("shop/a")}
)

func TestQuota(t *testing.T) {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}, Quota: 1000})
	c.put(1, "shop/a", string(make([]byte, 1000)))
	c.put(1, "other", string(make([]byte, 1000)))
	for _, op := range []wire.Op{shopPut, {Kind: wire.OpTxn, Else: []wire.Op{shopPut}}} {
		c.runFor(time.Second)
		if err := c.executeAs("shop", op); !errors.Is(err, replica.ErrQuotaExceeded) {
			t.Errorf("operation %d above the quota: %v", op.Kind, err)
		}
		c.crash(0)
		c.exchangeHellos()
	}
	c.runFor(time.Second)
	if err := errors.Join(c.executeAs("shop", shopDelete), c.executeAs("shop", shopPut)); err != nil {
		t.Error(err)
	}
}

// A key that moves from lease to lease counts once for the quota, but stays in all their lists.
func TestQuotaLimitsTheListsOfLeases(t *testing.T) {
	c := newTestCluster(t, 3)
	c.configs[0].RecordedResultBytesMax = 1000
	c.start(0)
	c.exchangeHellos()
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}, Quota: 2000})
	key := fmt.Sprintf("shop/%01000d", 0)
	var leases [4]epaxos.SessionID
	for i := range leases {
		leases[i] = sessionOf(c.lastProposal + 1)
		c.sessionOpAs("shop", leases[i], wire.SessionGrantLease)
	}
	for _, lease := range leases[:3] {
		require.Equal(t, state.Executed, c.putAs("shop", key, epaxos.SessionID{}, lease)) // at another replica
	}
	for range 2 {
		err := c.executeAs("shop", putWithLease(key, leases[3]))
		require.ErrorIs(t, err, replica.ErrQuotaExceeded, "violation of boundedness: the lists keep growing")
		c.runFor(time.Second)
		c.crash(0)
		c.exchangeHellos()
	}
	unknown := sessionOf(c.lastProposal + 100) // another replica may have granted it
	require.ErrorIs(t, c.executeAs("shop", putWithLease(key, unknown)), replica.ErrQuotaExceeded)
	require.NoError(t, c.executeAs("shop", shopPut), "without a lease")
	c.sessionOpAs("shop", leases[0], wire.SessionClose)
	c.runFor(time.Second)
	require.NoError(t, c.executeAs("shop", putWithLease(key, leases[3])))
}

// Sessions and leases stay on the disk for a day, even if an administrator deletes all keys of their user.
func TestSmallQuotaLimitsRecordsAndLists(t *testing.T) {
	const resultBytes, recordBytesMax = 1000, 64_000
	for quota, limit := range map[uint64]int{2000: recordBytesMax / 8, 20_000: 20_000, 0: recordBytesMax} {
		c := newTestCluster(t, 3)
		c.configs[0].RecordedResultBytesMax = recordBytesMax
		c.start(0)
		c.exchangeHellos()
		c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}, Quota: quota})
		key := fmt.Sprintf("shop/%0*d", resultBytes/2, 0)
		require.NoError(t, c.executeAs("shop", wire.Op{Kind: wire.OpPut, Key: shopPut.Key, Value: make([]byte, resultBytes)}))
		open := func(kind wire.SessionOpKind) epaxos.SessionID {
			id := sessionOf(c.lastProposal + 1)
			c.sessionOpAs("shop", id, kind)
			return id
		}
		record := func(number uint64) error {
			op := wire.Op{Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpGet, Key: shopPut.Key}, shopDelete}}
			request := epaxos.Request{Session: open(wire.SessionOpen), Number: number, Payload: wire.AppendOp(nil, &op), User: "shop"}
			f, _ := kv.Machine{}.Footprint(request.Payload)
			c.lastProposal++
			defer c.runFor(0)
			return c.nodes[0].Propose(c.now, newRequest(c.lastProposal, request, state.SessionFootprint(&request, f)))
		}
		requireRoom := func(bytes, each int, refusal error, add func() error) {
			added := 0
			for err := add(); !errors.Is(err, refusal); err = add() {
				require.NoError(t, err)
				added += each
				require.LessOrEqual(t, added, bytes+each, "violation of boundedness: quota %d: %v is missing", quota, refusal)
			}
			require.Greater(t, added, bytes*3/4, "violation of progress: quota %d: %v", quota, refusal)
		}
		requireRoom(limit, resultBytes, sessions.ErrTooManyRecords, func() error { return record(2) })
		requireRoom(limit, resultBytes, sessions.ErrTooManyRecords, func() error { return record(1) })
		if quota > 0 {
			requireRoom(int(quota)+limit, len(key), replica.ErrQuotaExceeded, func() error {
				return c.executeAs("shop", putWithLease(key, open(wire.SessionGrantLease)))
			})
		}
	}
}

// Each record has its own pack here, whose key takes most of the space.
func TestSparseSettlesAreLimited(t *testing.T) {
	const recordBytesMax, packBytes = 1000, 70
	c := newTestCluster(t, 3)
	c.configs[0].RecordedResultBytesMax = recordBytesMax
	c.start(0)
	c.exchangeHellos()
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}})
	session := sessionOf(c.lastProposal + 1)
	c.sessionOpAs("shop", session, wire.SessionOpen)
	propose := func(kind wire.SessionOpKind, number uint64) error {
		op := wire.SessionOp{Kind: kind, Number: number}
		c.lastProposal++
		defer c.runFor(0)
		return c.nodes[0].Propose(c.now, newRequest(c.lastProposal, epaxos.Request{
			Session: session, Payload: wire.AppendSessionOp(nil, &op), User: "shop",
		}, nil))
	}
	number := uint64(1)
	for range 2*recordBytesMax/packBytes + 1 {
		require.NoError(t, propose(wire.SessionSettle, number), "violation of progress: settle %d", number)
		number += 16
	}
	for range 2 {
		require.ErrorIs(t, propose(wire.SessionSettle, number), sessions.ErrTooManyRecords, "violation of boundedness: settles")
		c.runFor(time.Second)
		c.crash(0)
		c.exchangeHellos()
	}
	require.NoError(t, propose(wire.SessionSettle, 1), "violation of progress: a recorded outcome is refused")
	require.NoError(t, propose(wire.SessionCheckpoint, number-1))
	c.runFor(time.Second)
	require.NoError(t, propose(wire.SessionSettle, number), "violation of progress: a checkpoint frees nothing")
}

// The keys that a user deletes leave its quota, but their tombstones stay until they are collected.
func TestQuotaLimitsTombstones(t *testing.T) {
	const tombstonesMax, keyBytes = 512, 4000
	c := newTestCluster(t, 1)
	c.configs[0].TombstonesMax = tombstonesMax
	c.start(0)
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}, Quota: 10 * keyBytes})
	c.setUser(wire.User{Name: "owner", Write: []string{"s"}, Quota: 1 << 30})
	c.runFor(time.Second)
	require.NoError(t, c.executeAs("shop", wire.Op{Kind: wire.OpPut, Key: shopDelete.Key}))
	putAndDelete := func(n int) wire.Op {
		key := fmt.Appendf(nil, "shop/%0*d", keyBytes, n)
		return wire.Op{Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpPut, Key: key}, {Kind: wire.OpDelete, Key: key}}}
	}
	var err error
	for n := 0; err == nil; n++ {
		require.Less(t, n, 3*tombstonesMax, "violation of boundedness: the tombstones keep growing")
		err = c.executeAs("shop", putAndDelete(n))
	}
	require.ErrorIs(t, err, replica.ErrTooManyTombstones)
	require.NoError(t, c.executeAs("shop", shopDelete))
	require.NoError(t, c.executeAs("owner", shopPut), "violation of progress: a larger quota has the same limit")
	c.start(0) // no deletes pay for the steps of its first round
	c.runFor(4 * time.Second)
	require.NoError(t, c.executeAs("shop", putAndDelete(0)), "violation of progress: the collection is slow")
}

// smallDisk is a store whose free space the test sets.
type smallDisk struct {
	storage.Store
	freeBytes uint64
	collected bool
	relaxed   bool // whether a batch has changed the state without CollectEagerly

	headroomBytes, compactionBytes uint64
	awaitedGroup                   uint64
}

func (d *smallDisk) ReclaimWaitsFor() uint64 { return d.awaitedGroup }

func (d *smallDisk) Reclaim(keepFrom uint64) bool {
	return d.Kept() < d.awaitedGroup && d.awaitedGroup <= keepFrom
}

func (d *smallDisk) Usage() storage.Usage {
	return storage.Usage{FreeBytes: d.freeBytes, HeadroomBytes: d.headroomBytes, CompactionBytes: d.compactionBytes}
}

func (d *smallDisk) Save(b storage.Batch) error {
	d.collected = d.collected || b.CollectEagerly
	d.relaxed = d.relaxed || b.ChangesState() && !b.CollectEagerly
	return d.Store.Save(b)
}

func TestNearlyFullDisk(t *testing.T) {
	c := newTestCluster(t, 1)
	disk := c.useSmallDisks()[0]
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}})
	low := replica.ErrDiskLow
	for _, test := range []struct {
		free        uint64
		put, delete error // of a user who is not an administrator
	}{{199, low, nil}, {149, low, low}, {200, nil, nil}} {
		c.runFor(time.Second)
		disk.freeBytes, disk.collected = test.free, false
		c.runFor(time.Second)
		if disk.collected != (test.put != nil) {
			t.Errorf("%d bytes are free, and the idle store collects garbage: %v", test.free, disk.collected)
		}
		got := [...]error{
			c.executeAs("shop", shopPut), c.executeAs("shop", shopDelete), c.executeAs(wire.FirstUser, shopPut),
			c.executeAs(wire.FirstUser, shopDelete),
		}
		if want := [...]error{test.put, test.delete, test.put, nil}; got != want {
			t.Errorf("%d bytes are free: got %v, want %v", test.free, got, want)
		}
		c.setUser(wire.User{Name: "gone"})
	}
}

// useSmallDisks restarts all replicas with a reserve of 100 bytes, and ample space.
func (c *testCluster) useSmallDisks() (disks []*smallDisk) {
	for i := range c.nodes {
		disks = append(disks, &smallDisk{Store: c.stores[i], freeBytes: 200})
		c.configs[i].Store, c.configs[i].ReserveBytes = disks[i], 100
		c.start(i)
	}
	c.exchangeHellos()
	return disks
}

// Clients move to the replica with the most space, and must not fill the disks that it needs for a quorum.
func TestDisksOfAQuorumAreNotFilled(t *testing.T) {
	low := replica.ErrDiskLow
	for name, test := range map[string]struct {
		free        []uint64
		silent      epaxos.ReplicaID
		put, delete error // of a restricted user at the first replica
	}{
		"only its own":            {free: []uint64{199, 200, 200}, put: low},
		"a minority":              {free: []uint64{200, 101, 200}},
		"a minority of five":      {free: []uint64{200, 101, 200, 101, 200}},
		"a majority":              {free: []uint64{200, 101, 199}, put: low},
		"a majority of five":      {free: []uint64{200, 149, 200, 101, 149}, put: low, delete: low},
		"the full one is silent":  {free: []uint64{200, 101, 200}, silent: 2},
		"the ample one is silent": {free: []uint64{200, 199, 200}, silent: 3, put: low},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t, len(test.free))
			disks := c.useSmallDisks()
			c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}})
			c.runFor(3 * time.Second)
			for i, d := range disks {
				d.freeBytes = test.free[i]
			}
			c.runFor(100 * time.Millisecond) // much less than the interval of gossip
			if test.silent != 0 {
				c.drop = func(e epaxos.Envelope) bool { return e.From == test.silent }
				c.runFor(6 * time.Second)
			}
			require.Equal(t, test.put, c.executeAs("shop", shopPut), "violation of boundedness: a put")
			require.Equal(t, test.put != nil, c.nodes[0].Status().DiskLow)
			require.Equal(t, test.put != nil, c.pressureAt(0, 1) == admission.LowDiskSpace)
			require.Equal(t, test.delete, c.executeAs("shop", shopDelete))
			require.NoError(t, c.executeAs(wire.FirstUser, shopDelete))
			for _, d := range disks {
				d.freeBytes = 200
			}
			c.runFor(100 * time.Millisecond)
			require.NoError(t, c.executeAs("shop", shopPut))
		})
	}
}

// newClusterWithFreeBytes returns a cluster whose replicas have reported this free space.
func newClusterWithFreeBytes(t *testing.T, free ...uint64) *testCluster {
	c := newTestCluster(t, len(free))
	for i, d := range c.useSmallDisks() {
		d.freeBytes = free[i]
	}
	c.runFor(3 * time.Second)
	return c
}

// A nearly full disk causes renewals, so these must not lift the refusal.
func TestDiskLevelsOutlastAnEpoch(t *testing.T) {
	c := newClusterWithFreeBytes(t, 200, 101, 101)
	c.reconfigure(1, func(*wire.Members) {})
	for range 40 {
		c.runFor(50 * time.Millisecond)
		require.True(t, c.nodes[0].Status().DiskLow)
	}
	require.EqualValues(t, 2, c.epochs()[0])
}

func TestSpaceOfASuspectedVoterDoesNotCount(t *testing.T) {
	c := newClusterWithFreeBytes(t, 200, 199, 200)
	for _, suspected := range []bool{true, false} {
		c.nodes[0].Suspect(c.now, 3, suspected)
		require.Equal(t, suspected, c.nodes[0].Status().DiskLow)
	}
}

func TestUnknownDiskLevelCountsAsTheHighest(t *testing.T) {
	c := newClusterWithFreeBytes(t, 200, 199, 200)
	c.nodes[0].Deliver(c.now, 3, wire.FrameHeader{}, []epaxos.Message{epaxos.Gossip{Epoch: 1, DiskLevel: 255}})
	require.True(t, c.nodes[0].Status().DiskLow)
}

func TestDeferredWritesDoNotFillTheDisk(t *testing.T) {
	c := newSmallBatchCluster(t, smallBudgets, 0)
	disks := c.useSmallDisks()
	c.runFor(time.Second)
	before := c.encodedValue(0, "document")
	c.drop = func(epaxos.Envelope) bool { return true } // the first attempts end after the disk has become full
	appended := c.proposeAs(wire.FirstUser, wire.Op{Kind: wire.OpAppend, Key: []byte("document"), Value: []byte("x")})
	disks[0].freeBytes = 199
	c.runFor(100 * time.Millisecond)
	c.drop = nil
	c.runFor(3 * time.Second)
	require.ErrorIs(t, c.mustAnswer(appended).Cause, replica.ErrDiskLow, "violation of boundedness: a further attempt")
	require.True(t, c.mustAnswer(appended).Aborted)
	require.Equal(t, before, c.encodedValue(0, "document"))

	taken := c.proposeAs(wire.FirstUser, wire.Op{Kind: wire.OpTake, Key: []byte("document")})
	require.Len(t, c.awaitResult(taken).Value, documentBytes, "a deferred delete must pass")
}

// Such a home would drop deferred requests, and their senders would wait for a timeout (rule N4).
func TestNothingIsForwardedToANearlyFullDisk(t *testing.T) {
	c := newTestCluster(t, 3)
	disks := c.useSmallDisks()
	c.runFor(5 * time.Second)
	session, number, forwarded := c.openSession(0, time.Hour), uint64(0), 0
	c.drop = func(e epaxos.Envelope) bool {
		if _, ok := e.Message.(epaxos.Forward); ok && e.To == 1 {
			forwarded++
		}
		return false
	}
	conflict := func(a, b int) {
		number += 2
		c.increment(a, session, number-1)
		c.increment(b, session, number)
		c.proposeConcurrently(a, b)
		c.runFor(50 * time.Millisecond)
	}
	for i := range 30 {
		conflict(0, 1+i%2)
	}
	require.Positive(t, forwarded)
	disks[0].freeBytes, forwarded = 199, 0
	c.runFor(100 * time.Millisecond)
	conflict(1, 2)
	require.Zero(t, forwarded, "violation of progress: requests go to a home that may drop them")
}

func TestLeasesSurviveANearlyFullDisk(t *testing.T) {
	c := newTestCluster(t, 1)
	disk := c.useSmallDisks()[0]
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}})
	low := replica.ErrDiskLow
	for _, test := range []struct {
		free uint64
		kind wire.SessionOpKind
		want error
	}{
		{200, wire.SessionGrantLease, nil},
		{125, wire.SessionKeepAlive, nil}, {125, wire.SessionCheckpoint, nil}, {125, wire.SessionSettle, low},
		{124, wire.SessionKeepAlive, low}, // a flood of them must not take the space of administrators
		{125, wire.SessionClose, nil}, {125, wire.SessionGrantLease, low},
	} {
		disk.freeBytes = test.free
		c.runFor(time.Second)
		payload := wire.AppendSessionOp(nil, &wire.SessionOp{Kind: test.kind, TTLMillis: 60_000})
		c.lastProposal++
		err := c.nodes[0].Propose(c.now, newRequest(c.lastProposal, epaxos.Request{User: "shop", Session: sessionOf(1), Payload: payload}, nil))
		if !errors.Is(err, test.want) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

// The client may lose the response to the write that reaches the quota. Its retry must get the recorded result.
func TestRetryAboveQuotaGetsItsResult(t *testing.T) {
	c := newTestCluster(t, 1)
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}, Quota: 1})
	open := wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: 60_000}
	request := epaxos.Request{User: "shop", Session: sessionOf(1), Payload: wire.AppendSessionOp(nil, &open)}
	c.propose(0, request, nil)
	c.runFor(time.Second)
	request.Payload = wire.AppendOp(nil, &shopPut)
	f, _ := kv.Machine{}.Footprint(request.Payload)
	for _, test := range []struct {
		number uint64
		want   error
	}{{1, nil}, {1, nil}, {2, replica.ErrQuotaExceeded}} {
		c.lastProposal++
		request.Number = test.number
		err := c.nodes[0].Propose(c.now, newRequest(c.lastProposal, request, state.SessionFootprint(&request, f)))
		if !errors.Is(err, test.want) {
			t.Fatalf("request %d: got %v, want %v", test.number, err, test.want)
		}
		c.runFor(time.Second)
		if err == nil && len(c.mustAnswer(c.lastProposal).Result) == 0 {
			t.Errorf("request %d has no result", test.number)
		}
	}
}

func TestNewDataLeavesTheHeadroom(t *testing.T) {
	c := newTestCluster(t, 1)
	disk := c.useSmallDisks()[0]
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}})
	disk.headroomBytes, disk.compactionBytes = 3000, 1000
	low := replica.ErrDiskLow
	for _, test := range []struct {
		free        uint64
		put, delete error
	}{{3200, nil, nil}, {3199, low, nil}, {1150, low, nil}, {1149, low, low}} {
		disk.freeBytes = test.free
		c.runFor(time.Second)
		require.Equal(t, test.put, c.executeAs("shop", shopPut), "violation of boundedness: %d bytes are free", test.free)
		require.Equal(t, test.delete, c.executeAs("shop", shopDelete))
	}
}

// The store frees space in steps, and each needs the release of all earlier states. No commands come meanwhile.
func TestAbsentVoterDoesNotKeepADiskFull(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	disk := c.useSmallDisks()[0]
	c.putKeys(3, "before")
	c.runFor(3 * time.Second)
	disk.freeBytes, disk.awaitedGroup = 199, disk.LastGroup()
	c.runFor(15 * time.Second)
	require.EqualValues(t, 1, c.epochs()[0], "no voter is absent")

	c.isolate(3)
	c.put(1, "key", "after")
	c.runFor(time.Second)
	for step := range 3 {
		disk.awaitedGroup = disk.LastGroup()
		c.runFor(15 * time.Second)
		require.GreaterOrEqual(t, min(disk.Held(), disk.Kept()), disk.awaitedGroup, "violation of boundedness: old states")
		require.EqualValues(t, 2+step, c.epochs()[0])
	}
	disk.freeBytes = 200
	c.awaitReturn()
}

func TestFullCopyWaitsUntilItFits(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.useSmallDisks()[2].freeBytes = 10 * valueBytes
	c.isolate(3)
	c.overwrite(300, 20)
	c.reconfigure(0, func(*wire.Members) {}) // so that the delete alone causes no renewal
	c.runFor(time.Second)
	c.drop = nil
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	require.Contains(t, c.nodes[2].Status().Transfer.LastError, "a state transfer needs", "violation of boundedness: it has begun")
	c.submit(0, wire.Op{Kind: wire.OpDeleteRange, Key: []byte("key"), End: []byte("kez"), Limit: 1000}, false)
	c.awaitReturn()
}

// The state only grows during the absence, so the source keeps the base. Merging its changes takes more room than a
// copy.
func TestFullCopyReplacesChangesThatDoNotFit(t *testing.T) {
	c := newRenewingCluster(t, 3)
	disk := c.useSmallDisks()[2]
	disk.freeBytes = 100 * valueBytes
	c.put(0, "first", "v")
	c.runFor(3 * time.Second)
	c.isolate(3)
	c.overwrite(200, 200)
	c.drop = nil
	c.exchangeHellos()
	c.runFor(20 * time.Second)
	require.Contains(t, c.nodes[2].Status().Transfer.LastError, "a state transfer needs",
		"violation of boundedness: it has taken more changes than its disk has room for")
	disk.freeBytes = 250 * valueBytes
	c.awaitReturn()
}

// The store follows the last batch that has changed the state, and a learner installs one in every round.
func TestInstalledStateKeepsTheCollectionEager(t *testing.T) {
	c := newRenewingCluster(t, 3)
	disk := c.useSmallDisks()[2]
	disk.freeBytes, disk.headroomBytes = 1000*valueBytes, 2000*valueBytes
	c.isolate(3)
	c.overwrite(300, 20)
	disk.relaxed = false
	c.drop = nil
	c.exchangeHellos()
	c.runFor(20 * time.Second)
	c.checkSameState(0, 1, 2)
	require.False(t, disk.relaxed, "violation of progress: a nearly full disk tolerates garbage again")
}

// A batch that only has the record of a proposal also changes the state if it releases old states.
func TestReleaseKeepsTheCollectionEager(t *testing.T) {
	c := newTestCluster(t, 1)
	disk := c.useSmallDisks()[0]
	disk.freeBytes = 199
	c.runFor(time.Second)
	disk.relaxed, disk.awaitedGroup = false, disk.LastGroup()+1
	for range 20 {
		c.runFor(50 * time.Millisecond)
		require.NoError(t, c.executeAs(wire.FirstUser, shopDelete))
	}
	require.GreaterOrEqual(t, disk.Kept(), disk.awaitedGroup)
	require.False(t, disk.relaxed, "violation of progress: a nearly full disk tolerates garbage again")
}

// The state has 300 values, and 40 of them change.
func TestChangesWaitForRoomIfACopyNeedsMore(t *testing.T) {
	c := newRenewingCluster(t, 3)
	disks := c.useSmallDisks()
	for _, d := range disks {
		d.freeBytes = 1000 * valueBytes
	}
	c.overwrite(300, 300)
	c.runFor(3 * time.Second)
	c.isolate(3)
	c.overwrite(200, 40)
	disks[2].freeBytes = 60 * valueBytes
	c.drop = nil
	c.exchangeHellos()
	c.runFor(25 * time.Second)
	s := c.nodes[2].Status().Transfer
	require.Contains(t, s.LastError, "a state transfer needs", "violation of boundedness: it has taken the changes")
	require.Zero(t, s.Bytes, "violation of boundedness: it keeps receiving what cannot fit")
	require.Greater(t, s.NeededFreeBytes, disks[2].freeBytes*3/2, "violation of progress: a little more room is in vain")

	disks[2].freeBytes = 200 * valueBytes
	c.runFor(time.Minute)
	require.Equal(t, c.epochs()[0], c.epochs()[2], "violation of progress: the changes fit")
	c.awaitReturn()
}

// The error advises this, so it must help.
func TestChangesAreTriedAgainAfterKeysAreDeleted(t *testing.T) {
	c := newRenewingCluster(t, 3)
	disks := c.useSmallDisks()
	for _, d := range disks {
		d.freeBytes = 1000 * valueBytes
	}
	c.overwrite(300, 300)
	c.runFor(3 * time.Second)
	c.isolate(3)
	for k := range 100 {
		c.put(0, fmt.Sprintf("new%03d", k), string(make([]byte, valueBytes)))
		c.runFor(100 * time.Millisecond)
	}
	disks[2].freeBytes = 60 * valueBytes
	c.drop = nil
	c.exchangeHellos()
	c.runFor(25 * time.Second)
	require.NotZero(t, c.nodes[2].Status().Transfer.NeededFreeBytes)
	c.submit(0, wire.Op{Kind: wire.OpDeleteRange, Key: []byte("new"), End: []byte("nex"), Limit: 1000}, false)
	c.runFor(2 * time.Minute)
	require.Equal(t, c.epochs()[0], c.epochs()[2], "violation of progress: the changes fit")
}

// The store usually tolerates as much garbage as live data, such as an aborted copy.
func TestVoterCollectsGarbageIfACopyDoesNotFit(t *testing.T) {
	c := newRenewingCluster(t, 3)
	disk := c.useSmallDisks()[2]
	disk.freeBytes, disk.headroomBytes = 10*valueBytes, 5*valueBytes // the state grows during its absence
	c.isolate(3)
	c.overwrite(300, 20)
	c.drop = nil
	c.exchangeHellos()
	c.runFor(time.Minute)
	require.Contains(t, c.nodes[2].Status().Transfer.LastError, "a state transfer needs")
	require.True(t, disk.collected, "violation of progress: it waits for space, but does not free its garbage")
	require.Greater(t, c.nodes[2].Status().Transfer.NeededFreeBytes, disk.freeBytes)

	disk.freeBytes = 100 * valueBytes
	c.awaitReturn()
	disk.freeBytes = 10 * valueBytes
	c.runFor(time.Second)
	require.False(t, c.nodes[2].Status().DiskLow, "it still keeps space for the copy")
}

// An operator may restart a replica with a smaller reserve in order to delete keys.
func TestRestartedSourceKnowsTheSizeOfItsHeldState(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.useSmallDisks()[2].freeBytes = 10 * valueBytes
	c.isolate(3)
	c.overwrite(300, 20)
	suspectThird := func(suspected bool) {
		c.nodes[0].Suspect(c.now, 3, suspected)
		c.nodes[1].Suspect(c.now, 3, suspected)
	}
	suspectThird(true)
	c.reconfigure(0, func(*wire.Members) {})
	c.runFor(3 * time.Second)
	epochs := c.epochs()
	c.submit(0, wire.Op{Kind: wire.OpDeleteRange, Key: []byte("key"), End: []byte("key015"), Limit: 1000}, false)
	c.runFor(time.Second)
	require.Equal(t, epochs, c.epochs(), "the held state must still have the deleted keys")

	c.start(0)
	c.start(1)
	c.drop = nil
	c.exchangeHellos()
	suspectThird(false)
	c.runFor(30 * time.Second)
	require.Equal(t, c.epochs()[0], c.epochs()[2], "violation of progress: it stays behind")
	require.Less(t, c.nodes[2].Status().Transfer.Bytes, uint64(10*valueBytes),
		"violation of boundedness: it has received more than its disk has room for")
}

func TestFewLongTombstonesAreCollectedOnANearlyFullDisk(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].TombstonesMax = 50
	disk := c.useSmallDisks()[0]
	key := fmt.Sprintf("%04000d", 0)
	c.put(0, key, "v")
	c.execute(0, wire.Op{Kind: wire.OpDelete, Key: []byte(key)})
	c.runFor(5 * time.Second)
	require.Equal(t, 1, c.countTombstones(0))
	disk.freeBytes = 199
	c.runFor(5 * time.Second)
	require.Zero(t, c.countTombstones(0), "violation of boundedness: the delete has freed nothing")
}

// A claim adds no data, but rewrites its value. Frequent renewals would leave the slowest voter behind for good.
func TestRewritesOnANearlyFullDiskCauseNoRenewal(t *testing.T) {
	c := newRenewingCluster(t, 3).withoutHomes()
	disks := c.useSmallDisks()
	c.overwrite(10, 10)
	disks[0].freeBytes = 125
	for i := range 30 {
		c.submit(0, wire.Op{Kind: wire.OpClaim, Key: fmt.Appendf(nil, "key%03d", i%10), ClaimRank: uint64(100 - i)}, false)
		c.runFor(50 * time.Millisecond)
	}
	require.EqualValues(t, 1, c.epochs()[0], "violation of progress: a renewal")
}

func TestLocalReaderWithANearlyFullDiskKeepsItsGrants(t *testing.T) {
	c := newLocalReadCluster(t)
	c.useSmallDisks()[0].freeBytes = 199
	c.runFor(10 * time.Second)
	require.True(t, c.nodes[0].Status().HasGrants)
}

// Its store must be able to free an aborted copy.
func TestVoterThatIsBehindReleasesItsOldStates(t *testing.T) {
	c := newRenewingCluster(t, 3)
	disk := c.useSmallDisks()[2]
	c.runFor(3 * time.Second)
	c.put(2, "not", "stable")
	c.runFor(0)
	c.isolate(3)
	c.overwrite(300, 20)
	c.drop = nil
	c.exchangeHellos()
	disk.awaitedGroup = disk.LastGroup()
	require.Less(t, disk.Kept(), disk.awaitedGroup)
	c.runFor(20 * time.Second)
	require.EqualValues(t, 1, c.epochs()[2], "it has no room for a copy")
	require.GreaterOrEqual(t, disk.Kept(), disk.awaitedGroup)
}

func TestTransferEndsBeforeItsSourceFreesSpace(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.transfer.BytesPerSecond = valueBytes
	disks := c.useSmallDisks()
	c.isolate(3)
	c.overwrite(300, 20)
	disks[0].freeBytes, disks[1].freeBytes, disks[2].freeBytes = 199, 199, 1<<30
	c.drop = nil
	c.exchangeHellos()
	for i := 0; c.epochs()[2] == 1; i++ {
		require.Less(t, i, 60, "violation of progress: the transfer keeps starting over")
		disks[0].awaitedGroup, disks[1].awaitedGroup = disks[0].LastGroup(), disks[1].LastGroup()
		c.runFor(time.Second)
	}
}
