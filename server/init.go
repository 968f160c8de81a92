package server

import (
	"context"
	"errors"
	"os"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/identity"
)

// Init creates the directory of a new cluster, like `epaxos init`, with one replica for each address (host:port). It
// returns the paths of their configuration files, which can be passed to Load. The directory must be empty or not
// exist. If Init fails, nothing is created.
func Init(dir string, addrs ...string) (configs []string, err error) {
	layout, err := bootstrap.Init(bootstrap.Options{Dir: dir, Addrs: addrs})
	return layout.Configs, err
}

// Join adds a replica to a running cluster as a learner. dir must be the directory that was created for the cluster
// by Init or `epaxos init`. The directory of the replica is created there, and the path of its configuration file is
// returned. Use it to open the replica, and then make it a voter with clients.Admin.PromoteMember. If Join fails and
// the cluster has not been changed, nothing is created.
func Join(ctx context.Context, client *clients.Client, dir, addr, name string) (configFile string, err error) {
	status, err := client.Admin().Status(ctx, 0)
	if err != nil {
		return "", err
	}
	members, err := client.Admin().Members(ctx)
	if err != nil {
		return "", err
	}
	cluster, err := identity.ParseClusterID(status.Cluster)
	if err != nil {
		return "", err
	}
	joined, err := bootstrap.Join(bootstrap.Joiner{Dir: dir, Cluster: cluster, Members: members, Addr: addr, Name: name})
	if err != nil {
		return "", err
	}
	_, err = client.Admin().AddMember(ctx, joined.Member)
	if err != nil && clients.OutcomeOf(err) != clients.Unknown && joined.Made {
		return "", errors.Join(err, os.RemoveAll(joined.Dir))
	}
	return joined.Config, err
}
