package main

import (
	"context"
	"fmt"
	"iter"
	"os"
	"time"

	"github.com/epaxos/epaxos/experiments/wan"
)

// A side is a program to measure.
type side struct {
	name, program     string
	kind              kind
	hasTLS            bool   // whether etcd or NATS uses TLS for clients and peers; we always do
	congestionControl string // of etcd's TCP between regions
}

type kind int

const (
	kindEpaxos kind = iota
	kindEtcd
	kindNATS
)

// A cluster is the members of one side.
type cluster struct {
	side
	dir         string
	network     network
	syncDelay   time.Duration // added to each sync of a member
	epaxosFlags []string
	members     []*member

	// connect returns a new connection to one member.
	connect func(ctx context.Context, member int) (store, error)
	// openJobQueue returns a new connection to one member for some workers. It is nil for etcd.
	openJobQueue func(ctx context.Context, member, workers int) (jobQueue, error)
	// addLearner starts a new member that does not vote.
	addLearner func(ctx context.Context) error
	// setLocalReaders makes all members local readers of a prefix. It is nil for etcd, which has none.
	setLocalReaders func(prefix string) error
}

// network places each member, with its clients, at the site with its index.
type network struct {
	router   *wan.Router // nil for loopback
	basePort int
}

// addr returns one of the addresses of a member.
func (n network) addr(member, number int) string {
	host := "127.0.0.1"
	if n.router != nil {
		host = n.router.Addr(member).String()
	}
	return fmt.Sprintf("%s:%d", host, n.basePort+5*number+member)
}

func (n network) do(site int, f func() error) error {
	if n.router == nil {
		return f()
	}
	return n.router.Do(site, f)
}

// A store is a connection to one member.
type store interface {
	Put(ctx context.Context, key string, value []byte) error
	// Txn puts values of some size atomically. Batch does so in the fastest way.
	Txn(ctx context.Context, keys []string, valueBytes int) error
	Batch(ctx context.Context, keys []string, valueBytes int) error
	DeletePrefix(ctx context.Context, prefix string) error
	// NewLock opens a session that lasts until ctx ends, and returns a function that takes and releases a lock in it.
	NewLock(ctx context.Context, name string) (func(context.Context) error, error)
	Read(ctx context.Context, key string) error              // is a linearizable get
	Scan(ctx context.Context, from, end string) (int, error) // returns the number of keys
	// Has reports whether the member has applied a put of the key. It does not ask other members.
	Has(ctx context.Context, key string) bool
	// Count returns how many keys with a prefix the member has applied. It does not ask other members either.
	Count(ctx context.Context, prefix string) (int, error)
	// Watch returns the values that are written to keys with a prefix from now on, until ctx ends or an error occurs.
	Watch(ctx context.Context, prefix string) (iter.Seq[[]byte], error)
	Close() error
}

// form starts the members in a new directory. The caller must close the cluster, also after an error.
func (c *cluster) form(ctx context.Context, memberCount int) error {
	if err := os.Mkdir(c.dir, 0o700); err != nil {
		return err
	}
	switch c.kind {
	case kindEtcd:
		return c.startEtcd(ctx, memberCount)
	case kindNATS:
		return c.startNATS(ctx, memberCount)
	default:
		return c.startEpaxos(ctx, memberCount)
	}
}

// awaitKeys waits until a member has applied a number of keys with a prefix. The member may still be starting.
func (c *cluster) awaitKeys(ctx context.Context, member int, prefix string, count int) error {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	return c.repeatAt(ctx, member, func(ctx context.Context, s store) (bool, error) {
		found, err := s.Count(ctx, prefix)
		return found >= count, err
	})
}

// repeatAt repeats an attempt at a member until it is done. After an error, it connects again, because clients pause
// for up to seconds before they do so themselves.
func (c *cluster) repeatAt(
	ctx context.Context, member int, attempt func(context.Context, store) (done bool, _ error),
) error {
	const pause, attemptLength = 100 * time.Millisecond, 300 * time.Millisecond
	var s store
	try := func() (done bool, err error) {
		ctx, cancel := context.WithTimeout(ctx, attemptLength)
		defer cancel()
		if s == nil {
			connected, err := c.connect(ctx, member)
			if err != nil {
				return false, err
			}
			s = connected
		}
		if done, err = attempt(ctx, s); done || err != nil {
			go s.Close() // ours may take a round trip, which must not be measured
			s = nil
		}
		return done, err
	}
	for ctx.Err() == nil {
		began := time.Now()
		if done, err := try(); done && err == nil {
			return nil
		}
		time.Sleep(pause - time.Since(began))
	}
	return fmt.Errorf("wait for member %d: %w", member+1, ctx.Err())
}

// awaitReady returns when each member has executed a write.
func (c *cluster) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for member := range c.members {
		to, err := c.connect(ctx, member)
		if err != nil {
			return err
		}
		err = to.Put(ctx, "ready", nil)
		to.Close()
		if err != nil {
			return err
		}
	}
	return nil
}
