package wire

import (
	"math"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var sampleMembers = Members{
	Epoch: 4, F: 1, E: 1, Format: 1, NextReplica: 7, LineageID: 0x694427c1a1b2c3d4,
	Voters: []Member{
		{Replica: 1, Incarnation: 1 << 40, Addr: "10.0.0.1:7000", Name: "fra"},
		{Replica: 2, Incarnation: 2, Addr: "10.0.0.2:7000"},
		{Replica: 4, Incarnation: 3, Addr: "[::1]:7000", Name: "ord"},
	},
	Learners:    []Member{{Replica: 6, Incarnation: 9, Addr: "10.0.0.6:7000"}},
	Revocations: []Revocation{{Name: "lim", NotBefore: 1_700_000_000}},
}

func drawMembers(t *rapid.T) Members {
	draw := func(t *rapid.T) Member {
		return Member{
			Replica: drawReplica(t), Incarnation: drawNumber(t, 0, math.MaxUint64),
			Addr: drawString(t), Name: drawString(t),
		}
	}
	return Members{
		Epoch: epaxos.Epoch(drawNumber(t, 1, math.MaxUint32)), F: int(drawNumber(t, 0, 31)), E: int(drawNumber(t, 0, 31)),
		Format: uint32(drawNumber(t, 0, math.MaxUint32)), Voters: drawList(t, 4, draw), Learners: drawList(t, 3, draw),
		NextReplica: drawReplica(t), LineageID: drawLineage(t),
		Revocations: drawList(t, 2, func(t *rapid.T) Revocation {
			return Revocation{Name: drawString(t), NotBefore: drawNumber(t, 0, math.MaxUint64)}
		}),
		LocalReads: drawList(t, 2, func(t *rapid.T) LocalPrefix {
			return LocalPrefix{Prefix: drawString(t), Readers: drawList(t, 3, drawReplica)}
		}),
	}
}

var membersCodec = codec[Members]{
	name: "members", samples: []sample[Members]{{"some", sampleMembers}}, generate: drawMembers, rejectsUnknownFields: true,
	encode: func(dst []byte, m Members) []byte { return AppendMembers(dst, &m) }, decode: DecodeMembers,
}

var controlCodec = codec[Control]{
	name: "control", rejectsUnknownFields: true,
	omitsLastField: func(c Control) bool {
		return c.Kind == ControlReconfigure && (c.Anchoring == nil || c.Anchoring.Deputies == nil)
	},
	samples: []sample[Control]{
		{"reconfigure", Control{Kind: ControlReconfigure, Members: &sampleMembers}},
		{"snapshot", Control{Kind: ControlSnapshot, TTLMillis: SnapshotTTLMillisMax}},
		{"raise", Control{Kind: ControlRaiseFloor, VersionFloor: []byte{1, 2, 3}}},
		{"user", Control{Kind: ControlUser, User: &User{Name: "shop", Write: []string{"shop/"}}}},
		{"expire", Control{Kind: ControlExpire, Timers: []Timer{{Key: "a", Stamp: 7, TTLMillis: 300}}}},
		{"program", Control{Kind: ControlProgram, Program: &Program{Revision: 3, Machine: "m", Commands: []string{"a#1"}}}},
		{"users", Control{Kind: ControlUser}},
		{"collect", Control{Kind: ControlCollectTombstones, VersionFloor: []byte{1}, From: []byte("a"), End: []byte("b")}},
		{"purge", Control{Kind: ControlPurgeStep, PurgeStep: &PurgeStep{Name: "customer/1", IsKey: true, Next: []byte{2, 'k'}}}},
		{"purge of names", Control{Kind: ControlPurge, Purge: &Purge{
			Names: []PurgedName{{Name: "a"}, {Name: "42/", IsPrefix: true, Queue: "mail"}}, JournalAgeMillis: 300,
		}}},
		{"backup", Control{Kind: ControlBackup}},
		{"anchor", Control{Kind: ControlReconfigure, Members: &sampleMembers, Anchoring: &epaxos.Anchoring{Anchor: 2}}},
		{"deputies", Control{
			Kind: ControlReconfigure, Members: &sampleMembers,
			Anchoring: &epaxos.Anchoring{Anchor: 2, Deputies: []epaxos.ReplicaID{1, 300}},
		}},
		{"no anchor", Control{Kind: ControlReconfigure, Members: &sampleMembers, Anchoring: &epaxos.Anchoring{}}},
		{"sweep", Control{Kind: ControlSweep, Sweep: &Sweep{
			Shard: 200, From: "a", End: "b", FloorMillis: 7000, WrongFloorMillis: 9000, LifetimeMillis: 300,
		}}},
	},
	generate: func(t *rapid.T) Control {
		switch ControlKind(drawNumber(t, uint64(ControlReconfigure), uint64(ControlExpire))) {
		case ControlExpire:
			return Control{Kind: ControlExpire, Timers: drawList(t, 4, drawTimer)}
		case ControlUser:
			u := drawUser(t)
			return Control{Kind: ControlUser, User: &u}
		case ControlSnapshot:
			return Control{Kind: ControlSnapshot, TTLMillis: drawNumber(t, 1, SnapshotTTLMillisMax)}
		case ControlRaiseFloor:
			return Control{Kind: ControlRaiseFloor, VersionFloor: drawBytes(t)}
		case ControlCollectTombstones:
			return Control{Kind: ControlCollectTombstones, VersionFloor: drawBytes(t), From: drawBytes(t), End: drawBytes(t)}
		default:
			m := drawMembers(t)
			c := Control{Kind: ControlReconfigure, Members: &m}
			if rapid.Bool().Draw(t, "has an anchoring") {
				c.Anchoring = &epaxos.Anchoring{Anchor: epaxos.ReplicaID(drawNumber(t, 0, 3)), Deputies: drawList(t, 2, drawReplica)}
			}
			return c
		}
	},
	encode: func(dst []byte, c Control) []byte { return AppendControl(dst, &c) }, decode: DecodeControl,
}

var controlResultCodec = codec[ControlResult]{
	name: "control_result", rejectsUnknownFields: true,
	samples: []sample[ControlResult]{{"refused", ControlResult{RefusalReason: "superseded", Members: sampleMembers}}},
	generate: func(t *rapid.T) ControlResult {
		return ControlResult{RefusalReason: drawString(t), Members: drawMembers(t)}
	},
	encode: func(dst []byte, r ControlResult) []byte { return AppendControlResult(dst, &r) }, decode: DecodeControlResult,
}

func TestMembers(t *testing.T)             { membersCodec.test(t) }
func TestControl(t *testing.T)             { controlCodec.test(t) }
func TestControlResult(t *testing.T)       { controlResultCodec.test(t) }
func FuzzDecodeMembers(f *testing.F)       { membersCodec.fuzz(f) }
func FuzzDecodeControl(f *testing.F)       { controlCodec.fuzz(f) }
func FuzzDecodeControlResult(f *testing.F) { controlResultCodec.fuzz(f) }

// TestValidateNext has a case for each reason to refuse a membership change, because all replicas rely on ValidateNext
// for this decision.
func TestValidateNext(t *testing.T) {
	type ids = []epaxos.ReplicaID
	withLocalReads := func(all ...LocalPrefix) func(*Members) { return func(m *Members) { m.LocalReads = all } }
	for _, test := range []struct {
		name   string
		change func(*Members)
		says   string
	}{
		{"a learner is promoted", func(m *Members) {
			m.Voters, m.Learners = append(m.Voters, m.Learners...), nil
		}, ""},
		{"another name", func(m *Members) { m.Voters[0].Name = "ams" }, "a new name needs a new replica"},
		{"a name is revoked twice", func(m *Members) { m.Revocations = append(m.Revocations, m.Revocations...) }, "distinct"},
		{"a voter leaves", func(m *Members) { m.Voters, m.F, m.E = m.Voters[:2], 0, 0 }, ""},
		{"a new id", func(m *Members) {
			m.Learners, m.NextReplica = append(m.Learners, Member{Replica: 7}), 8
		}, ""},
		{"local readers", withLocalReads(LocalPrefix{"", ids{1}}, LocalPrefix{"a", ids{1, 2}}), ""},
		{"a learner reads locally", withLocalReads(LocalPrefix{"a", ids{sampleMembers.Learners[0].Replica}}), "not a voter"},
		{"a prefix without readers", withLocalReads(LocalPrefix{"a", nil}), "at least one"},
		{"a prefix twice", withLocalReads(LocalPrefix{"a", ids{1}}, LocalPrefix{"a", ids{2}}), "distinct"},
		{"a reader twice", withLocalReads(LocalPrefix{"a", ids{1, 1}}), "distinct"},
		{"the same epoch again", func(m *Members) { m.Epoch = 4 }, "superseded"},
		{"an epoch too many", func(m *Members) { m.Epoch = 6 }, "superseded"},
		{"an id of one that left", func(m *Members) { m.Learners[0].Replica = 5 }, "used before"},
		{"another incarnation", func(m *Members) { m.Voters[1].Incarnation = 3 }, "incarnation"},
		{"ids go back", func(m *Members) { m.Learners, m.NextReplica = nil, 6 }, "must not decrease"},
		{"the level goes back", func(m *Members) { m.Format = 0 }, "format level"},
		{"no voters", func(m *Members) { m.Voters, m.F, m.E = nil, 0, 0 }, "0 voters"},
		{"too large an f", func(m *Members) { m.F = 2 }, "too small"},
		{"voter and learner", func(m *Members) { m.Learners[0] = m.Voters[2] }, "distinct"},
		{"an id never given away", func(m *Members) { m.Learners[0].Replica = 7 }, "the next new ID"},
		{"a long name", func(m *Members) { m.Voters[0].Name = strings.Repeat("x", NameBytesMax+1) }, "longer than"},
	} {
		next := sampleMembers.Clone()
		next.Epoch++
		test.change(&next)
		err := sampleMembers.ValidateNext(&next)
		if test.says == "" && err != nil || test.says != "" && (err == nil || !strings.Contains(err.Error(), test.says)) {
			t.Errorf("violation of order: %s: %v, want an error that says %q", test.name, err, test.says)
		}
	}
}

func drawUser(t *rapid.T) User {
	return User{
		Name: rapid.SampledFrom([]string{FirstUser, "shop"}).Draw(t, "name"), Admin: rapid.Bool().Draw(t, "admin"),
		Read: drawList(t, 3, drawString), Write: drawList(t, 3, drawString),
		NotBefore: rapid.Uint64().Draw(t, "not before"), RevocationCount: rapid.Uint64().Draw(t, "generation"),
		Quota: rapid.Uint64().Draw(t, "quota"), UnconfirmedBefore: rapid.Uint64().Draw(t, "unconfirmed"),
	}
}

var usersCodec = codec[UsersResult]{
	name: "users", rejectsUnknownFields: true,
	samples: []sample[UsersResult]{
		{"refused", UsersResult{RefusalReason: "no"}},
		{"two", UsersResult{Users: []User{{Name: FirstUser, Admin: true}, {Name: "shop", Read: []string{""}}}}},
	},
	generate: func(t *rapid.T) UsersResult { return UsersResult{Users: drawList(t, 3, drawUser)} },
	encode:   func(dst []byte, r UsersResult) []byte { return AppendUsersResult(dst, &r) }, decode: DecodeUsersResult,
}

func TestUsersResult(t *testing.T)       { usersCodec.test(t) }
func FuzzDecodeUsersResult(f *testing.F) { usersCodec.fuzz(f) }

var userCodec = codec[User]{
	name: "user", rejectsUnknownFields: true,
	samples: []sample[User]{
		{"some", User{Name: "shop", Read: []string{"config/"}, Write: []string{"shop/", "tmp/"}}},
		{"removed", User{Name: "shop", NotBefore: 1800000000, RevocationCount: 2}},
		{"quota", User{Name: "shop", Write: []string{"shop/"}, Quota: 1 << 30}},
		{"restored", User{Name: "shop", Write: []string{"shop/"}, UnconfirmedBefore: AllCertificates}},
	},
	omitsLastField: func(u User) bool { return u.UnconfirmedBefore == 0 },
	generate:       drawUser,
	encode:         func(dst []byte, u User) []byte { return AppendUser(dst, &u) }, decode: DecodeUser,
}

func TestUser(t *testing.T)       { userCodec.test(t) }
func FuzzDecodeUser(f *testing.F) { userCodec.fuzz(f) }
