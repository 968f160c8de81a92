package clients

import "github.com/epaxos/epaxos/internal/identity"

// User returns the name of the user in the certificate with which the client was created.
func (c *Client) User() string {
	c.userOnce.Do(func() { c.user, _, _ = identity.UserOf(c.tls) }) // without a user, no replica accepts the client
	return c.user
}
