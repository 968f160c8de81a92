package graph

import (
	"fmt"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

func writeCommand(keys ...string) *epaxos.Command {
	c := &epaxos.Command{}
	for _, k := range keys {
		c.Footprint = append(c.Footprint, epaxos.Access{Mode: epaxos.Write, Key: k})
	}
	return c
}

func threeVoters() epaxos.Membership { return epaxos.NewMembership(1, 1, 2, 3) }

func id(replica int, slot int) epaxos.InstanceID {
	return epaxos.InstanceID{Epoch: 1, Replica: epaxos.ReplicaID(replica), Slot: epaxos.Slot(slot)}
}

func drain(g *Graph) (count int) {
	for component := g.PopComponent(); component != nil; component = g.PopComponent() {
		count += len(component)
	}
	return count
}

// BenchmarkIndependent measures commands that do not interfere. They can be executed as soon as they are committed.
func BenchmarkIndependent(b *testing.B) {
	g := New(threeVoters())
	commands := make([]*epaxos.Command, 1<<16)
	for i := range commands {
		commands[i] = writeCommand(fmt.Sprintf("key-%d", i))
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		instance, cmd := id(1+i%3, 1+i/3), commands[i%len(commands)]
		g.Learn(instance, cmd)
		g.Commit(instance, cmd, epaxos.Dependencies{0, 0, 0})
		if drain(g) != 1 {
			b.Fatal("an independent command did not execute")
		}
		if i%1024 == 0 {
			g.TakeExecuted()
		}
	}
}

// BenchmarkChain commits 100,000 commands that each share a key with the previous one. Since the newest one is
// committed first, the search has to follow the whole chain.
func BenchmarkChain(b *testing.B) {
	const length = 100_000
	commands := make([]*epaxos.Command, length+1)
	for i := range commands {
		commands[i] = writeCommand(fmt.Sprintf("key-%d", i), fmt.Sprintf("key-%d", i+1))
	}
	for b.Loop() {
		g := New(threeVoters())
		for i := length; i >= 1; i-- {
			g.Commit(id(1, i), commands[i], epaxos.Dependencies{epaxos.Slot(i - 1), 0, 0})
			if i%100 == 0 {
				drain(g)
			}
		}
		if n := drain(g); n != length {
			b.Fatalf("%d of %d executed", n, length)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/length, "ns/command")
}

// BenchmarkComponent measures 10,000 commands on one key that all depend on each other.
func BenchmarkComponent(b *testing.B) {
	const size = 9_999
	cmd := writeCommand("hot")
	all := epaxos.Dependencies{size / 3, size / 3, size / 3}
	for b.Loop() {
		g := New(threeVoters())
		for i := range size {
			g.Learn(id(1+i%3, 1+i/3), cmd)
		}
		for i := range size {
			g.Commit(id(1+i%3, 1+i/3), cmd, all)
			g.PopComponent()
		}
		if n := g.Pending(); n != 0 {
			b.Fatalf("%d left", n)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/size, "ns/command")
}

// BenchmarkHotKeyBacklog measures 20,000 commands on one key. Every second one is committed late, starting with the
// oldest, while the rest are waiting.
func BenchmarkHotKeyBacklog(b *testing.B) {
	const size = 20_000
	cmd := writeCommand("hot")
	for b.Loop() {
		g := New(threeVoters())
		for i := 1; i <= size; i++ {
			g.Learn(id(1, i), cmd)
		}
		for first := 2; first >= 1; first-- {
			for i := first; i <= size; i += 2 {
				g.Commit(id(1, i), cmd, epaxos.Dependencies{epaxos.Slot(i - 1), 0, 0})
				drain(g)
			}
		}
		if n := g.Pending(); n != 0 {
			b.Fatalf("%d left", n)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/size, "ns/command")
}

// BenchmarkRangesAmongWrites measures 3,000 commands on 30 keys. They depend on each other if they interfere, and
// some of them read all keys.
func BenchmarkRangesAmongWrites(b *testing.B) {
	const size = 3_000
	all := epaxos.Dependencies{size / 3, size / 3, size / 3}
	read := &epaxos.Command{Footprint: epaxos.Footprint{{Mode: epaxos.Read, Range: true, Key: "key-"}}}
	for _, every := range []int{size, 100, 10} {
		b.Run(fmt.Sprintf("one in %d", every), func(b *testing.B) {
			commands := make([]*epaxos.Command, size)
			for i := range commands {
				commands[i] = writeCommand(fmt.Sprintf("key-%d", i%30))
				if i%every == 0 {
					commands[i] = read
				}
			}
			for b.Loop() {
				g := New(threeVoters())
				for i, cmd := range commands {
					g.Learn(id(1+i%3, 1+i/3), cmd)
				}
				for i, cmd := range commands {
					g.Commit(id(1+i%3, 1+i/3), cmd, all)
					drain(g)
				}
				if n := g.Pending(); n != 0 {
					b.Fatalf("%d left", n)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/size, "ns/command")
		})
	}
}
