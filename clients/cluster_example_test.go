package clients_test

import (
	"context"
	"crypto/tls"
	"errors"
	"expvar"
	"fmt"
	"log"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/loopback"
)

// exampleCluster contains three replicas with disks in this process. It is started by the first example that uses it.
var exampleCluster struct {
	once sync.Once
	*loopback.Cluster
	access profile.Profile
}

// exampleEndpoints returns the endpoints of the examples' cluster and the client's TLS configuration.
func exampleEndpoints() (endpoints []string, config *tls.Config) {
	c := &exampleCluster
	c.once.Do(func() {
		c.Cluster = must(loopback.New(loopback.Options{ReplicaCount: 3}))
		c.access = must(profile.Load(c.Layout.ProfilePath))
	})
	return c.access.Endpoints, c.access.TLS
}

// exampleClusterRunner stops the examples' cluster after the tests, so that goleak only finds leaked goroutines.
type exampleClusterRunner struct{ *testing.M }

func (w exampleClusterRunner) Run() int {
	code := w.M.Run()
	if exampleCluster.Cluster != nil {
		if err := exampleCluster.Close(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	return code
}

// dialExample connects to the examples' cluster.
func dialExample(options ...clients.Option) *clients.Client {
	endpoints, config := exampleEndpoints()
	return must(clients.Dial(context.Background(), endpoints, append(options, clients.WithTLS(config))...))
}

// A single endpoint is sufficient, because the replicas announce the other ones.
func ExampleDial() {
	endpoints, config := exampleEndpoints() // the addresses of the replicas, the client's certificate and the cluster's authority
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	client, err := clients.Dial(ctx, endpoints[:1],
		clients.WithTLS(config), clients.WithName("example"), clients.WithTimeout(5*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	if _, err := client.Put(ctx, "dialled", []byte("yes")); err != nil {
		log.Fatal(err)
	}
	for _, replica := range client.Replicas() {
		if replica.Current {
			fmt.Println("one of the replicas serves this client: the nearest")
		}
	}
	// Output: one of the replicas serves this client: the nearest
}

// A batch sends independent operations together. They take effect in any order, and each of them has its own result.
// If you want to execute either all of them or none, use Txn.
func ExampleClient_Batch() {
	client := dialExample()
	defer client.Close()

	results, err := client.Batch(context.Background()).
		Add(clients.OpPut("batch/a", []byte("1")), clients.OpPut("batch/b", []byte("x"))).
		Add(clients.OpAdd("batch/n", 5), clients.OpIncrement("batch/none", 1)).
		Do()
	if err != nil {
		log.Fatal(err) // the first error; each result has its own
	}
	fmt.Printf("%d results, the last is %s\n", len(results), results[3].Value)
	// Output: 4 results, the last is 1
}

// Begin does not wait for the result, so a single goroutine can have many operations in flight. It only blocks if
// WithInFlight operations are already in flight.
func ExampleClient_Begin() {
	client := dialExample(clients.WithInFlight(16))
	defer client.Close()
	ctx := context.Background()

	var pending []*clients.Pending
	for range 100 {
		pending = append(pending, client.Begin(ctx, clients.OpAdd("begun", 1)))
	}
	for _, p := range pending {
		if _, err := p.Wait(); err != nil { // or select on p.Done()
			log.Fatal(err)
		}
	}
	fmt.Printf("%s\n", must(client.Get(ctx, "begun")).Value)
	// Output: 100
}

// A client always sees its own writes. To see the writes of another client as well, use its token.
func ExampleClient_ReadToken() {
	writer, reader := dialExample(), dialExample()
	defer writer.Close()
	defer reader.Close()
	ctx := context.Background()

	must(writer.Put(ctx, "token/colour", []byte("blue")))
	text := must(writer.ReadToken().MarshalText()) // send it in a cookie or a message, or save it in a file

	var token clients.ReadToken
	if err := token.UnmarshalText(text); err != nil {
		log.Fatal(err)
	}
	for replica := clients.ReplicaID(1); replica <= 3; replica++ {
		colour := must(reader.Get(ctx, "token/colour", token, clients.AtReplica(replica)))
		fmt.Printf("replica %d: %s\n", colour.Replica, colour.Value)
	}
	reader.AdvanceReadToken(token) // from now on, all session reads of this client include the write
	fmt.Printf("%s\n", must(reader.Get(ctx, "token/colour", clients.SessionConsistent)).Value)
	// Output:
	// replica 1: blue
	// replica 2: blue
	// replica 3: blue
	// blue
}

// For each read, you can choose between consistency and latency.
func ExampleConsistency() {
	client := dialExample()
	defer client.Close()
	ctx := context.Background()

	must(client.Put(ctx, "choice", []byte("made")))
	for _, readOptions := range []clients.ReadOption{clients.Linearizable, clients.SessionConsistent} {
		fmt.Printf("%s\n", must(client.Get(ctx, "choice", readOptions)).Value)
	}
	// The last write of this client may be missing from a stale read. Every write that was acknowledged before the
	// returned age is included. The age is negative if the replica cannot determine it.
	if result := must(client.Get(ctx, "choice", clients.Stale)); result.Age > time.Minute {
		fmt.Println("too old")
	}
	page := must(client.Range(ctx, clients.Prefix("choice"), clients.SessionConsistent))
	fmt.Println(page.Count, "key")
	// Output:
	// made
	// made
	// 1 key
}

// If a write has a request ID, it takes effect only once, even if the program crashes and repeats it.
func ExampleWithRequestID() {
	client := dialExample()
	defer client.Close()
	ctx := context.Background()

	session := must(client.Raw().OpenSession(ctx, time.Minute)) // save the ID before the first write
	payDay := clients.RequestID{Session: session, Number: 1}
	for range 3 { // each time the program starts
		salary := must(client.Increment(clients.WithRequestID(ctx, payDay), "named/salary", 100))
		fmt.Printf("%s\n", salary.Value)
	}
	// Output:
	// 100
	// 100
	// 100
}

// Any client that has a request ID can find out whether the request took effect. The result is final: after "not
// applied", the request can no longer take effect.
func ExampleClient_Outcome() {
	client := dialExample()
	defer client.Close()
	ctx := context.Background()

	session := must(client.Raw().OpenSession(ctx, time.Minute))
	first, second := clients.RequestID{Session: session, Number: 1}, clients.RequestID{Session: session, Number: 2}
	must(client.Increment(clients.WithRequestID(ctx, first), "outcome/n", 1))

	for _, id := range []clients.RequestID{first, second} {
		resolution, err := client.Outcome(ctx, id)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("request %d: %v\n", id.Number, resolution.Outcome)
	}
	_, err := client.Increment(clients.WithRequestID(ctx, second), "outcome/n", 1)
	fmt.Println("sent after all:", clients.OutcomeOf(err))
	fmt.Printf("%s\n", must(client.Get(ctx, "outcome/n")).Value)
	// Output:
	// request 1: applied
	// request 2: not applied
	// sent after all: not applied
	// 1
}

// The outcome of an error specifies whether the operation took effect.
func ExampleOutcomeOf() {
	client := dialExample()
	defer client.Close()
	ctx := context.Background()

	must(client.Put(ctx, "word", []byte("blue")))
	_, err := client.Increment(ctx, "word", 1)
	switch clients.OutcomeOf(err) {
	case clients.Applied: // err is nil, or only the result is missing
	case clients.NotApplied:
		fmt.Println("not applied; no number:", errors.Is(err, clients.ErrWrongType))
	case clients.Unknown: // use Client.Outcome to find out
	}
	// Output: not applied; no number: true
}

// This observer uses expvar to count operations and to measure their time.
func ExampleWithObserver() {
	operations := new(expvar.Map) // expvar.NewMap("epaxos") where a server publishes it
	observer := func(context.Context, clients.Kind) func(clients.Report) {
		return func(r clients.Report) {
			operations.Add(r.Kind.String(), 1)
			operations.AddFloat(r.Kind.String()+"_seconds", r.Took.Seconds())
			if r.Err != nil {
				operations.Add(r.Kind.String()+"_failed", 1)
			}
			operations.Add("retries", int64(max(r.Copies-1, 0)))
		}
	}
	client := dialExample(clients.WithObserver(observer), clients.WithoutSession())
	ctx := context.Background()
	for range 3 {
		must(client.Put(ctx, "observed", []byte("x")))
	}
	must(client.Get(ctx, "observed"))
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	_, _ = client.Put(cancelled, "observed", []byte("y"))
	client.Close()
	fmt.Println(operations.Get("command"), "commands,", operations.Get("command_failed"), "failed")
	fmt.Println(operations.Get("read"), "read")
	// Output:
	// 4 commands, 1 failed
	// 1 read
}
