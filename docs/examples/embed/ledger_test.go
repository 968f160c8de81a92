package main

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/server/servertest"
)

func TestTransfersKeepTheTotal(t *testing.T) {
	ctx := t.Context()
	cluster := servertest.NewRegions(t, 3, 20*time.Millisecond)
	cluster.Machine = commands.Machine(Deposit, Transfer, Total)
	cluster.StartAll()
	regions := cluster.DialRegions(ctx)
	if _, err := Deposit.Call(ctx, regions[0], Payment{To: "0", Amount: 100}); err != nil {
		t.Fatal(err)
	}

	var all sync.WaitGroup
	for region, client := range regions {
		all.Go(func() {
			for i := range 10 {
				payment := Payment{From: fmt.Sprint(i % 3), To: fmt.Sprint(region), Amount: 40}
				if _, err := Transfer.Call(ctx, client, payment); err != nil && !errors.Is(err, ErrFunds) {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()

	cluster.Crash(2)
	if _, err := Deposit.Call(ctx, regions[0], Payment{To: "1", Amount: 50}); err != nil {
		t.Fatal(err)
	}
	cluster.Start(2)
	if total, err := Total.Call(ctx, regions[2], struct{}{}); err != nil || total != 150 {
		t.Errorf("the total is %d, want 150: %v", total, err)
	}
}
