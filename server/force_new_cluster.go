package server

import (
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// Survivor is the directory of a replica whose cluster has permanently lost its quorum.
type Survivor struct {
	Name        string
	Role        clients.Role
	Members     clients.Members // the members known to this replica
	NewestEpoch uint64          // newest epoch that it has heard of
	Losses      []Loss          // commands that it knows of but cannot execute alone

	node  *replica.Survivor
	store *diskstore.Store
}

// Loss describes the commands of one replica that the survivor has seen but cannot execute alone.
type Loss struct {
	Replica epaxos.ReplicaID
	From    epaxos.Slot // the first slot that is not executed
	To      epaxos.Slot // the last known slot; below From if nothing is missing
	Missing int         // how many slots from From to To are not executed
}

// ErrNoSurvivor means that the cluster cannot be continued with this directory.
var ErrNoSurvivor = replica.ErrNoSurvivor

// OpenSurvivor reads the directory of a replica that is not running, without changing it. The caller must call Close.
func OpenSurvivor(config Config, machine execution.StateMachine) (*Survivor, error) {
	config.setDefaults()
	s := &Server{startedAt: time.Now(), config: config, machine: machine}
	if err := s.loadIdentity(); err != nil {
		return nil, err
	}
	store, err := s.openStore()
	if err != nil {
		return nil, err
	}
	survivor, err := replica.OpenSurvivor(s.nodeConfig(store))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("replay %s: %w", config.Dir, err), store.Close())
	}
	result := &Survivor{
		Name: s.dir.Record.Name, Role: clients.Role(survivor.Role.String()), Members: membersStatus(&survivor.Members),
		NewestEpoch: uint64(survivor.NewestEpoch),
		node:        survivor, store: store,
	}
	for _, l := range survivor.Losses {
		result.Losses = append(result.Losses, Loss(l))
	}
	return result, nil
}

// Force immediately makes the replica the only voter of the next epoch. This is durable when it returns. The commands
// in Losses are lost. The other members must never be started again. Otherwise, they could continue without this one,
// and there would be two clusters with the same name.
func (s *Survivor) Force() (clients.Members, error) {
	history, err := identity.NewHistory(time.Now(), s.Members.HistoryID)
	if err != nil {
		return clients.Members{}, err
	}
	members, err := s.node.ForceNewEpoch(history)
	return membersStatus(&members), err
}

func (s *Survivor) Close() error { return s.store.Close() }
