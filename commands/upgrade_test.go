package commands_test

import (
	"slices"
	"testing"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// upgrade restarts some replicas with another program.
func upgrade(cluster *servertest.Cluster, replicas []int, all ...commands.Command) {
	cluster.Machine = commands.Machine(all...)
	for _, i := range replicas {
		cluster.Stop(i)
		cluster.Start(i)
	}
}

func awaitCommands(t *testing.T, cluster *servertest.Cluster, names ...string) {
	t.Helper()
	for _, s := range cluster.Servers {
		poll.Until(t, "a change of the commands", func() ([]string, bool) {
			enabled := s.Status().Commands
			return enabled, slices.Equal(enabled, names)
		})
	}
}

// Rules Y1 and Y2.
func TestRollingUpgradeReplacesACommand(t *testing.T) {
	ctx, next := t.Context(), commands.Define("restock@2", stockKey, add)
	cluster, client := start(t, 3, restock)
	must(restock.Call(ctx, client, order{"book", 1}))

	upgrade(cluster, []int{0, 1}, restock, next)
	_, err := next.Call(ctx, client, order{"book", 10})
	wantError(t, err, clients.ErrInvalid, `command "restock@2"`)
	upgrade(cluster, []int{2}, restock, next)
	awaitCommands(t, cluster, "restock", "restock@2")
	must(next.Call(ctx, client, order{"book", 1}))

	otherTypes := commands.Define("restock", commands.WritePrefix, func(*commands.Tx, string) (int, error) { return 0, nil })
	_, err = otherTypes.Call(ctx, client, "stock/")
	wantError(t, err, clients.ErrInvalid, "other types")
	cluster.Stop(0)
	for want, machine := range map[string]execution.StateMachine{
		`the command "restock@2"`:    commands.Machine(restock),
		`"restock" with other types`: commands.Machine(otherTypes, next),
		`the command "restock"`:      kv.Machine{},
		`the program has "unnamed"`:  struct{ execution.StateMachine }{kv.Machine{}},
	} {
		cluster.Machine = machine
		wantError(t, cluster.TryStart(0), server.ErrProgram, want)
	}

	cluster.Machine = commands.Machine(restock.Retired(), next)
	cluster.Start(0)
	must(restock.Call(ctx, client, order{"book", 1})) // the others still offer it
	upgrade(cluster, []int{1, 2}, restock.Retired(), next)
	awaitCommands(t, cluster, "restock@2")
	upgrade(cluster, []int{0}, next)
	_, err = restock.Call(ctx, client, order{"book", 10})
	wantError(t, err, clients.ErrInvalid, `"restock"`)
	if stock := must(next.Call(ctx, client, order{"book", 1})); stock != 4 {
		t.Errorf("the stock is %d, want 4", stock)
	}
}

// Rule Y1.
func TestNewMemberNeedsTheCommands(t *testing.T) {
	cluster, client := start(t, 1, restock)
	must(restock.Call(t.Context(), client, order{"book", 1}))
	cluster.Machine = kv.Machine{}
	i := cluster.NewReplica("late")
	joining := cluster.StartEmpty(i)
	added := make(chan error, 1)
	go func() { // this only returns when the learner works
		_, err := client.Admin().AddMember(t.Context(), "late", nil)
		added <- err
	}()
	late := joining.Await()
	poll.Until(t, "the learner stops", func() (server.Status, bool) { return late.Status(), late.Err() != nil })
	wantError(t, late.Err(), server.ErrProgram, `"restock"`)

	cluster.Crash(i) // waits until it has released its directory
	cluster.Machine = commands.Machine(restock)
	cluster.Start(i)
	if err := <-added; err != nil {
		t.Fatal(err)
	}
	awaitCommands(t, cluster, "restock")
}
