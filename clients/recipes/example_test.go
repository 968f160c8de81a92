package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
)

// Always use a lock together with its token. Here, the archive rejects requests of an earlier holder.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()

	session, err := recipes.NewSession(ctx, client, 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close(ctx)

	var archive recipes.Fence // in practice, store it together with the data
	store := func(report string, token uint64) {
		if err := archive.CheckWrite(token); err != nil {
			fmt.Println(report, "refused:", errors.Is(err, recipes.ErrStale))
			return
		}
		fmt.Println(report, "stored")
	}

	lock, err := recipes.NewMutex(session, "example/reports").Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	late := lock.Token()
	store("monday", lock.Token())
	if err := lock.Unlock(ctx); err != nil {
		log.Fatal(err)
	}

	lock, err = recipes.NewMutex(session, "example/reports").Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Unlock(ctx)
	store("tuesday", lock.Token())
	store("monday, once more", late)
	// Output:
	// monday stored
	// tuesday stored
	// monday, once more refused: true
}

// We use Lost to stop the work, because the lock may be given to another process.
func ExampleLock_Lost() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()
	session, err := recipes.NewSession(ctx, client, 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	lock, err := recipes.NewMutex(session, "example/work").Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}

	if err := session.Close(ctx); err != nil { // simulates the loss of the lease
		log.Fatal(err)
	}
	for step := 1; ; step++ {
		select {
		case <-lock.Lost():
			fmt.Println("stopped before step", step)
			return
		default:
		}
	}
	// Output: stopped before step 1
}

func ExampleRWMutex() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()
	session, err := recipes.NewSession(ctx, client, 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close(ctx)

	catalogue := recipes.NewRWMutex(session, "example/catalogue")
	ann, err := catalogue.RLock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	bob, err := catalogue.RLock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("two read")
	for _, reader := range []*recipes.Lock{ann, bob} {
		if err := reader.Unlock(ctx); err != nil {
			log.Fatal(err)
		}
	}
	writer, err := catalogue.Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("one writes, after them:", writer.Token() > ann.Token() && writer.Token() > bob.Token())
	if err := writer.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// two read
	// one writes, after them: true
}

func ExampleElection() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()
	session, err := recipes.NewSession(ctx, client, 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close(ctx)

	leadership, err := recipes.NewElection(session, "example/primary").Campaign(ctx, []byte("10.0.0.7:5432"))
	if err != nil {
		log.Fatal(err)
	}
	// Any client can observe an election without a session.
	for leader, err := range recipes.Observe(ctx, client, "example/primary") {
		if err != nil {
			log.Fatal(err)
		}
		if leader.Token == 0 {
			fmt.Println("nobody leads")
			break
		}
		fmt.Printf("%s leads\n", leader.Value)
		if err := leadership.Resign(ctx); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// 10.0.0.7:5432 leads
	// nobody leads
}

// Each instance of a service calls Lead, and one of them at a time runs the function.
func ExampleLead() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()

	candidate := recipes.Candidate{Election: "example/scheduler", Value: []byte("10.0.0.7:8080")}
	err := recipes.Lead(ctx, client, candidate, func(ctx context.Context, term *recipes.Leadership) error {
		for _, job := range []string{"backup", "report"} { // a real scheduler continues until ctx ends
			result, err := client.Txn(ctx).If(term.Held()).Then(clients.OpPut("example/jobs/"+job, nil)).Commit()
			if err != nil {
				return err
			}
			if !result.Succeeded {
				return recipes.ErrLost
			}
			fmt.Println("scheduled the", job)
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// scheduled the backup
	// scheduled the report
}

func ExampleMirror() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()
	config, err := recipes.NewMirror(ctx, client, clients.Prefix("example/config/"))
	if err != nil {
		log.Fatal(err)
	}
	defer config.Close()

	changed := config.Changed()
	if _, err := client.Put(ctx, "example/config/colour", []byte("blue")); err != nil { // or any other process
		log.Fatal(err)
	}
	<-changed
	colour, _ := config.Get("example/config/colour") // from memory
	fmt.Printf("%s\n", colour)
	// Output: blue
}

func ExampleBarrier() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()
	session, err := recipes.NewSession(ctx, client, 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close(ctx)

	barrier := recipes.NewBarrier(session, "example/migration")
	hold, err := barrier.Hold(ctx)
	if err != nil {
		log.Fatal(err)
	}
	passed := make(chan error)
	go func() { passed <- barrier.Wait(ctx) }()
	fmt.Println("the tables are changed")
	if err := hold.Open(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println("all go on:", <-passed == nil)
	// Output:
	// the tables are changed
	// all go on: true
}

func ExampleJobQueue() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()

	mail := recipes.NewJobQueue("example/mail")
	_, err := client.Txn(ctx).Then(
		clients.OpPut("example/orders/17", []byte("a book")), mail.OpEnqueue("17", time.Time{}, []byte("thank you")),
	).Commit()
	if err != nil {
		log.Fatal(err)
	}
	slow, err := mail.Take(ctx, client, recipes.JobLimits{Timeout: time.Millisecond})
	if err != nil {
		log.Fatal(err)
	}
	job, err := mail.Take(ctx, client, recipes.JobLimits{}) // another worker gets it after the timeout
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s, attempt %d\n", job.Payload, job.Attempt)
	fmt.Println(slow.Ack(ctx, client))
	fmt.Println(job.Ack(ctx, client, clients.OpPut("example/sent/17", nil)))
	// Output:
	// thank you, attempt 2
	// this attempt of the job is over
	// <nil>
}

func ExampleQueue() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := connect(ctx)
	defer client.Close()
	session, err := recipes.NewSession(ctx, client, 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close(ctx)

	jobs := recipes.NewQueue(session, "example/jobs")
	for _, job := range []string{"wash", "dry"} {
		if err := jobs.Enqueue(ctx, []byte(job)); err != nil {
			log.Fatal(err)
		}
	}
	for {
		job, err := jobs.TryDequeue(ctx)
		if errors.Is(err, recipes.ErrEmpty) {
			break
		}
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(string(job))
	}
	// Output:
	// wash
	// dry
}
