package demo

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/internal/wire"
)

// keepDuration is longer than anybody keeps a demo running.
const keepDuration = 10 * 365 * 24 * time.Hour

// keepRunning enables the controls of the page, and generates load until the context ends.
func (r *run) keepRunning(ctx context.Context) {
	r.page.controlsEnabled.Store(true)
	r.printf("\nthe cluster runs until you interrupt it; its endpoints are\n")
	for i, addr := range r.cluster.Layout.Addrs {
		r.printf("  %-4s %s\n", r.cluster.Region(i), addr)
	}
	r.printf("for example:\n  epaxos put colour blue --profile %s\n", r.cluster.Layout.ProfilePath)
	r.printf("\ncrash a region, cut it off or add conflicts at %s\n", r.pageURL)
	if r.options.ClientsPerRegion == 0 {
		<-ctx.Done()
		return
	}
	config := bench.Config{Load: r.load(), Duration: keepDuration, OperationContext: ctx}
	for i := range r.clients {
		source := &mixedSource{
			Source: r.newSource(i, 0), conflicting: r.newSource(i, 100), percent: r.page.conflicts, random: r.newRandom(i, 3),
		}
		config.Regions = append(config.Regions,
			bench.Region{Name: r.cluster.Region(i), Source: source, Targets: []bench.Target{r.newTarget(i)}})
	}
	bench.Run(ctx, config)
}

// mixedSource is a source whose share of conflicting operations can change at any time.
type mixedSource struct {
	bench.Source
	conflicting bench.Source
	percent     func() float64
	random      *rand.Rand
}

func (s *mixedSource) NextOp() wire.Op {
	if 100*s.random.Float64() < s.percent() {
		return s.conflicting.NextOp()
	}
	return s.Source.NextOp()
}
