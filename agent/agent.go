// Package agent connects the users of `epaxos agent` to a cluster. The agent runs next to an application and speaks
// protocols that the application already knows: see packages consul and redis, and docs/agent.md.
//
// An agent keeps no data and checks no rights. It has a certificate for each of its users, and the cluster decides what
// they may do.
package agent

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
)

// secretBytesMin is the length of the shortest secret. A local program can try many secrets per second.
const secretBytesMin = 16

// Account lets programs that know a secret act as the user of a client profile.
type Account struct {
	Secret string // a Redis password or Consul token of at least 16 bytes
	// Profile is the path of the client profile. If it is empty, the secret is the password of the agent's own user, and
	// programs without a secret are refused.
	Profile string
}

// User is a user of the cluster.
type User struct {
	Name           string          // the name in the certificate
	Client         *clients.Client // shared by all programs that act as this user
	PriorityClient *clients.Client // for small requests that must succeed even if Client is overloaded

	initialProfile profile.Profile // as it was at the start
	source         profile.Source
	options        []clients.Option
}

// Dial returns another client for this user, with its own limit of operations in flight. The caller must close it.
func (u *User) Dial(ctx context.Context) (*clients.Client, error) {
	p, err := u.source.Load() // Source.Dial would repeat the warnings for each client
	if err != nil {
		return nil, err
	}
	client, err := clients.Dial(ctx, p.Endpoints, append(p.Options(), u.options...)...)
	if err != nil {
		return nil, fmt.Errorf("connect to the cluster as user %q: %w", u.Name, err)
	}
	return client, nil
}

// Users contains the users of an agent. It is safe for concurrent use.
type Users struct {
	all []*User // the agent's own user is the first
	// Secrets are hashed, so that the duration of a lookup reveals nothing about them.
	bySecret       map[[sha256.Size]byte]*User
	requiresSecret bool
	checkAnonymous func(net.Conn) error // may be nil
}

// Connect connects to the cluster with the agent's own certificate and with that of each account. The options apply to
// all clients. The context only applies to this call.
func Connect(ctx context.Context, own profile.Source, accounts []Account, options ...clients.Option) (*Users, error) {
	us := &Users{bySecret: map[[sha256.Size]byte]*User{}}
	if _, err := us.add(own); err != nil {
		return nil, err
	}
	for _, a := range accounts {
		if err := us.addAccount(a); err != nil {
			return nil, err
		}
	}
	for _, u := range us.all {
		u.options = append([]clients.Option{clients.WithName("epaxos agent")}, options...)
		var err error
		if u.Client, err = u.Dial(ctx); err == nil {
			u.PriorityClient, err = u.Dial(ctx)
		}
		if err != nil {
			return nil, errors.Join(err, us.Close())
		}
	}
	return us, nil
}

func (us *Users) addAccount(a Account) (err error) {
	u := us.Default()
	if a.Profile == "" {
		us.requiresSecret = true
	} else if u, err = us.add(profile.Source{File: a.Profile}); err != nil {
		return err
	}
	if len(a.Secret) < secretBytesMin {
		return fmt.Errorf("the secret of user %q is too short: use at least %d characters", u.Name, secretBytesMin)
	}
	if other, taken := us.Login(a.Secret); taken {
		return fmt.Errorf("the users %q and %q have the same secret: change one of them", other.Name, u.Name)
	}
	us.bySecret[sha256.Sum256([]byte(a.Secret))] = u
	return nil
}

func (us *Users) add(source profile.Source) (*User, error) {
	p, err := source.Load()
	if err != nil {
		return nil, err
	}
	u := &User{Name: p.User, initialProfile: p, source: source}
	us.all = append(us.all, u)
	return u, nil
}

// Default returns the agent's own user. It applies to programs that present no secret, if CheckAnonymous admits them.
func (us *Users) Default() *User { return us.all[0] }

// All returns all users. The caller must not modify the result.
func (us *Users) All() []*User { return us.all }

// RequiresSecret reports whether programs without a secret must be refused, because the agent's own user has one.
func (us *Users) RequiresSecret() bool { return us.requiresSecret }

// HasSecrets reports whether there is any secret that Login accepts.
func (us *Users) HasSecrets() bool { return len(us.bySecret) > 0 }

// RestrictAnonymous makes programs need a secret if check returns an error for their connection. They get its text.
// It must be called before the users are served.
func (us *Users) RestrictAnonymous(check func(net.Conn) error) { us.checkAnonymous = check }

// CheckAnonymous returns an error if the program at the other end of a new connection needs a secret. c is nil if the
// connection is unknown.
func (us *Users) CheckAnonymous(c net.Conn) error {
	switch {
	case us.requiresSecret:
		return errors.New("this agent requires a token or password")
	case us.checkAnonymous != nil:
		return us.checkAnonymous(c)
	}
	return nil
}

// Login returns the user that a secret selects.
func (us *Users) Login(secret string) (*User, bool) {
	u, ok := us.bySecret[sha256.Sum256([]byte(secret))]
	return u, ok
}

// Close closes the clients of all users.
func (us *Users) Close() (err error) {
	for _, u := range us.all {
		for _, client := range []*clients.Client{u.Client, u.PriorityClient} {
			if client != nil {
				err = errors.Join(err, client.Close())
			}
		}
	}
	return err
}
