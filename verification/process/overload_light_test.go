package process

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

const (
	probeInterval = 100 * time.Millisecond
	probeTimeout  = 10 * time.Second // the default of the client

	// lightKey exists before the load begins. The heavy user must not be able to read it.
	lightKey = "light/secret"
)

// lightUser sends probes at a fixed rate. It does not wait for the last one, because a stall would otherwise only count
// once, and vanish from the p99.
type lightUser struct {
	user
	agent agentAddrs

	mu       sync.Mutex
	delays   []time.Duration
	worst    time.Duration
	slowest  string // the probe with that delay
	failed   int
	firstErr error
	kept     []string // the keys of acknowledged puts
}

// prober is the light user at one replica.
type prober struct {
	*lightUser
	replica *cluster.Replica
	client  *clients.Client
	prefix  string
	leaseID clients.LeaseID // for the probe of keep-alives
}

type probe func(ctx context.Context, p *prober) error

// clientProbes are the probes of most workloads. In all of them, the user also puts keys, watches them and holds a lease.
var clientProbes = map[string]probe{
	"get": func(ctx context.Context, p *prober) error { return errOf(p.client.Get(ctx, lightKey)) },
	"range": func(ctx context.Context, p *prober) error { // it interferes with the puts at all replicas
		return errOf(p.client.Range(ctx, clients.Prefix("light/"), clients.Limit(10)))
	},
	"delete range": func(ctx context.Context, p *prober) error {
		return errOf(p.client.DeleteRange(ctx, clients.Prefix(p.prefix+"empty/")))
	},
	"keep-alive": func(ctx context.Context, p *prober) error { return errOf(p.client.KeepAliveOnce(ctx, p.leaseID)) },
	"new watch": func(ctx context.Context, p *prober) error {
		return errOf(p.client.Watch(ctx, clients.Prefix(p.prefix)))
	},
	"connect": func(ctx context.Context, p *prober) error {
		client, err := p.dialOnly(ctx, p.replica)
		if err == nil {
			client.Close()
		}
		return err
	},
}

func errOf[T any](_ T, err error) error { return err }

// start probes the replicas until stop is called. If probes is nil, it uses clientProbes.
func (l *lightUser) start(t *testing.T, replicas []*cluster.Replica, probes map[string]probe) (stop func()) {
	if probes == nil {
		probes = clientProbes
	}
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	var running sync.WaitGroup
	for _, r := range replicas {
		p := &prober{lightUser: l, replica: r, client: l.awaitService(t, r, lightKey), prefix: fmt.Sprintf("light/%d/", r.ID)}
		probed, err := p.client.GrantLease(ctx, time.Hour)
		require.NoError(t, err)
		p.leaseID = probed.ID()
		lease, err := p.client.GrantLease(ctx, 10*time.Second)
		require.NoError(t, err)
		watch, err := p.client.Watch(ctx, clients.Prefix(p.prefix))
		require.NoError(t, err)
		for name, probe := range probes {
			running.Go(func() { p.repeat(ctx, name, probe) })
		}
		running.Go(func() { p.putAndWatch(ctx, watch) })
		running.Go(func() {
			<-ctx.Done()
			p.measure("lease", func(ctx context.Context, _ *prober) error {
				return errors.Join(lease.Err(), errOf(p.client.LeaseInfo(ctx, lease.ID())))
			})
		})
	}
	return func() { cancel(); running.Wait() }
}

// repeat starts probes until ctx ends, and waits for them.
func (p *prober) repeat(ctx context.Context, name string, probe probe) {
	var running sync.WaitGroup
	defer running.Wait()
	for ticks := time.Tick(probeInterval); ctx.Err() == nil; <-ticks {
		running.Go(func() { p.measure(name, probe) })
	}
}

func (p *prober) measure(name string, probe probe) {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	began := time.Now()
	p.record(name, began, probe(ctx, p))
}

// putAndWatch puts new keys until ctx ends. The delay of the watch counts from the beginning of each put.
func (p *prober) putAndWatch(ctx context.Context, watch *clients.Watch) {
	last := p.prefix + "last"
	watching, cancel := context.WithCancel(context.Background())
	defer cancel()
	var putting sync.WaitGroup
	defer putting.Wait()
	putting.Go(func() {
		p.repeat(ctx, "put", putTime)
		p.measure("put", func(ctx context.Context, _ *prober) error { return errOf(p.client.Put(ctx, last, nil)) })
		time.AfterFunc(probeTimeout, cancel)
	})
	for {
		event, err := watch.Next(watching)
		if err == nil && event.Key == last {
			return
		}
		if err == nil && event.Type != clients.EventPut {
			err = fmt.Errorf("unexpected event: %v", event.Type)
		}
		if err != nil {
			p.record("watch", time.Now(), err)
			return
		}
		p.record("watch", time.Unix(0, orExit(strconv.ParseInt(string(event.Value), 10, 64))), nil)
	}
}

// putTime puts the current time into a new key.
func putTime(ctx context.Context, p *prober) error {
	now := fmt.Sprint(time.Now().UnixNano())
	_, err := p.client.Put(ctx, p.prefix+now, []byte(now))
	if err == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.kept = append(p.kept, p.prefix+now)
	}
	return err
}

// record adds a probe that has just ended.
func (p *prober) record(name string, began time.Time, err error) {
	took := time.Since(began)
	name = fmt.Sprintf("%s at replica %d, begun at %s", name, p.replica.ID, began.Format("15:04:05.000"))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delays = append(p.delays, took)
	if took > p.worst {
		p.worst, p.slowest = took, name
	}
	if err != nil {
		p.failed++
		if p.failed == 1 {
			p.firstErr = fmt.Errorf("%s: %w", name, err)
		}
	}
}

// percentile may be called when the probes have stopped.
func (l *lightUser) percentile(percent int) time.Duration {
	slices.Sort(l.delays)
	return l.delays[(len(l.delays)-1)*percent/100]
}
