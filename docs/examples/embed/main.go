// Command embed is an example of a replicated state machine: a ledger on three replicas in one process. It opens
// accounts and transfers money through all replicas concurrently. Then it crashes a replica, restarts it, and checks
// that the total amount of money is correct.
//
//	go run .
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/server"
)

const (
	replicaCount        = 3
	accountCount        = 10
	openingBalance      = 100 // initial balance of each account
	transfersPerReplica = 200
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "ledger-*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := &bank{dir: filepath.Join(dir, "cluster")}
	if err := b.createCluster(); err != nil {
		return err
	}
	defer b.close()

	for i := range accountCount {
		if _, err := b.execute(ctx, i, request{Deposit: &deposit{accountName(i), openingBalance}}); err != nil {
			return err
		}
	}
	fmt.Printf("%d accounts of %d each, on %d replicas\n", accountCount, openingBalance, replicaCount)
	began := time.Now()
	if err := b.runTransfers(ctx); err != nil {
		return err
	}
	fmt.Printf("%d concurrent transfers through all replicas in %v: %d succeeded, %d were refused\n",
		replicaCount*transfersPerReplica, time.Since(began).Round(time.Millisecond),
		b.succeededCount.Load(), b.refusedCount.Load())
	fmt.Printf("%.0f %% of them were committed in one round trip\n",
		100*float64(b.fastPathCount.Load())/float64(replicaCount*transfersPerReplica))

	b.replicas[2].Abort()
	fmt.Println("replica 3 crashed")
	if _, err := b.execute(ctx, 0, request{Deposit: &deposit{accountName(0), 50}}); err != nil {
		return err
	}
	fmt.Println("the other replicas accepted a deposit of 50")
	if err := b.openReplica(2); err != nil {
		return err
	}
	sum, err := b.execute(ctx, 2, sumOfAllAccounts())
	if err != nil {
		return err
	}
	remote, err := b.queryRemotely(ctx, sumOfAllAccounts())
	if err != nil {
		return err
	}
	fmt.Printf("replica 3 has restarted: the sum of all accounts is %d there, %d for a remote client, and should be %d\n",
		sum.Balance, remote.Balance, accountCount*openingBalance+50)
	if sum != remote || sum.Balance != accountCount*openingBalance+50 {
		return errors.New("the sum of all accounts is wrong")
	}
	return nil
}

// sumOfAllAccounts returns a request for the sum of all accounts.
func sumOfAllAccounts() request {
	all := make([]string, accountCount)
	for i := range all {
		all[i] = accountName(i)
	}
	return request{Sum: all}
}

func accountName(i int) string { return fmt.Sprintf("account-%d", i%accountCount) }

// bank is a cluster in one process.
type bank struct {
	dir                                         string
	configFiles                                 []string
	addrs                                       []string
	replicas                                    []*server.Server
	succeededCount, refusedCount, fastPathCount atomic.Int64
}

// createCluster initializes a new cluster and starts its replicas.
func (b *bank) createCluster() error {
	for range replicaCount {
		addr, err := freeAddr()
		if err != nil {
			return err
		}
		b.addrs = append(b.addrs, addr)
	}
	var err error
	if b.configFiles, err = server.Init(b.dir, b.addrs...); err != nil {
		return err
	}
	b.replicas = make([]*server.Server, replicaCount)
	for i := range b.replicas {
		if err := b.openReplica(i); err != nil {
			return err
		}
	}
	return nil
}

// freeAddr returns an address with an unused port. In production, replicas should have fixed addresses.
func freeAddr() (string, error) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return conn.LocalAddr().String(), conn.Close()
}

// openReplica starts or restarts a replica.
func (b *bank) openReplica(i int) error {
	config, err := server.Load(b.configFiles[i])
	if err != nil {
		return err
	}
	b.replicas[i], err = server.Open(config, ledger{})
	return err
}

func (b *bank) close() {
	for _, replica := range b.replicas {
		if replica != nil {
			if err := replica.Close(); err != nil {
				log.Print(err)
			}
		}
	}
}

// execute sends a request to one of the replicas and returns the result.
func (b *bank) execute(ctx context.Context, replica int, r request) (response, error) {
	replica %= replicaCount
	for {
		reply, err := b.replicas[replica].Execute(ctx, r.encode())
		switch {
		case err == nil:
			if reply.Fast {
				b.fastPathCount.Add(1)
			}
			return decodeResponse(reply.Result)
		// After a start, a replica rejects requests until it has connected to a quorum. We can safely retry, because
		// the request was not applied.
		case reply.Outcome == server.NotApplied && ctx.Err() == nil:
			time.Sleep(10 * time.Millisecond)
		default:
			return response{}, fmt.Errorf("outcome %v: %w", reply.Outcome, err)
		}
	}
}

// runTransfers transfers money between the accounts, through all replicas concurrently.
func (b *bank) runTransfers(ctx context.Context) error {
	b.fastPathCount.Store(0)
	var tasks sync.WaitGroup
	errs := make(chan error, replicaCount)
	for replica := range replicaCount {
		tasks.Go(func() {
			for i := range transfersPerReplica {
				t := transfer{From: accountName(i), To: accountName(i + 1 + replica), Amount: 10 + int64(i*7%90)}
				a, err := b.execute(ctx, replica, request{Transfer: &t})
				if err != nil {
					errs <- err
					return
				}
				if a.Refused {
					b.refusedCount.Add(1)
				} else {
					b.succeededCount.Add(1)
				}
			}
		})
	}
	tasks.Wait()
	close(errs)
	return <-errs // nil if there was no error
}

// queryRemotely sends a read over the network, like a client in another process.
func (b *bank) queryRemotely(ctx context.Context, r request) (response, error) {
	client, err := profile.Dial(ctx, filepath.Join(b.dir, "client.yaml"))
	if err != nil {
		return response{}, err
	}
	defer client.Close()
	reply, err := client.Raw().Query(ctx, r.encode())
	if err != nil {
		return response{}, err
	}
	return decodeResponse(reply.Result)
}
