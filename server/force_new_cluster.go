package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// The steps of "epaxos force-new-cluster", which continues a cluster from one directory after most voters are lost for
// good. That can lose acknowledged writes. So a Survivor first shows what it lacks, and asks whether another replica
// has more, before it changes anything.

// Survivor is the directory of a replica whose cluster has permanently lost its quorum.
type Survivor struct {
	Name        string
	Role        api.Role
	Members     api.Members // the members known to this replica
	Position    api.Position
	NewestEpoch uint64     // newest epoch that it has heard of
	Losses      []Loss     // commands that it knows of but cannot execute alone
	Users       []api.User // who has access, as far as it has executed

	dir          string
	sender       forming.RPCSender
	node         *replica.Survivor
	store        *diskstore.Store
	reserveBytes uint64
}

// Loss describes the commands of one replica that the survivor has seen but cannot execute alone.
type Loss struct {
	Replica epaxos.ReplicaID
	From    epaxos.Slot // the first slot that is not executed
	To      epaxos.Slot // the last known slot; below From if nothing is missing
	Missing int         // how many slots from From to To are not executed
}

// ErrForceInterrupted means that Force has not finished on this directory, and must be repeated.
var ErrForceInterrupted = replica.ErrForceInterrupted

// ErrNoSurvivor means that the cluster cannot be continued with this directory.
var ErrNoSurvivor = replica.ErrNoSurvivor

// OpenSurvivor reads the directory of a replica that is not running, without changing it. The caller must call Close.
func OpenSurvivor(config Config, machine execution.StateMachine) (*Survivor, error) {
	config.setDefaults()
	s := &Server{clock: &clock{time.Now()}, config: config, machine: state.NewMachine(machine)}
	if err := s.loadIdentity(); err != nil {
		return nil, err
	}
	store, err := s.openStore()
	if err != nil {
		return nil, err
	}
	survivor, err := replica.OpenSurvivor(s.nodeConfig(store))
	var users []wire.User
	if err == nil {
		users, err = survivor.Users()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("replay %s: %w", config.Dir, err), store.Close())
	}
	result := &Survivor{
		Name: s.dir.Record.Name, Role: api.Role(survivor.Role.String()), Members: membersStatus(&survivor.Members),
		NewestEpoch: uint64(survivor.NewestEpoch),
		dir:         config.Dir, node: survivor, store: store,
		reserveBytes: cmp.Or(config.FreeReserveBytes, diskstore.FreeReserveBytesDefault),
	}
	result.sender = forming.NewRPCSender(s.credential.ClientConfig())
	result.Position = api.Position{LineageID: result.Members.LineageID, Epoch: result.Members.Epoch}
	result.Position.Commands = survivor.ExecutedCommands
	for _, u := range users {
		result.Users = append(result.Users, publicUser(&u))
	}
	for _, l := range survivor.LostCommands {
		result.Losses = append(result.Losses, Loss(l))
	}
	return result, nil
}

// ErrBetterSurvivor means that another member is running, and has writes that Force would throw away.
var ErrBetterSurvivor = errors.New("another replica is a better survivor")

// CheckOthers asks the other members for their positions, and returns the names of those that do not respond. It
// returns ErrBetterSurvivor if one is ahead of this replica, or still works with a quorum.
func (s *Survivor) CheckOthers(ctx context.Context) (silent []string, err error) {
	others := slices.DeleteFunc(slices.Concat(s.Members.Voters, s.Members.Learners), func(m api.Member) bool {
		return m.Name == s.Name
	})
	var addrs []string
	for _, m := range others {
		addrs = append(addrs, m.Addr)
	}
	survey := s.sender.SendToAll(ctx, addrs, &forming.Request{Kind: forming.KindDescribe}).Survey
	best := s.Position
	for _, m := range others {
		d := survey[m.Addr]
		if d == nil || d.Members == nil {
			silent = append(silent, m.Name)
			continue
		}
		if _, isVoter, _ := d.Members.Find(d.Replica); isVoter && d.Ready {
			return nil, fmt.Errorf("%w: %s works, and has a quorum without %s", ErrBetterSurvivor, d.Name, s.Name)
		}
		position := api.Position{LineageID: d.Lineage, Epoch: uint64(d.Members.Epoch), Commands: d.Commands}
		if position.Compare(best) > 0 {
			best = position
			err = fmt.Errorf("%w: %s is at %v, and %s only at %v", ErrBetterSurvivor, d.Name, best, s.Name, s.Position)
		}
	}
	return silent, err
}

// Force makes the replica the only voter of a new lineage. This is durable when it returns. The commands in Losses are
// lost. It writes every key again, and must be repeated if it is interrupted. The other members stop with ErrSuperseded
// when they reach this one. Until then, a quorum of them continues the old lineage. Call CheckOthers first.
func (s *Survivor) Force() (api.Members, error) {
	if last := time.Unix(0, int64(s.node.LastAgreedTime)); time.Until(last) > forming.ClockTolerance {
		return api.Members{}, fmt.Errorf("nothing was changed: the clock of this machine is behind %s, at which the "+
			"cluster was running, so versions could repeat: correct the clock", last.Format(time.RFC3339))
	}
	usage := s.store.Usage()
	if needed := usage.HeadroomBytes + s.reserveBytes; usage.FreeBytes < needed {
		return api.Members{}, fmt.Errorf("nothing was changed: writing every key again needs %d MiB of free space for "+
			"%s, which has %d: make room, or move the directory", needed>>20, s.dir, usage.FreeBytes>>20)
	}
	lineage, err := identity.NewLineage(time.Now(), s.Members.LineageID)
	if err != nil {
		return api.Members{}, err
	}
	members, err := s.node.ForceNewEpoch(lineage)
	if err == nil {
		err = clearSuperseded(s.dir)
	}
	return membersStatus(&members), err
}

func (s *Survivor) Close() error { return s.store.Close() }
