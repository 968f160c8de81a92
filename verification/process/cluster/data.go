package cluster

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// CopyData saves a copy of the data directory, which RestoreData can use. The replica must not be running.
func (r *Replica) CopyData(name string) error {
	if err := os.CopyFS(r.copyPath(name), os.DirFS(r.DataDir)); err != nil {
		return fmt.Errorf("copy the data directory of replica %d: %w", r.ID, err)
	}
	return nil
}

// RestoreData replaces the data directory with a copy.
func (r *Replica) RestoreData(name string) error {
	err := errors.Join(r.Wipe(), os.Remove(r.DataDir), os.CopyFS(r.DataDir, os.DirFS(r.copyPath(name))))
	if err != nil {
		return fmt.Errorf("restore %q as the data directory of replica %d: %w", name, r.ID, err)
	}
	return nil
}

func (r *Replica) copyPath(name string) string {
	return filepath.Join(r.cluster.options.Dir, "copies", fmt.Sprintf("n%d", r.ID), name)
}

// Wipe deletes all files in the data directory.
func (r *Replica) Wipe() error {
	entries, err := os.ReadDir(r.DataDir)
	if err != nil {
		return fmt.Errorf("wipe the data directory of replica %d: %w", r.ID, err)
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(r.DataDir, e.Name())); err != nil {
			return fmt.Errorf("wipe the data directory of replica %d: %w", r.ID, err)
		}
	}
	return nil
}

// setFirstAddrs changes the addresses of the first members in the data directory, before the first start.
func (r *Replica) setFirstAddrs(addrs []string) error {
	id, err := diskstore.ReadIdentity(r.DataDir)
	if err != nil {
		return err
	}
	dir, err := forming.OpenDirectory(r.DataDir, id.Cluster)
	if err != nil {
		return err
	}
	for i, addr := range addrs {
		dir.Record.Plan.Members.Voters[i].Addr = addr
	}
	return errors.Join(dir.Save(dir.Record), dir.Unlock())
}

// State is the data that a replica has applied.
type State map[string][sha256.Size]byte // hashes of the values, by key

// State reads the data directory. If the replica has not exited normally, some data is missing.
func (r *Replica) State() (State, error) {
	id, err := diskstore.ReadIdentity(r.DataDir)
	if err != nil {
		return nil, fmt.Errorf("read the state of replica %d: %w", r.ID, err)
	}
	store, err := diskstore.Open(diskstore.Options{Dir: r.DataDir, Identity: id, FreeReserveBytes: 1})
	if err != nil {
		return nil, fmt.Errorf("read the state of replica %d: %w", r.ID, err)
	}
	state := State{}
	err = storage.ScanValues(store, nil, nil, func(key, value []byte) error {
		state[string(key)] = sha256.Sum256(value)
		return nil
	})
	return state, errors.Join(err, store.Close())
}

// Difference returns a key whose value differs in two states, or false if they are equal.
func (s State) Difference(other State) (key string, found bool) {
	for _, one := range []State{s, other} {
		for key := range one {
			a, here := s[key]
			if b, there := other[key]; a != b || here != there {
				return key, true
			}
		}
	}
	return "", false
}
