package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/epaxos/epaxos/experiments/wan"
)

// compareRegions runs each scenario for each side, on a new cluster and a new network. etcd has BBR, because it is far
// slower with Linux's default when packets are lost.
func compareRegions(ctx context.Context, o *options) error {
	t := &table{
		title: "between regions",
		sides: o.sides(side{name: "etcd", program: o.etcdPath, kind: kindEtcd, congestionControl: "bbr"}),
	}
	defer t.print(os.Stdout) // even if it is not complete
	for round := range o.roundCount {
		for _, s := range regionScenarios {
			if !o.filter.MatchString(s.name) {
				continue
			}
			setup := regionSetup{profile: wan.Regions(), memberCount: 3, epaxosFlags: s.epaxosFlags}
			err := t.measureRound(s.name, round, func(side int) (samples []sample, err error) {
				err = setup.run(ctx, filepath.Join(o.dir, "regions"), t.sides[side], func(r *regionRun) (err error) {
					samples, err = s.measure(r, ctx)
					return err
				})
				return samples, err
			})
			if errors.Is(err, wan.ErrNoNamespaces) {
				return fmt.Errorf("%w; or pass -network loopback", err)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

// regionSetup describes a cluster whose members are at the first sites of a profile.
type regionSetup struct {
	profile     wan.Profile
	memberCount int
	epaxosFlags []string
}

// run calls measure with a new cluster on a new network. It removes dir unless it fails.
func (s regionSetup) run(ctx context.Context, dir string, side side, measure func(*regionRun) error) error {
	emulator, err := wan.New(s.profile, 1)
	if err != nil {
		return err
	}
	router, err := wan.NewRouter(emulator)
	if err != nil {
		return err
	}
	defer router.Close()
	c := &cluster{side: side, dir: dir, network: network{router: router, basePort: 7400}, epaxosFlags: s.epaxosFlags}
	defer c.close()
	if side.kind == kindEtcd {
		err = router.SetCongestionControl(side.congestionControl)
	}
	if err == nil {
		err = c.form(ctx, s.memberCount)
	}
	r := regionRun{cluster: c, router: router, emulator: emulator}
	for member := 0; member < s.memberCount && err == nil; member++ {
		var client store
		if client, err = c.connect(ctx, member); err == nil {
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
