package identity

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Cluster contains all keys and certificates of a new cluster in memory. They are written to files by "epaxos init",
// and used directly by "epaxos demo".
type Cluster struct {
	ID        ClusterID
	LineageID epaxos.LineageID // the first lineage
	Authority *Authority
	Replicas  []*Credential // sorted by replica ID, starting with 1
	Members   []Member      // the first members, in the same order
}

// NewCluster creates a cluster with a random name. Replica i is called n<i>, and listens at the i-th address
// (host:port).
func NewCluster(addrs []string, now time.Time) (*Cluster, error) {
	authority, err := NewAuthority(NewClusterName(), now)
	if err != nil {
		return nil, err
	}
	return authority.NewCluster(addrs, nil, now)
}

// NewCluster creates the replicas of a cluster with this authority. names is empty, or has a name for each address.
func (a *Authority) NewCluster(addrs, names []string, now time.Time) (*Cluster, error) {
	if len(addrs) == 0 || len(addrs) > epaxos.VotersMax {
		return nil, fmt.Errorf("create a cluster: %d addresses: must be between 1 and %d",
			len(addrs), epaxos.VotersMax)
	}
	lineage, err := NewLineage(now, 0)
	if err != nil {
		return nil, err
	}
	cluster := &Cluster{ID: ClusterIDOf(a.Cluster), LineageID: lineage, Authority: a}
	for i, addr := range addrs {
		name := fmt.Sprintf("n%d", i+1)
		if len(names) > 0 {
			name = names[i]
		}
		if slices.ContainsFunc(cluster.Members, func(m Member) bool { return m.Name == name }) {
			return nil, fmt.Errorf("create a cluster: two replicas are called %s: each needs its own name", name)
		}
		if err := cluster.addReplica(epaxos.ReplicaID(i+1), name, addr, now); err != nil {
			return nil, err
		}
	}
	if _, err := NewMembers(cluster.ID, cluster.Members); err != nil {
		return nil, fmt.Errorf("make a cluster: %w", err)
	}
	return cluster, nil
}

func (c *Cluster) addReplica(id epaxos.ReplicaID, name, addr string, now time.Time) error {
	credential, err := c.Authority.IssueReplica(name, now)
	if err != nil {
		return err
	}
	incarnation, err := NewIncarnation()
	if err != nil {
		return err
	}
	c.Replicas = append(c.Replicas, credential)
	c.Members = append(c.Members, Member{Replica: id, Name: name, Incarnation: incarnation, Addr: addr})
	return nil
}
