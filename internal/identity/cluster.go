package identity

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Cluster contains all keys and certificates of a new cluster in memory. They are written to files by "epaxos init",
// and used directly by "epaxos demo".
type Cluster struct {
	ID        ClusterID
	HistoryID epaxos.HistoryID // the first history
	Authority *Authority
	Replicas  []*Credential // sorted by replica ID, starting with 1
	Members   []Member      // the first members, in the same order
}

// NewCluster creates a cluster. Replica i listens at the i-th address (host:port).
func NewCluster(addrs []string, now time.Time) (*Cluster, error) {
	id, err := NewClusterID()
	if err != nil {
		return nil, err
	}
	authority, err := NewAuthority(id, now)
	if err != nil {
		return nil, err
	}
	return authority.NewHistory(addrs, now, 0)
}

// NewHistory creates new replicas for an existing authority, and a history ID that is greater than the argument before.
// Client certificates stay valid.
func (a *Authority) NewHistory(addrs []string, now time.Time, before epaxos.HistoryID) (*Cluster, error) {
	if len(addrs) == 0 || len(addrs) > epaxos.VotersMax {
		return nil, fmt.Errorf("create a cluster: %d addresses: must be between 1 and %d",
			len(addrs), epaxos.VotersMax)
	}
	history, err := NewHistory(now, before)
	if err != nil {
		return nil, err
	}
	cluster := &Cluster{ID: a.Cluster, HistoryID: history, Authority: a}
	for i, addr := range addrs {
		if err := cluster.addReplica(epaxos.ReplicaID(i+1), addr, now); err != nil {
			return nil, err
		}
	}
	if _, err := NewMembers(cluster.ID, cluster.Members); err != nil {
		return nil, fmt.Errorf("make a cluster: %w", err)
	}
	return cluster, nil
}

func (c *Cluster) addReplica(id epaxos.ReplicaID, addr string, now time.Time) error {
	credential, err := c.Authority.IssueReplica(id, now)
	if err != nil {
		return err
	}
	incarnation, err := NewIncarnation()
	if err != nil {
		return err
	}
	c.Replicas = append(c.Replicas, credential)
	c.Members = append(c.Members, Member{
		Replica:     id,
		Fingerprint: credential.Fingerprint(),
		Incarnation: incarnation,
		Addr:        addr,
	})
	return nil
}
