package loopback

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/server"
)

// DialRegions waits until the replicas are connected to each other, and creates the clients of the given regions. Each
// client is connected to all replicas, but uses the one in its region. The client profile must list the replicas in
// their order. The result has an entry for each replica.
func (n *Network) DialRegions(
	ctx context.Context, replicas []*server.Server, profileFile string, regions []int, options ...clients.Option,
) ([]*clients.Client, error) {
	entries := map[int]int{}
	for _, region := range regions {
		entries[region] = region
	}
	return n.dialSites(ctx, replicas, profileFile, entries, options)
}

// dialSites is DialRegions for clients that use the replica of another site. entries has the index of that replica, by
// site. The result has an entry for each site.
func (n *Network) dialSites(
	ctx context.Context, replicas []*server.Server, profileFile string, entries map[int]int, options []clients.Option,
) ([]*clients.Client, error) {
	p, err := profile.Load(profileFile)
	if err != nil {
		return nil, err
	}
	if err := awaitConnected(ctx, replicas); err != nil {
		return nil, err
	}
	count := len(replicas)
	for site := range entries {
		count = max(count, site+1)
	}
	all, errs := make([]*clients.Client, count), make([]error, count)
	var wg sync.WaitGroup
	for site, entry := range entries {
		wg.Go(func() { all[site], errs[site] = n.dialEntry(ctx, site, entry, p, options) })
	}
	wg.Wait()
	return all, errors.Join(errs...)
}

// dial creates the client of region i, which prefers the replica with the index entry.
func (n *Network) dial(
	ctx context.Context, i, entry int, p profile.Profile, more []clients.Option,
) (*clients.Client, error) {
	options := append(p.Options(), clients.WithName(n.Region(i)))
	if n.Emulator != nil {
		options = append(options, clients.WithPacketConn(func() (net.PacketConn, error) {
			return n.Listen(len(n.Profile.Sites)+i, "127.0.0.1:0")
		}))
	} else {
		// Without emulation, all replicas are equally close. The margin must be larger than scheduling delays, because
		// clients would otherwise switch replicas on a busy machine.
		options = append(options, clients.WithPolicy(clients.Policy{Margin: time.Second}))
	}
	client, err := clients.Dial(ctx, p.Endpoints[entry:entry+1], append(options, more...)...)
	if err != nil {
		return nil, fmt.Errorf("connect the clients of %s: %w", n.Region(i), err)
	}
	return client, nil
}

// CloseAll closes the clients that DialRegions returned. It can be called more than once.
func CloseAll(all []*clients.Client) error {
	var errs []error
	for i, client := range all {
		if client != nil {
			errs = append(errs, client.Close())
			all[i] = nil
		}
	}
	return errors.Join(errs...)
}

// awaitConnected waits until all replicas have joined the cluster and are connected to each other.
func awaitConnected(ctx context.Context, replicas []*server.Server) error {
	return Poll(ctx, "the replicas did not connect to each other", func() (bool, error) {
		for _, replica := range replicas {
			if err := replica.Err(); err != nil {
				return false, err
			}
			status := replica.Status()
			if !status.Admitted {
				return false, nil
			}
			for _, peer := range status.Peers {
				if !peer.Up {
					return false, nil
				}
			}
		}
		return true, nil
	})
}

// dialEntry returns a client of region i that is connected to all replicas, and uses the one with the index entry.
func (n *Network) dialEntry(
	ctx context.Context, i, entry int, p profile.Profile, options []clients.Option,
) (client *clients.Client, err error) {
	failure := fmt.Sprintf("the clients of %s did not connect to their replica", n.Region(i))
	err = Poll(ctx, failure, func() (done bool, err error) {
		if client == nil {
			client, err = n.dial(ctx, i, entry, p, options)
			return false, err
		}
		infos := client.Replicas()
		if len(infos) < len(p.Endpoints) {
			return false, nil
		}
		// A replica that has just started may still tell clients that it has no quorum. The client then picks another
		// replica, and with its large margin, it would never switch back. So close it and dial again.
		if !infos[entry].Current {
			err, client = client.Close(), nil
		}
		return infos[entry].Current, err
	})
	return client, err
}

// Poll calls check until it returns true or an error, or until the context ends.
func Poll(ctx context.Context, failure string, check func() (bool, error)) error {
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", failure, ctx.Err())
		case <-ticker.C:
		}
	}
}
