package main

import (
	"context"
	"fmt"
	"iter"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
)

// A cluster is one side of the comparison.
type cluster struct {
	name        string
	resultIndex int // index in scenario.results
	dir         string
	pids        []int
	// connect returns a new connection to one member. If noSession is set, it has no session.
	connect func(ctx context.Context, member int, noSession bool) (store, error)
}

type store interface {
	Put(ctx context.Context, key string, value []byte) error
	Scan(ctx context.Context, from, end string) (int, error) // returns the number of keys
	// Watch returns the values that are written to keys with a prefix from now on, until ctx ends or an error occurs.
	Watch(ctx context.Context, prefix string) (iter.Seq[[]byte], error)
	Close() error
}

// awaitReady returns when each member has executed a write.
func (c *cluster) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for member := range c.pids {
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

func startEpaxos(ctx context.Context, servers *processes, o options, name string) (*cluster, error) {
	dir := filepath.Join(o.dir, name)
	initialize := exec.CommandContext(ctx, o.epaxosPath, "init", "--dir", dir, "--base-port", fmt.Sprint(o.basePort),
		"--replicas", fmt.Sprint(o.memberCount))
	if out, err := initialize.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	c := &cluster{name: name, dir: o.dir}
	for i := range o.memberCount {
		pid, err := servers.start(fmt.Sprintf("%s%d.log", dir, i+1),
			o.epaxosPath, "serve", "--config", filepath.Join(dir, fmt.Sprintf("n%d", i+1), "config.yaml"))
		if err != nil {
			return nil, err
		}
		c.pids = append(c.pids, pid)
	}
	access, err := profile.Load(filepath.Join(dir, "client.yaml"))
	if err != nil {
		return nil, err
	}
	c.connect = func(ctx context.Context, member int, noSession bool) (store, error) {
		options := []clients.Option{
			clients.WithTLS(access.TLS), clients.WithCluster(access.Cluster), clients.WithHistory(access.History),
			clients.WithPolicy(clients.Policy{Margin: time.Hour, HedgeAfter: time.Hour}), // stay at this member
		}
		if noSession {
			options = append(options, clients.WithoutSession())
		}
		client, err := clients.Dial(ctx, access.Endpoints[member:member+1], options...)
		return epaxosStore{client}, err
	}
	return c, c.awaitReady(ctx)
}

type epaxosStore struct{ *clients.Client }

func (s epaxosStore) Put(ctx context.Context, key string, value []byte) error {
	_, err := s.Client.Put(ctx, key, value)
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

func startEtcd(ctx context.Context, servers *processes, o options) (*cluster, error) {
	var endpoints, peers, initial []string
	for i := range o.memberCount {
		endpoints = append(endpoints, fmt.Sprintf("http://127.0.0.1:%d", o.basePort+1+o.memberCount+i))
		peers = append(peers, fmt.Sprintf("http://127.0.0.1:%d", o.basePort+1+2*o.memberCount+i))
		initial = append(initial, fmt.Sprintf("m%d=%s", i+1, peers[i]))
	}
	c := &cluster{name: "etcd", dir: o.dir}
	for i := range o.memberCount {
		dir := filepath.Join(o.dir, fmt.Sprintf("etcd%d", i+1))
		pid, err := servers.start(dir+".log", o.etcdPath, "--name", fmt.Sprintf("m%d", i+1), "--data-dir", dir,
			"--listen-client-urls", endpoints[i], "--advertise-client-urls", endpoints[i],
			"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i],
			"--initial-cluster", strings.Join(initial, ","), "--log-level", "warn")
		if err != nil {
			return nil, err
		}
		c.pids = append(c.pids, pid)
	}
	c.connect = func(_ context.Context, member int, _ bool) (store, error) {
		client, err := clientv3.New(clientv3.Config{Endpoints: endpoints[member : member+1]})
		return etcdStore{client}, err
	}
	if err := c.awaitReady(ctx); err != nil {
		return nil, err
	}
	return c, moveLeaderFirst(ctx, endpoints)
}

// moveLeaderFirst moves the endpoint of etcd's leader to the front, so that a single client connects to the leader.
func moveLeaderFirst(ctx context.Context, endpoints []string) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	if err != nil {
		return err
	}
	defer client.Close()
	for i, endpoint := range endpoints {
		status, err := client.Status(ctx, endpoint)
		if err != nil {
			return err
		}
		if status.Leader == status.Header.MemberId {
			endpoints[0], endpoints[i] = endpoints[i], endpoints[0]
			break
		}
	}
	return nil
}

type etcdStore struct{ *clientv3.Client }

func (s etcdStore) Put(ctx context.Context, key string, value []byte) error {
	_, err := s.Client.Put(ctx, key, string(value))
	return err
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
