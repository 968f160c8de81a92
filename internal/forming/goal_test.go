package forming

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

// machine is a replica in the model. All its state is durable, so a crash only loses messages.
type machine struct {
	addr        string
	incarnation uint64
	join        []string
	record      Record
	backups     []string // the backups that it has received
}

func (m *machine) describe() *Description {
	d := &Description{Name: "name-" + m.addr, Incarnation: m.incarnation, Join: m.join, FormatMax: wire.Format}
	d.SetRecord(m.record)
	if d.Replica != 0 {
		d.Members, d.Started, d.Ready = &m.record.Plan.Members, true, true
	}
	return d
}

// model runs commands and replicas. Messages take any time, and may be lost or repeated.
type model struct {
	t            *testing.T
	rand         *rand.Rand
	machines     []*machine
	incarnations uint64
	inFlight     []func()
	activated    []*Plan
	hasSameJoin  bool
}

func newModel(t *testing.T, seed uint64, size int) *model {
	m := &model{t: t, rand: rand.New(rand.NewPCG(seed, 0)), hasSameJoin: true}
	for i := range size {
		m.machines = append(m.machines, &machine{addr: fmt.Sprintf("%c:1", 'a'+i)})
	}
	for _, r := range m.machines {
		m.wipe(r)
		r.join = m.addrs()
	}
	return m
}

func (m *model) addrs() (all []string) {
	for _, r := range m.machines {
		all = append(all, r.addr)
	}
	return all
}

func (m *model) at(addr string) *machine { return m.machines[slices.Index(m.addrs(), addr)] }

func (m *model) anyMachine() *machine { return m.machines[m.rand.IntN(len(m.machines))] }

func (m *model) wipe(r *machine) {
	m.incarnations++
	r.incarnation, r.record, r.backups = m.incarnations, Record{}, nil
}

func (m *model) goal(backup string) *Goal {
	return &Goal{F: AutoFaultTolerance, E: AutoFaultTolerance, Backup: backup, Admin: "admin", Now: time.Now, NewLineage: func(_ time.Time, after epaxos.LineageID) epaxos.LineageID {
		return after + 1 + epaxos.LineageID(m.rand.IntN(2)) // commands often choose the same one
	}}
}

func (m *model) survey() Survey {
	s := Survey{}
	for _, r := range m.machines {
		s[r.addr] = r.describe()
	}
	return s
}

// deliver executes a step of a command at a replica.
func (m *model) deliver(r *machine, s step) {
	var next Record
	var err error
	switch s.kind {
	case KindPrepare:
		if next, err = r.record.Prepare(r.incarnation, s.plan); err == nil {
			r.backups = append(r.backups, s.plan.Backup)
		}
	case KindActivate:
		next, err = r.record.Activate(r.incarnation, s.plan)
	default:
		return
	}
	if err == nil {
		m.save(r, next)
	}
}

// save changes the record of a replica, and checks the invariants.
func (m *model) save(r *machine, next Record) {
	if r.record.Replica != 0 {
		require.Equal(m.t, r.record, next, "a member has changed its record")
	}
	r.record = next
	if next.Replica == 0 {
		return
	}
	require.Contains(m.t, r.backups, next.Plan.Backup, "a member lacks the backup of its plan")
	if !slices.ContainsFunc(m.activated, next.Plan.Equal) {
		m.activated = append(m.activated, next.Plan)
	}
	for _, other := range m.machines {
		if m.hasSameJoin && other.record.Replica != 0 {
			require.True(m.t, other.record.Plan.Equal(next.Plan), "%s and %s are in two clusters", r.addr, other.addr)
		}
	}
}

// runCommand asks the replicas one by one, sends its next step, and starts again. It dies if a message is lost.
func (m *model) runCommand(g *Goal) {
	s, left := Survey{}, m.addrs()
	if !m.hasSameJoin {
		left = slices.Clone(m.anyMachine().join)
	}
	m.rand.Shuffle(len(left), func(i, j int) { left[i], left[j] = left[j], left[i] })
	var ask func()
	ask = func() {
		if len(left) > 0 {
			s[left[0]], left = m.at(left[0]).describe(), left[1:]
			m.inFlight = append(m.inFlight, ask)
			return
		}
		next, err := g.next(s)
		if err != nil || next.kind == "" {
			return
		}
		for _, addr := range next.addrs {
			for range 1 + m.rand.IntN(2) {
				m.inFlight = append(m.inFlight, func() { m.deliver(m.at(addr), next) })
			}
		}
		m.runCommand(g)
	}
	m.inFlight = append(m.inFlight, ask)
}

