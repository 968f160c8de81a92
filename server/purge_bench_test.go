package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/server/servertest"
)

// BenchmarkManyPurgedNames compares a replica that has 50,000 purged names with one that has none. They take turns, and
// it reports the ratio of their median times.
//
// All changes that history and watches read are older than the purges, so each must be looked up, once for each length
// that a purged prefix has. Numbers of customers have about 5 lengths, and email addresses about 30.
func BenchmarkManyPurgedNames(b *testing.B) {
	for _, lengths := range []int{5, 30} {
		b.Run(fmt.Sprint(lengths, " lengths"), func(b *testing.B) { benchmarkPurgedNames(b, lengths) })
	}
}

func benchmarkPurgedNames(b *testing.B, lengths int) {
	const changes, names = 20_000, 50_000
	ctx := b.Context()
	type side struct {
		client *clients.Client
		token  clients.WatchToken
	}
	putAll := func(s *side, prefix string) {
		batch := s.client.Batch(ctx)
		for i := range changes {
			batch.Add(clients.OpPut(fmt.Sprintf("%s%040d/name", prefix, i), make([]byte, 100)))
		}
		must(batch.Do())(b)
	}
	var sides [2]side
	for i := range sides {
		s := &sides[i]
		s.client = servertest.Start(b)
		s.token = must(s.client.Watch(ctx, clients.Prefix("customer/")))(b).Token()
		putAll(s, "customer/")
	}
	var targets []clients.PurgeTarget
	for i := range names {
		name := fmt.Sprintf("customer/%s%05d@/", strings.Repeat("x", i%lengths), i)
		targets = append(targets, clients.PurgeTarget{Name: name, IsPrefix: true})
	}
	require.NoError(b, sides[1].client.Admin().Purge(ctx, targets...))

	for _, load := range []struct {
		name string
		run  func(*side)
	}{
		{"history", func(s *side) { require.Equal(b, changes, countChanges(ctx, b, s.client)) }},
		{"watch", func(s *side) {
			watch := must(s.client.Watch(ctx, clients.Prefix("customer/"), clients.FromToken(s.token)))(b)
			for range changes {
				if event, err := watch.Next(ctx); err != nil || event.Type != clients.EventPut {
					b.Fatal(event, err)
				}
			}
		}},
		{"puts", func(s *side) { putAll(s, "other/") }},
		{"purge", func(s *side) { require.NoError(b, s.client.Admin().PurgePrefix(ctx, "customer/last/")) }},
	} {
		b.Run(load.name, func(b *testing.B) {
			var times [len(sides)][]time.Duration
			for round := 0; b.Loop(); round++ {
				for _, i := range []int{round % 2, 1 - round%2} {
					began := time.Now()
					load.run(&sides[i])
					times[i] = append(times[i], time.Since(began))
				}
			}
			median := func(all []time.Duration) float64 {
				return slices.Sorted(slices.Values(all))[len(all)/2].Seconds()
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(1000*median(times[0]), "ms-without")
			b.ReportMetric(1000*median(times[1]), "ms-with")
			b.ReportMetric(100*median(times[0])/median(times[1]), "%-of-rate")
		})
	}
}

func countChanges(ctx context.Context, b *testing.B, client *clients.Client) (count int) {
	for change, err := range client.History(ctx, clients.Prefix("customer/"), time.Time{}) {
		if err != nil {
			b.Fatal(err)
		}
		if change.Type == clients.EventPut {
			count++
		}
	}
	return count
}
