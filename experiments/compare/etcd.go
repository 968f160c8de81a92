package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"net"
	"path/filepath"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// startEtcd starts the members of etcd, and makes the first one the leader.
func (c *cluster) startEtcd(ctx context.Context, memberCount int) error {
	scheme := "http://"
	if c.hasTLS {
		scheme = "https://"
	}
	url := func(member, number int) string { return scheme + c.network.addr(member, number) }
	serve := func(memberCount int, state string) error {
		var all []string
		for i := range memberCount {
			all = append(all, fmt.Sprintf("m%d=%s", i+1, url(i, 1)))
		}
		i := len(c.members)
		return c.startNew(c.program, "--name", fmt.Sprint("m", i+1), "--data-dir", filepath.Join(c.dir, fmt.Sprint("m", i+1)),
			"--listen-client-urls", url(i, 0), "--advertise-client-urls", url(i, 0),
			"--listen-peer-urls", url(i, 1), "--initial-advertise-peer-urls", url(i, 1),
			"--initial-cluster", strings.Join(all, ","), "--initial-cluster-state", state, "--log-level", "warn",
			fmt.Sprint("--auto-tls=", c.hasTLS), fmt.Sprint("--peer-auto-tls=", c.hasTLS))
	}
	for range memberCount {
		if err := serve(memberCount, "new"); err != nil {
			return err
		}
	}
	c.connect = func(_ context.Context, member int) (store, error) {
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
	config := clientv3.Config{
		Endpoints: []string{c.network.addr(member, 0)}, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithNoProxy(), grpc.WithContextDialer(dial)},
	}
	if c.hasTLS {
		config.TLS = &tls.Config{InsecureSkipVerify: true} // we have started the member, and it signs its own certificate
	}
	return clientv3.New(config)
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

func (s etcdStore) Txn(ctx context.Context, keys []string, valueBytes int) error {
	ops := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		ops[i] = clientv3.OpPut(key, string(randomValue(valueBytes)))
	}
	_, err := s.Client.Txn(ctx).Then(ops...).Commit()
	return err
}

func (s etcdStore) Batch(ctx context.Context, keys []string, valueBytes int) error {
	return s.Txn(ctx, keys, valueBytes)
}

func (s etcdStore) DeletePrefix(ctx context.Context, prefix string) error {
	_, err := s.Delete(ctx, prefix, clientv3.WithPrefix())
	return err
}

func (s etcdStore) NewLock(ctx context.Context, name string) (func(context.Context) error, error) {
	session, err := concurrency.NewSession(s.Client, concurrency.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	mutex := concurrency.NewMutex(session, name)
	return func(ctx context.Context) error {
		if err := mutex.Lock(ctx); err != nil {
			return err
		}
		return mutex.Unlock(ctx)
	}, nil
}

func (s etcdStore) Read(ctx context.Context, key string) error {
	_, err := s.Get(ctx, key)
	return err
}

func (s etcdStore) Has(ctx context.Context, key string) bool {
	result, err := s.Get(ctx, key, clientv3.WithSerializable())
	return err == nil && result.Count > 0
}

func (s etcdStore) Count(ctx context.Context, prefix string) (int, error) {
	result, err := s.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
	if err != nil {
		return 0, err
	}
	return int(result.Count), nil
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