func (m *model) adopt(r *machine, d *Description) {
	next, _ := r.record.JoinIfListed(r.incarnation, d) // after an error, it is the old record
	m.save(r, next)
}

// poll lets a replica ask another one. The response takes time.
func (m *model) poll(r, other *machine) {
	d, incarnation := other.describe(), r.incarnation
	m.inFlight = append(m.inFlight, func() {
		if r.incarnation == incarnation {
			m.adopt(r, d)
		}
	})
}

func (m *model) takeMessage() func() {
	i := m.rand.IntN(len(m.inFlight))
	message := m.inFlight[i]
	m.inFlight = slices.Delete(m.inFlight, i, i+1)
	return message
}

func (m *model) runFaults(backups []string, wipes, changesJoin bool) {
	for range 150 {
		switch n := m.rand.IntN(100); {
		case n < 6:
			m.runCommand(m.goal(backups[m.rand.IntN(len(backups))]))
		case n < 9:
			m.poll(m.anyMachine(), m.anyMachine())
		case n < 10 && wipes:
			m.wipe(m.anyMachine())
		case n < 12 && changesJoin:
			m.anyMachine().join, m.hasSameJoin = m.addrs()[m.rand.IntN(len(m.machines)):], false
		case len(m.inFlight) == 0:
		case n < 16:
			m.takeMessage()
		default:
			m.takeMessage()()
		}
	}
}

// finish runs one command without faults.
func (m *model) finish(g *Goal) error {
	for range 5 {
		next, err := g.next(m.survey())
		if err != nil || next.kind == "" {
			return err
		}
		for _, addr := range next.addrs {
			r := m.at(addr)
			m.deliver(r, next)
			for _, d := range m.survey() {
				m.adopt(r, d)
			}
		}
	}
	m.t.Fatal("the command does not end")
	return nil
}

// TestFormingUnderFaults checks rules J1 to J5 with concurrent commands that die at any step, late and repeated
// messages, emptied directories and changing join lists.
func TestFormingUnderFaults(t *testing.T) {
	longtest.Slow(t)
	formed := 0
	for seed := range uint64(3000) {
		m := newModel(t, seed, 2+int(seed%2))
		backups := [][]string{{""}, {"", "x"}, {"x", "y"}}[m.rand.IntN(3)]
		wipes, changesJoin := m.rand.IntN(2) == 0, m.rand.IntN(4) == 0
		m.runFaults(backups, wipes, changesJoin)
		formed += min(len(m.activated), 1)
		if !m.hasSameJoin {
			for i, p := range m.activated { // plans with other replicas may be active, but none with the same ones
				for _, q := range m.activated[:i] {
					require.NotEqual(t, p.Members.Voters, q.Members.Voters, "seed %d", seed)
				}
			}
			continue
		}
		backup, lost := backups[len(backups)-1], false
		for _, r := range m.machines {
			if r.record.Replica != 0 {
				backup = r.record.Plan.Backup
				lost = slices.ContainsFunc(m.machines, func(other *machine) bool {
					_, found := findIncarnation(&r.record.Plan.Members.Members, other.incarnation)
					return !found
				})
			}
		}
		switch err := m.finish(m.goal(backup)); {
		case lost:
			require.ErrorContains(t, err, "the cluster exists already", "seed %d", seed)
		case !wipes || !errors.Is(err, errTwoPlans):
			require.NoError(t, err, "seed %d", seed)
		}
	}
	require.Greater(t, formed, 1000, "too few runs reach the second phase")
}

