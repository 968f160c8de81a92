package main

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/clients/recipes"
)

func (c *cluster) startEpaxos(ctx context.Context, memberCount int) error {
	program := c.program
	flags := c.epaxosFlags
	dir := filepath.Join(c.dir, "cluster")
	profilePath := filepath.Join(dir, "client.yaml")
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
	access, err := profile.Load(profilePath)
	if err != nil {
		return err
	}
	c.connect = func(ctx context.Context, member int) (store, error) { return c.dialEpaxos(ctx, access, member) }
	c.openJobQueue = func(ctx context.Context, member, _ int) (jobQueue, error) {
		return c.openEpaxosQueue(ctx, access, member)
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

func (c *cluster) dialEpaxos(
	ctx context.Context, access profile.Profile, member int, options ...clients.Option,
) (epaxosStore, error) {
	options = append(options,
		clients.WithTLS(access.TLS), clients.WithCluster(access.Cluster), clients.WithLineage(access.LineageID))
	if router := c.network.router; router != nil {
		options = append(options, clients.WithPacketConn(func() (net.PacketConn, error) {
			return router.ListenPacket(member)
		}))
	} else { // on loopback, all members are equally near, so keep the client from switching
		options = append(options, clients.WithPolicy(clients.Policy{Margin: time.Hour, HedgeAfter: time.Hour}))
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

func (s epaxosStore) Count(ctx context.Context, prefix string) (count int, err error) {
	for span := clients.Prefix(prefix); ; {
		page, err := s.Range(ctx, span, clients.CountOnly(), clients.Stale, clients.AtReplica(s.replica))
		count += page.Count
		if err != nil || !page.More() {
			return count, err
		}
		span.From = page.Next
	}
}

func (s epaxosStore) Put(ctx context.Context, key string, value []byte) error {
	_, err := s.Client.Put(ctx, key, value)
	return err
}

func epaxosPuts(keys []string, valueBytes int) []clients.Op {
	ops := make([]clients.Op, len(keys))
	for i, key := range keys {
		ops[i] = clients.OpPut(key, randomValue(valueBytes))
	}
	return ops
}

func (s epaxosStore) Txn(ctx context.Context, keys []string, valueBytes int) error {
	_, err := s.Client.Txn(ctx).Then(epaxosPuts(keys, valueBytes)...).Commit()
	return err
}

func (s epaxosStore) Batch(ctx context.Context, keys []string, valueBytes int) error {
	results, err := s.Client.Batch(ctx).Add(epaxosPuts(keys, valueBytes)...).Do()
	for _, r := range results {
		err = cmp.Or(err, r.Err)
	}
	return err
}

func (s epaxosStore) DeletePrefix(ctx context.Context, prefix string) error {
	_, err := s.DeleteRange(ctx, clients.Prefix(prefix))
	return err
}

func (s epaxosStore) NewLock(ctx context.Context, name string) (func(context.Context) error, error) {
	session, err := recipes.NewSession(ctx, s.Client, time.Minute)
	if err != nil {
		return nil, err
	}
	mutex := recipes.NewMutex(session, name)
	return func(ctx context.Context) error {
		held, err := mutex.Lock(ctx)
		if err != nil {
			return err
		}
		return held.Unlock(ctx)
	}, nil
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
