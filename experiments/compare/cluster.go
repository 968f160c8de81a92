package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/wan"
)

// A cluster is one side of the comparison.
type cluster struct {
	name        string
	resultIndex int // index in scenario.results
	dir         string
	network     network
	members     []*member
	ownClients  bool // see measureWithBench; the functions below are then nil
	// connect returns a new connection to one member. If noSession is set, it has no session.
	connect func(ctx context.Context, member int, noSession bool) (store, error)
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

type store interface {
	Put(ctx context.Context, key string, value []byte) error
	Read(ctx context.Context, key string) error              // is a linearizable get
	Scan(ctx context.Context, from, end string) (int, error) // returns the number of keys
	// Has reports whether the member has applied a put of the key. It does not ask other members.
	Has(ctx context.Context, key string) bool
	// Watch returns the values that are written to keys with a prefix from now on, until ctx ends or an error occurs.
	Watch(ctx context.Context, prefix string) (iter.Seq[[]byte], error)
	Close() error
}

// awaitReady returns when each member has executed a write.
func (c *cluster) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for member := range c.members {
		to, err := c.connect(ctx, member, false)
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

func (c *cluster) profilePath() string { return filepath.Join(c.dir, c.name, "client.yaml") }

// startEpaxos starts our members with these flags. The caller must close the cluster, also after an error.
func (c *cluster) startEpaxos(ctx context.Context, program string, memberCount int, flags ...string) error {
	dir, profilePath := filepath.Join(c.dir, c.name), c.profilePath()
	run := func(arguments ...string) error {
		return c.network.do(0, func() error {
			if out, err := exec.CommandContext(ctx, program, arguments...).CombinedOutput(); err != nil {
				return fmt.Errorf("%v: %w: %s", arguments, err, out)
			}
			return nil
		})
	}
	serve := func() error {
		config := filepath.Join(dir, fmt.Sprintf("n%d", len(c.members)+1), "config.yaml")
		return c.startNew(append([]string{program, "serve", "--config", config}, flags...)...)
	}
	arguments := []string{"init", "--dir", dir}
	for i := range memberCount {
		arguments = append(arguments, "--addr", c.network.addr(i, 0))
	}
	err := run(arguments...)
	for i := 0; i < memberCount && err == nil; i++ {
		err = serve()
	}
	if err != nil {
		return err
	}
	if c.ownClients {
		return run("put", "ready", "", "--profile", profilePath)
	}
	access, err := profile.Load(profilePath)
	if err != nil {
		return err
	}
	c.connect = func(ctx context.Context, member int, noSession bool) (store, error) {
		return c.dialEpaxos(ctx, access, member, noSession)
	}
	c.addLearner = func(context.Context) error {
		name := fmt.Sprintf("n%d", len(c.members)+1)
		if err := run("certificate", "issue", "--dir", dir, "--replica", name); err != nil {
			return err
		}
		path := func(file string) string { return filepath.Join(dir, name, file) }
		if err := c.startNew(append([]string{
			program, "serve", "--join", c.network.addr(0, 0), "--listen", c.network.addr(len(c.members), 0),
			"--dir", path("data"), "--tls-ca", path("ca.pem"), "--tls-cert", path("cert.pem"), "--tls-key", path("key.pem"),
		}, flags...)...); err != nil {
			return err
		}
		// The command lasts until the learner has caught up, which the caller measures. It notices if that never happens.
		go func() { _ = run("member", "add", name, "--profile", profilePath, "--learner") }()
		return nil
	}
	c.setLocalReaders = func(prefix string) error {
		var ids []string
		for i := range memberCount {
			ids = append(ids, fmt.Sprint(i+1))
		}
		return run("reads", "set", prefix, "--profile", profilePath, "--at", strings.Join(ids, ","))
	}
	return c.awaitReady(ctx)
}

func (c *cluster) dialEpaxos(ctx context.Context, access profile.Profile, member int, noSession bool) (store, error) {
	options := []clients.Option{
		clients.WithTLS(access.TLS), clients.WithCluster(access.Cluster), clients.WithHistory(access.HistoryID),
	}
	if router := c.network.router; router != nil {
		options = append(options, clients.WithPacketConn(func() (net.PacketConn, error) {
			return router.ListenPacket(member)
		}))
	} else { // on loopback, all members are equally near, so keep the client from switching
		options = append(options, clients.WithPolicy(clients.Policy{Margin: time.Hour, HedgeAfter: time.Hour}))
	}
	if noSession {
		options = append(options, clients.WithoutSession())
	}
	client, err := clients.Dial(ctx, []string{c.network.addr(member, 0)}, options...)
	return epaxosStore{client, clients.ReplicaID(member + 1)}, err
}

type epaxosStore struct {
	*clients.Client
	replica clients.ReplicaID
}

func (s epaxosStore) Has(ctx context.Context, key string) bool {
	result, err := s.Get(ctx, key, clients.Stale, clients.AtReplica(s.replica))
	return err == nil && result.Found
}

func (s epaxosStore) Put(ctx context.Context, key string, value []byte) error {
	_, err := s.Client.Put(ctx, key, value)
	return err
}

func (s epaxosStore) Read(ctx context.Context, key string) error {
	_, err := s.Get(ctx, key)
	return err
}

func (s epaxosStore) Scan(ctx context.Context, from, end string) (int, error) {
	count := 0
	for _, err := range s.Client.Scan(ctx, clients.Span{From: from, End: end}) {
		if err != nil {
			return count, err
		}
		count++
	}
	return count, nil
}

func (s epaxosStore) Watch(ctx context.Context, prefix string) (iter.Seq[[]byte], error) {
	watch, err := s.Client.Watch(ctx, clients.Prefix(prefix))
	return func(yield func([]byte) bool) {
		for event, err := range watch.Events(ctx) {
			if err != nil || event.Type == clients.EventPut && !yield(event.Value) {
				return
			}
		}
	}, err
}

// startEtcd starts the members of etcd, and makes the first one the leader. The caller must close the cluster, also
// after an error.
func (c *cluster) startEtcd(ctx context.Context, program string, memberCount int) error {
	url := func(member, number int) string { return "http://" + c.network.addr(member, number) }
	serve := func(memberCount int, state string) error {
		var all []string
		for i := range memberCount {
			all = append(all, fmt.Sprintf("m%d=%s", i+1, url(i, 1)))
		}
		i := len(c.members)
		return c.startNew(program, "--name", fmt.Sprint("m", i+1), "--data-dir", filepath.Join(c.dir, fmt.Sprint("m", i+1)),
			"--listen-client-urls", url(i, 0), "--advertise-client-urls", url(i, 0),
			"--listen-peer-urls", url(i, 1), "--initial-advertise-peer-urls", url(i, 1),
			"--initial-cluster", strings.Join(all, ","), "--initial-cluster-state", state, "--log-level", "warn")
	}
	for range memberCount {
		if err := serve(memberCount, "new"); err != nil {
			return err
		}
	}
	c.connect = func(_ context.Context, member int, _ bool) (store, error) {
		client, err := c.dialEtcd(member)
		return etcdStore{client}, err
	}
	c.addLearner = func(ctx context.Context) error {
		client, err := c.dialEtcd(0)
		if err != nil {
			return err
		}
		defer client.Close()
		if _, err := client.MemberAddAsLearner(ctx, []string{url(len(c.members), 1)}); err != nil {
			return err
		}
		return serve(len(c.members)+1, "existing")
	}
	if err := c.awaitReady(ctx); err != nil {
		return err
	}
	return c.moveEtcdLeader(ctx)
}

func (c *cluster) dialEtcd(member int) (*clientv3.Client, error) {
	dial := func(_ context.Context, addr string) (conn net.Conn, err error) {
		err = c.network.do(member, func() error {
			conn, err = net.Dial("tcp4", addr)
			return err
		})
		return conn, err
	}
	return clientv3.New(clientv3.Config{
		Endpoints: []string{c.network.addr(member, 0)}, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithNoProxy(), grpc.WithContextDialer(dial)},
	})
}

// moveEtcdLeader makes the first member the leader. It has the best site, and single clients connect to it.
func (c *cluster) moveEtcdLeader(ctx context.Context) error {
	var firstID uint64
	for member := range c.members {
		client, err := c.dialEtcd(member)
		if err != nil {
			return err
		}
		defer client.Close()
		status, err := client.Status(ctx, client.Endpoints()[0])
		if err != nil {
			return err
		}
		firstID = cmp.Or(firstID, status.Header.MemberId)
		if status.Leader == status.Header.MemberId {
			_, err := client.MoveLeader(ctx, firstID)
			return err
		}
	}
	return errors.New("etcd has no leader")
}

type etcdStore struct{ *clientv3.Client }

func (s etcdStore) Put(ctx context.Context, key string, value []byte) error {
	_, err := s.Client.Put(ctx, key, string(value))
	return err
}

func (s etcdStore) Read(ctx context.Context, key string) error {
	_, err := s.Get(ctx, key)
	return err
}

func (s etcdStore) Has(ctx context.Context, key string) bool {
	result, err := s.Get(ctx, key, clientv3.WithSerializable())
	return err == nil && result.Count > 0
}

func (s etcdStore) Scan(ctx context.Context, from, end string) (int, error) {
	page, err := s.Get(ctx, from, clientv3.WithRange(end))
	if err != nil {
		return 0, err
	}
	return len(page.Kvs), nil
}

func (s etcdStore) Watch(ctx context.Context, prefix string) (iter.Seq[[]byte], error) {
	responses := s.Client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	created := <-responses
	return func(yield func([]byte) bool) {
		for response := range responses {
			for _, event := range response.Events {
				if !yield(event.Kv.Value) {
					return
				}
			}
		}
	}, created.Err()
}