// The only member of a first plan loses its disk for a while. In the meantime, a second plan starts without b.
func TestReturningDiskGivesNoQuorumToAnEarlierPlan(t *testing.T) {
	m := newModel(t, 0, 3)
	a, b, c := m.machines[0], m.machines[1], m.machines[2]
	form := func(activated ...*machine) {
		g := m.goal("")
		for _, receivers := range [][]*machine{m.machines, activated} {
			next, err := g.next(m.survey())
			require.NoError(t, err)
			for _, r := range receivers {
				m.deliver(r, next)
			}
		}
	}
	early := m.survey()
	form(a)
	oldDisk := a.describe()
	m.wipe(a)
	form(a, c)
	_, err := b.record.JoinIfListed(b.incarnation, oldDisk)
	require.ErrorIs(t, err, errTwoPlans, "violation of agreement: both plans have a quorum")

	late, err := m.goal("").next(early) // a command from before the first plan, with the greatest lineage
	require.NoError(t, err)
	late.plan.Members.LineageID = 100
	m.deliver(b, late)
	_, err = b.record.JoinIfListed(b.incarnation, oldDisk)
	require.ErrorIs(t, err, errTwoPlans, "violation of agreement: b has forgotten the second plan")
	m.adopt(b, c.describe())
	require.NotZero(t, b.record.Replica)
}

func TestRevokedRespondersAreIgnored(t *testing.T) {
	members := &Members{wire.Members{Revocations: []wire.Revocation{{Name: "thief", NotBefore: 10}}}}
	descriptions := map[string]Description{
		"a:1": {Name: "a", Members: members}, "b:1": {Name: "thief", IssuedAt: 9}, "c:1": {Name: "thief", IssuedAt: 10},
	}
	results := sendToEach([]string{"a:1", "b:1", "c:1"}, func(addr string) (*Response, error) {
		return &Response{Description: descriptions[addr]}, nil
	})
	require.Equal(t, []string{"a:1", "c:1"}, results.Survey.addrs())
	require.ErrorIs(t, results.Errors["b:1"], errRevoked)
}

func TestFormRefuses(t *testing.T) {
	formed := func(m *model) { require.NoError(t, m.finish(m.goal(""))) }
	for _, c := range []struct {
		name, backup, want string
		arrange            func(*model)
	}{
		{"one replica came back empty", "", `run "epaxos member replace name-c:1"`, func(m *model) {
			formed(m)
			m.wipe(m.machines[2])
		}},
		{"two replicas came back empty", "", "has lost its quorum", func(m *model) {
			formed(m)
			m.wipe(m.machines[0])
			m.wipe(m.machines[2])
		}},
		{"a restore over data", "x", "never overwrites data", formed},
		{"an empty cluster after a restore has begun", "", "a restore has begun", func(m *model) {
			next, err := m.goal("x").next(m.survey())
			require.NoError(t, err)
			m.deliver(m.machines[1], next)
		}},
		{"different join lists", "", "with the same list", func(m *model) { m.machines[1].join = m.addrs()[:2] }},
		{"an image with a directory", "", "copies of the same directory", func(m *model) { m.machines[1].incarnation = 1 }},
		{"members of two clusters", "", "belong to different clusters", func(m *model) {
			formed(m)
			other := *m.machines[1].record.Plan
			other.Members.LineageID++
			m.machines[1].record.Plan = &other
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newModel(t, 0, 3)
			c.arrange(m)
			_, err := m.goal(c.backup).next(m.survey())
			require.ErrorContains(t, err, c.want)
		})
	}
}

func TestFormNeedsEveryListedReplica(t *testing.T) {
	m := newModel(t, 0, 3)
	s := m.survey()
	delete(s, "b:1")
	next, err := m.goal("").next(s)
	require.NoError(t, err)
	require.Equal(t, step{kind: KindDescribe, addrs: []string{"b:1"}}, next)

	s["b:1"] = s["a:1"]
	_, err = m.goal("").next(s)
	require.ErrorContains(t, err, "both named name-a:1")
}

func TestRestoreBeginsALaterLineage(t *testing.T) {
	m := newModel(t, 0, 1)
	g := m.goal("x")
	g.BackupMembers.LineageID = 1000
	next, err := g.next(m.survey())
	require.NoError(t, err)
	require.Greater(t, next.plan.lineage(), g.BackupMembers.LineageID)
}
