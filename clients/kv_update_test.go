package clients_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server/servertest"
)

// updateTest is a cluster in virtual time with the counters a and b, which are both 0.
type updateTest struct {
	*fakeCluster
	machine *machine
	client  *clients.Client
}

func runUpdateTest(t *testing.T, test func(*testing.T, updateTest)) {
	synctest.Test(t, func(t *testing.T) {
		u := updateTest{fakeCluster: newFakeCluster(t, 10*ms), machine: newMachine()}
		u.shareMachine(u.machine)
		u.client = u.dial(withSession)
		_, err := u.client.Txn(t.Context()).Then(putNumber("a", 0), putNumber("b", 0)).Commit()
		require.NoError(t, err)
		test(t, u)
	})
}

func (u updateTest) requireUnclaimed(keys ...string) {
	u.t.Helper()
	for _, key := range keys {
		require.Zero(u.t, must(u.client.Get(u.t.Context(), key)).Claim, key)
	}
}

func putNumber(key string, n int64) clients.Op {
	return clients.OpPut(key, strconv.AppendInt(nil, n, 10))
}

// storeNext returns a function for Update that writes the successor of its first key to target.
func storeNext(target string) func([]clients.Result) ([]clients.Op, error) {
	return func(current []clients.Result) ([]clients.Op, error) {
		n, err := current[0].Int()
		return []clients.Op{putNumber(target, n+1)}, err
	}
}

func TestUpdatesAreAtomicAndTakeEffectOnce(t *testing.T) {
	runUpdateTest(t, func(t *testing.T, u updateTest) {
		const writers, each = 5, 6
		var running sync.WaitGroup
		for range writers {
			running.Go(func() {
				for range each {
					results, err := u.client.Update(t.Context(), []string{"a", "b"}, func(current []clients.Result) ([]clients.Op, error) {
						a, b := must(current[0].Int()), must(current[1].Int())
						if a != -b {
							t.Errorf("the function sees %d and %d", a, b)
						}
						return []clients.Op{putNumber("a", a+1), putNumber("b", b-1), clients.OpAdd("count", 1)}, nil
					})
					if err != nil || len(results) != 3 {
						t.Error(results, err)
					}
				}
			})
		}
		running.Wait()
		require.EqualValues(t, writers*each, readCounter(t, u.client, "a"))
		require.EqualValues(t, writers*each, readCounter(t, u.client, "count"))
		u.requireUnclaimed("a", "b")
	})
}

// The near writer commits several times during each attempt of the far one.
func TestSlowUpdateGetsItsTurn(t *testing.T) {
	for _, target := range []string{"a", "b"} { // it writes the busy key, or only reads it
		runUpdateTest(t, func(t *testing.T, u updateTest) {
			var stop atomic.Bool
			var near sync.WaitGroup
			near.Go(func() {
				for !stop.Load() {
					if _, err := u.client.Update(t.Context(), []string{"a"}, storeNext("a")); err != nil {
						t.Error(err)
					}
				}
			})
			attempts := 0
			_, err := u.client.Update(t.Context(), []string{"a"}, func(current []clients.Result) ([]clients.Op, error) {
				attempts++
				time.Sleep(200 * ms)
				return storeNext(target)(current)
			})
			stop.Store(true)
			near.Wait()
			require.NoError(t, err)
			require.Equal(t, 3, attempts, "one to find the key busy, one to claim it, and one to commit")
			u.requireUnclaimed("a")
		})
	}
}

func TestUpdateReleasesAnAbandonedClaim(t *testing.T) {
	for _, timeout := range []time.Duration{300 * ms, time.Hour} {
		runUpdateTest(t, func(t *testing.T, u updateTest) {
			must(u.client.Begin(t.Context(), clients.OpClaim("a", 1)).Wait())
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			began := time.Now()
			_, err := u.client.Update(ctx, []string{"a"}, storeNext("a"))
			require.NoError(t, err)
			require.Less(t, time.Since(began), 3*time.Second)
			require.EqualValues(t, 1, readCounter(t, u.client, "a"))
		})
	}
}

// Another client changes the key during the first two attempts, so that the third one holds a claim.
func TestUpdateLeavesNoClaim(t *testing.T) {
	refused := errors.New("refused")
	for name, test := range map[string]struct {
		last func(cancel func()) ([]clients.Op, error)
		want error
	}{
		"an error": {func(func()) ([]clients.Op, error) { return []clients.Op{putNumber("b", 1)}, refused }, refused},
		"no write": {func(func()) ([]clients.Op, error) { return nil, nil }, nil},
		"cancelled": {func(cancel func()) ([]clients.Op, error) {
			cancel()
			return []clients.Op{putNumber("b", 1)}, nil
		}, context.Canceled},
	} {
		t.Run(name, func(t *testing.T) {
			runUpdateTest(t, func(t *testing.T, u updateTest) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				_, err := u.client.Update(ctx, []string{"a"}, func(current []clients.Result) ([]clients.Op, error) {
					if current[0].Claim != 0 {
						return test.last(cancel)
					}
					must(u.client.Increment(ctx, "a", 1))
					return storeNext("a")(current)
				})
				require.ErrorIs(t, err, test.want)
				time.Sleep(time.Second)
				u.requireUnclaimed("a")
				require.Zero(t, readCounter(t, u.client, "b"))
			})
		})
	}
}

