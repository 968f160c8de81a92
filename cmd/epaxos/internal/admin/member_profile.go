package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/config"
)

// A change of the members keeps the operator's profile up to date.

// updateProfile writes the addresses of the current voters to the profile, so that later commands can find them. If a
// voter is not listening at its new address yet, we keep the endpoint where it responds now.
func (c *memberChange) updateProfile() error {
	if c.Profile == "" {
		return nil
	}
	file, err := config.LoadProfile(c.Profile)
	if err != nil {
		return fmt.Errorf("load the client profile: %w", err)
	}
	if !c.isClusterOf(&file) {
		c.progressf("%s stays as it is, because it names another cluster or lineage, at other addresses", c.Profile)
		return nil
	}
	var endpoints []string
	for _, v := range c.members.Voters {
		endpoints = append(endpoints, v.Addr)
	}
	voters := len(endpoints)
	for _, r := range c.client.Replicas() {
		if _, isVoter, _ := c.members.Find(r.Replica); isVoter && !slices.Contains(endpoints, r.Via) {
			endpoints = append(endpoints, r.Via)
		}
	}
	changed, err := profile.Update(c.Profile, c.members.LineageID, endpoints)
	if changed {
		c.progressf("updated the addresses in %s for epoch %d; update its copies, too", c.Profile, c.members.Epoch)
	}
	if old := endpoints[voters:]; changed && len(old) > 0 {
		c.progressf("it keeps %s until the next change, because a replica still responds there", strings.Join(old, ", "))
	}
	return err
}

// isClusterOf reports whether a profile names the cluster that this command has changed. --endpoint may have led to
// another one with the same certificates, such as the test of a restore. After a real restore, the lineage differs as
// well, but the replicas are at the addresses of the profile.
func (c *memberChange) isClusterOf(file *config.Profile) bool {
	return file.LineageID == c.members.LineageID ||
		slices.ContainsFunc(c.client.Replicas(), func(r clients.ReplicaInfo) bool {
			return slices.Contains(file.Endpoints, r.Via) || slices.Contains(file.Endpoints, r.Endpoint)
		})
}
