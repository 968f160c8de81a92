package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
)

// The two ways to create a cluster. Form runs on the machine of an administrator, and turns empty replicas that wait in
// Join into members, perhaps with a backup as their first state. Package forming has the protocol for that. Init writes
// the directories of all members at once, for a cluster on one machine.

// FormOptions configures Form. Endpoints and TLS are required.
type FormOptions struct {
	Endpoints []string    // host:port of one or more of the replicas
	TLS       *tls.Config // with the certificate of Config.AdminUser, as package profile loads it
	F, E      *int        // crashes to tolerate, overall and on the fast path; nil is the largest possible number
	Backup    string      // path of a backup with the first state; empty for an empty cluster

	// ConfirmUsers gives the users of the backup access at once. Otherwise, they wait for clients.Admin.ConfirmUsers,
	// because the backup lacks the removals that came after it.
	ConfirmUsers bool

	// BackupReader, if set, is read instead of the file Backup. If ctx ends first, a call of Read may outlast Form.
	BackupReader io.Reader

	Progress func(text string) // is told each step, and what Form waits for; may be nil
}

// FormResult describes the cluster after Form.
type FormResult struct {
	Existed bool     // whether it had been formed before
	Names   []string // the replicas that have responded, sorted
	Lineage api.LineageID
	Users   []api.User // the users of the backup and the administrator, sorted by name
}

// ErrIncomplete means that Form has ended before all replicas were members. It can be repeated.
var ErrIncomplete = forming.ErrIncomplete

// Form forms a cluster from replicas that wait in Join. It needs all replicas of their Config.Join, and waits for them
// until ctx ends. It is safe to repeat, to interrupt, and to call from several places at once: it never forms a second
// cluster from these replicas. If they are all members of one cluster already, it succeeds without a change. If only
// some are, and the others are empty, it returns an error that says what to do.
//
// With a backup, the cluster begins a new lineage with its keys, users and revocations. Each replica receives the whole
// file, and needs the disk space to keep it until it has started. A backup that is not a regular file, or has an
// earlier format, is first copied to os.TempDir.
func Form(ctx context.Context, o FormOptions) (FormResult, error) {
	if len(o.Endpoints) == 0 || o.TLS == nil {
		return FormResult{}, errors.New("form a cluster: Endpoints and TLS are required")
	}
	admin, issuedAt, err := identity.UserOf(o.TLS)
	if err != nil {
		return FormResult{}, fmt.Errorf("form a cluster: %w", err)
	}
	o.Progress = serializeReports(o.Progress)
	auto := forming.AutoFaultTolerance
	command := forming.Command{
		Goal: forming.Goal{
			F: *cmp.Or(o.F, &auto), E: *cmp.Or(o.E, &auto), Now: time.Now,
			Origin: forming.Origin{Admin: admin, AdminIssuedAt: issuedAt, ConfirmUsers: o.ConfirmUsers},
			NewLineage: func(now time.Time, after epaxos.LineageID) epaxos.LineageID {
				lineage, _ := identity.NewLineage(now, after) // crypto/rand never fails
				return lineage
			},
		},
		Endpoints: o.Endpoints, Progress: o.Progress,
		Sender: forming.NewRPCSender(o.TLS),
	}
	var result FormResult
	if o.Backup != "" || o.BackupReader != nil {
		file, users, err := prepareBackup(ctx, o, command.Goal.Origin)
		if err != nil {
			return FormResult{}, err
		}
		defer file.Close()
		if file.IsStale {
			command.Progress(file.StaleWarning())
		}
		if file.HasNonKVValues {
			command.Progress("the backup is not of the key-value machine: the replicas need the one that has written it")
		}
		command.BackupFile, result.Users = file.Path, users
		command.Goal.Backup, command.Goal.BackupMembers = file.Digest, file.Members
	}
	survey, existed, err := command.Form(ctx)
	if err != nil {
		return FormResult{}, fmt.Errorf("form a cluster: %w", err)
	}
	for _, d := range survey {
		if d.Replica != 0 {
			result.Names, result.Lineage = append(result.Names, d.Name), d.Lineage
		}
	}
	slices.Sort(result.Names)
	result.Names, result.Existed = slices.Compact(result.Names), existed
	return result, nil
}

// serializeReports returns a function that calls report, which may be nil, from one goroutine at a time.
func serializeReports(report func(string)) func(string) {
	var mu sync.Mutex
	return func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if report != nil {
			report(text)
		}
	}
}

// prepareBackup checks a backup, and returns the file for the replicas and the users that have rights in it.
func prepareBackup(ctx context.Context, o FormOptions, by forming.Origin) (*backup.Prepared, []api.User, error) {
	users := []api.User{{Name: wire.FirstUser, Admin: true}} // unless the backup has a record of this user
	file, err := backup.Prepare(ctx, o.Backup, o.BackupReader, o.Progress, func(p *wire.SnapshotPart) error {
		for _, e := range p.Entries {
			if !forming.IsUserKey(e.Key) {
				continue
			}
			u, err := wire.DecodeUser(e.Value)
			if err != nil {
				return fmt.Errorf("key %q: %w", e.Key[1:], err)
			}
			if u.Name == by.Admin && by.AdminIssuedAt < u.NotBefore {
				return fmt.Errorf("it revokes this certificate of %s: issue a new one, or name another user in the replicas' "+
					"--admin-user", u.Name)
			}
			users = slices.DeleteFunc(users, func(other api.User) bool { return other.Name == u.Name })
			if !u.HasNoRights() {
				users = append(users, publicUser(&u))
			}
		}
		return nil
	})
	if i := slices.IndexFunc(users, func(u api.User) bool { return u.Name == by.Admin }); i >= 0 {
		users[i].Admin = true
	} else {
		users = append(users, api.User{Name: by.Admin, Admin: true})
	}
	slices.SortFunc(users, func(a, b api.User) int { return cmp.Compare(a.Name, b.Name) })
	return file, users, err
}

func publicUser(u *wire.User) api.User {
	user := api.User{Name: u.Name, Admin: u.Admin, Read: u.Read, Write: u.Write, Quota: u.Quota, Backup: u.Backup}
	for _, right := range u.Calls {
		user.Calls = append(user.Calls, api.CallRight(right))
	}
	return user
}

// Init creates the directory of a cluster on this machine, like `epaxos init`: an authority, and a member for each
// address (host:port). It returns the paths of their configuration files, which can be passed to Load. The directory
// must be empty or not exist. If Init fails, nothing is created. For several machines, use Join and Form.
func Init(dir string, addrs ...string) (configs []string, err error) {
	layout, err := bootstrap.Init(bootstrap.Options{Dir: dir, Addrs: addrs})
	return layout.ConfigPaths, err
}