func TestUpdateThatKeepsLosingWritesNothing(t *testing.T) {
	runUpdateTest(t, func(t *testing.T, u updateTest) {
		_, err := u.client.Update(t.Context(), []string{"a"}, func(current []clients.Result) ([]clients.Op, error) {
			must(u.client.Add(t.Context(), "a", 1))
			time.Sleep(time.Second)
			return storeNext("b")(current)
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
		require.Zero(t, readCounter(t, u.client, "b"))
		u.requireUnclaimed("a")
	})
}

// The nearest replica does not have the key yet.
func TestUpdateConcludesNothingFromAnOldState(t *testing.T) {
	for name, ifMissing := range map[string]func() ([]clients.Op, error){
		"an error":  func() ([]clients.Op, error) { return nil, errors.New("missing") },
		"no write":  func() ([]clients.Op, error) { return nil, nil },
		"a write":   func() ([]clients.Op, error) { return []clients.Op{putNumber("b", 7)}, nil },
		"a refusal": func() ([]clients.Op, error) { return []clients.Op{clients.OpPut("b", make([]byte, 2<<20))}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			runUpdateTest(t, func(t *testing.T, u updateTest) {
				behind := newMachine()
				u.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
					if r.Consistency == wire.SessionConsistency {
						behind.Propose(r, done)
					} else {
						u.machine.Propose(r, done)
					}
				})
				_, err := u.client.Update(t.Context(), []string{"a"}, func(current []clients.Result) ([]clients.Op, error) {
					if !current[0].Found {
						return ifMissing()
					}
					return storeNext("b")(current)
				})
				require.NoError(t, err)
				require.EqualValues(t, 1, readCounter(t, u.client, "b"))
			})
		})
	}
}

func TestUpdateNeedsNoRightToWriteWhatItOnlyReads(t *testing.T) {
	runUpdateTest(t, func(t *testing.T, u updateTest) {
		u.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			if op, err := wire.DecodeOp(r.Payload); err == nil && len(op.Else) > 0 && op.Else[0].Kind == wire.OpClaim {
				refuseWith(wire.CodeForbidden, wire.OutcomeNotApplied, false)(r, done)
			} else {
				u.machine.Propose(r, done)
			}
		})
		_, err := u.client.Update(t.Context(), []string{"a"}, func(current []clients.Result) ([]clients.Op, error) {
			if must(current[0].Int()) < 3 {
				must(u.client.Increment(t.Context(), "a", 1))
			}
			return storeNext("b")(current)
		})
		require.NoError(t, err)
		require.EqualValues(t, 4, readCounter(t, u.client, "b"))
	})
}

// The values fit into no response, neither that of the first read nor that of a failed commit.
func TestLargestUpdate(t *testing.T) {
	client := servertest.Start(t, clients.WithTimeout(time.Minute))
	keys, value := make([]string, 2048), bytes.Repeat([]byte("x"), 700<<10)
	for i := range keys {
		keys[i] = strconv.Itoa(i)
	}
	must(client.Put(t.Context(), keys[0], value))
	must(client.Put(t.Context(), keys[1], value))
	results, err := client.Update(t.Context(), keys, func(current []clients.Result) ([]clients.Op, error) {
		if must(current[2].Int()) < 2 {
			must(client.Increment(t.Context(), keys[2], 1))
		}
		return []clients.Op{clients.OpIncrement("bytes", int64(len(current[0].Value)+len(current[1].Value)))}, nil
	})
	require.NoError(t, err)
	require.EqualValues(t, 2*len(value), must(results[0].Int()))
}

func TestUpdateErrorsBeforeTheCommit(t *testing.T) {
	runUpdateTest(t, func(t *testing.T, u updateTest) {
		_, err := u.client.Update(t.Context(), make([]string, 2049), storeNext("a"))
		require.ErrorIs(t, err, clients.ErrInvalid)
		_, err = u.client.Update(clients.WithRequestID(t.Context(), clients.RequestID{Number: 1}), []string{"a"}, storeNext("a"))
		require.ErrorIs(t, err, clients.ErrInvalid)
		u.replicas[1].proposer.setHandler(neverRespond)
		_, err = u.client.Update(t.Context(), []string{"a"}, storeNext("a"))
		require.Equal(t, clients.NotApplied, clients.OutcomeOf(err), err)
		u.shareMachine(u.machine)
	})
}

// This transfer changes both accounts or none, and never overdraws one.
func ExampleClient_Update() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()
	must(client.Put(ctx, "account/ann", []byte("100")))

	transfer := func(from, to string, amount int64) error {
		_, err := client.Update(ctx, []string{from, to}, func(accounts []clients.Result) ([]clients.Op, error) {
			source, err1 := accounts[0].Int()
			target, err2 := accounts[1].Int() // 0 if the key does not exist
			if err := errors.Join(err1, err2); err != nil {
				return nil, err
			}
			if source < amount {
				return nil, fmt.Errorf("%s only has %d", from, source)
			}
			return []clients.Op{
				clients.OpPut(from, fmt.Append(nil, source-amount)),
				clients.OpPut(to, fmt.Append(nil, target+amount)),
			}, nil
		})
		return err
	}
	fmt.Println(transfer("account/ann", "account/bob", 70))
	fmt.Println(transfer("account/ann", "account/bob", 70))
	fmt.Printf("%s\n", must(client.Get(ctx, "account/bob")).Value)
	// Output:
	// <nil>
	// account/ann only has 30
	// 70
}
