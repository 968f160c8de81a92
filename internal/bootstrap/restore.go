package bootstrap

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// restoreBatchBytes is the amount of data to be saved at once by Restore.
const restoreBatchBytes = 512 << 10

// ErrAuthority means that the authority of the cluster could not be read.
var ErrAuthority = errors.New("restore needs the authority of the cluster")

// Restore creates a new cluster like Init, using the state of a snapshot and a new history. The whole snapshot is
// verified first. Users are restored, but members are not. Sessions and leases expire soon after the start (rule O8 in
// docs/protocol.md). If an error is returned, nothing has been created.
func Restore(o Options, snapshot string) (Layout, backup.Info, error) {
	info, users, err := o.readUsers(snapshot)
	if err != nil {
		return Layout{}, info, err
	}
	if o.OldClusterDir != "" {
		authority, err := identity.LoadAuthority(filepath.Join(o.OldClusterDir, authorityDir))
		if err != nil {
			return Layout{}, info, fmt.Errorf("%w: %w", ErrAuthority, err)
		}
		if o.authority = authority; identity.ClusterIDOf(authority.Cluster) != info.Cluster {
			return Layout{}, info, fmt.Errorf("the authority in %s belongs to cluster %s, but the snapshot to cluster %x: "+
				"use the directory that init created for the latter", o.OldClusterDir, authority.Cluster, info.Cluster)
		}
	}
	o.previousHistory = info.Members.HistoryID
	o.fillStore = func(c config.Config) error { return o.restoreState(c, snapshot) }
	if o.Overrides == nil {
		// The format level at which the state was written may be required to read it.
		o.Overrides = func(c *config.Config) { c.Format = max(c.Format, int(info.Members.Format)) }
	}
	layout, err := Init(o)
	if err != nil {
		return Layout{}, info, err
	}
	notBefore := time.Unix(int64(users[wire.FirstUser].NotBefore), 0)
	if _, err := ReplaceRevoked(layout.Dir, wire.FirstUser, notBefore); err != nil {
		return Layout{}, info, errors.Join(err, os.RemoveAll(layout.Dir))
	}
	for _, name := range slices.Sorted(maps.Keys(users)) {
		if u := users[name]; !u.HasNoRights() {
			layout.Users = append(layout.Users, u)
		}
	}
	return layout, info, nil
}

// readUsers verifies a snapshot, and returns the records of users that the restored cluster has, by name.
func (o *Options) readUsers(snapshot string) (backup.Info, map[string]wire.User, error) {
	users := map[string]wire.User{wire.FirstUser: {Name: wire.FirstUser, Admin: true}}
	info, err := backup.Read(snapshot, func(p *wire.SnapshotPart) error {
		for _, e := range p.Entries {
			if epaxos.Space(e.Key[0]) != epaxos.SpaceControl || !o.isRestored(string(e.Key[1:])) {
				continue
			}
			u, err := wire.DecodeUser(e.Value)
			if err != nil {
				return fmt.Errorf("key %q of the snapshot: %w", e.Key[1:], err)
			}
			users[u.Name] = u
		}
		return nil
	})
	return info, users, err
}

// isRestored reports whether an entry of epaxos.SpaceControl is restored. This is only true for the rights of users.
// With a new authority, the first user becomes an administrator again, because nobody else has a certificate.
func (o *Options) isRestored(key string) bool {
	name, user := strings.CutPrefix(key, wire.UserPrefix)
	return user && (o.OldClusterDir != "" || name != wire.FirstUser)
}

// restoreState writes the state of a snapshot to an empty data directory.
func (o *Options) restoreState(c config.Config, snapshot string) (err error) {
	store, err := diskstore.Open(diskstore.Options{
		Dir:      c.Dir,
		Identity: diskstore.Identity{Cluster: c.Cluster, Replica: uint32(c.Replica), Incarnation: c.Incarnation},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	var batch storage.Batch
	bytes := 0
	save := func() error {
		if len(batch.Writes) == 0 {
			return nil
		}
		batch.Group = wire.AppendGroup(nil, &wire.Group{})
		if err := store.Save(batch); err != nil {
			return fmt.Errorf("restore the state of replica %d: %w", c.Replica, err)
		}
		batch, bytes = storage.Batch{}, 0
		return nil
	}
	floor := false
	_, err = backup.Read(snapshot, func(p *wire.SnapshotPart) error {
		for _, e := range p.Entries {
			space := epaxos.Space(e.Key[0])
			if space == epaxos.SpaceControl && !o.isRestored(string(e.Key[1:])) {
				continue
			}
			if o.RaiseVersion != nil && (space == epaxos.SpaceState || space == epaxos.SpaceTombstones) {
				after, err := o.RaiseVersion(e.Value)
				if err != nil {
					return fmt.Errorf("key %q of the snapshot: %w", e.Key[1:], err)
				}
				e.Value, floor = after, floor || space == epaxos.SpaceTombstones && len(e.Key) == 1
			}
			if bytes += len(e.Key) + len(e.Value); bytes > restoreBatchBytes {
				if err := save(); err != nil {
					return err
				}
				bytes = len(e.Key) + len(e.Value)
			}
			batch.Writes = append(batch.Writes, storage.Write{Key: e.Key, Value: e.Value})
		}
		return nil
	})
	if err == nil && o.RaiseVersion != nil && !floor {
		var lowest []byte
		lowest, err = o.RaiseVersion(nil)
		batch.Writes = append(batch.Writes, storage.Write{Key: []byte{byte(epaxos.SpaceTombstones)}, Value: lowest})
	}
	if err != nil {
		return err
	}
	return save()
}
