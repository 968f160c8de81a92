package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/epaxos/epaxos/experiments/wan"
)

// regionSide is a column of the table for regions.
type regionSide struct {
	name              string
	program           string
	congestionControl string // the congestion control algorithm of TCP; only set for etcd
}

// compareRegions runs each scenario for each side, on a new cluster and a new network.
func compareRegions(ctx context.Context, o options, filter *regexp.Regexp) error {
	sides := []regionSide{{"epaxos", o.epaxosPath, ""}, {"etcd, CUBIC", o.etcdPath, "cubic"}, {"etcd, BBR", o.etcdPath, "bbr"}}
	if o.baselinePath != "" {
		sides = []regionSide{sides[0], {"baseline", o.baselinePath, ""}}
	}
	rows := [][]string{{"between regions", ""}, {"---", "---"}}
	for _, side := range sides {
		rows[0], rows[1] = append(rows[0], side.name), append(rows[1], "--:")
	}
	defer func() { // print the table even if it is not complete
		if len(rows) > 2 {
			fmt.Println()
			printRows(os.Stdout, rows)
		}
	}()
	for _, s := range regionScenarios {
		if !filter.MatchString(s.name) {
			continue
		}
		lines := make([][]string, len(s.units))
		for i, unit := range s.units {
			lines[i] = []string{"", unit}
		}
		lines[0][0] = s.name
		for _, side := range sides {
			cells, err := s.measureSide(ctx, filepath.Join(o.dir, "regions"), side)
			if errors.Is(err, wan.ErrNoNamespaces) {
				return fmt.Errorf("%w; or pass -network loopback", err)
			} else if err != nil {
				return fmt.Errorf("%s, %s: %w", side.name, s.name, err)
			}
			fmt.Fprintf(os.Stderr, "%s, %s: %v\n", s.name, side.name, cells)
			for i := range lines {
				lines[i] = append(lines[i], cells[i])
			}
		}
		rows = slices.Concat(rows, lines)
	}
	return nil
}

// measureSide returns one cell for each unit. It removes dir unless it fails.
func (s *regionScenario) measureSide(ctx context.Context, dir string, side regionSide) (cells []string, err error) {
	setup := regionSetup{profile: wan.Regions(), memberCount: 3, epaxosFlags: s.epaxosFlags}
	err = setup.run(ctx, dir, side, func(r *regionRun) (err error) {
		cells, err = s.measure(r, ctx)
		return err
	})
	return cells, err
}

// regionSetup describes a cluster whose members are at the first sites of a profile.
type regionSetup struct {
	profile     wan.Profile
	memberCount int
	epaxosFlags []string
}

// run calls measure with a new cluster on a new network. It removes dir unless it fails.
func (s regionSetup) run(ctx context.Context, dir string, side regionSide, measure func(*regionRun) error) error {
	emulator, err := wan.New(s.profile, 1)
	if err != nil {
		return err
	}
	router, err := wan.NewRouter(emulator)
	if err != nil {
		return err
	}
	defer router.Close()
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	c := &cluster{name: "member", dir: dir, network: network{router: router, basePort: 7400}}
	defer c.close()
	if side.congestionControl == "" {
		err = c.startEpaxos(ctx, side.program, s.memberCount, s.epaxosFlags...)
	} else if err = router.SetCongestionControl(side.congestionControl); err == nil {
		err = c.startEtcd(ctx, side.program, s.memberCount)
	}
	r := regionRun{cluster: c, router: router, emulator: emulator}
	for member := 0; member < s.memberCount && err == nil; member++ {
		var client store
		if client, err = c.connect(ctx, member, false); err == nil {
			defer client.Close()
			r.stores, err = append(r.stores, client), client.Put(ctx, "ready", nil)
		}
	}
	if err == nil {
		err = measure(&r)
	}
	if err = errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	c.close()
	return os.RemoveAll(dir)
}
