package main

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The other side of the table of job queues: a work queue of JetStream with a replica on each server, and one durable
// consumer. A process keeps as many jobs ready as it has workers. Their time for an acknowledgement already runs then.

const natsJobs = "jobs" // the stream, its subject and its consumer

type natsQueue struct {
	conn     *nats.Conn
	stream   jetstream.JetStream
	messages func() (jetstream.MessagesContext, error) // the first call begins to pull jobs
	nextMu   sync.Mutex                                // the messages are for one goroutine at a time
}

func (c *cluster) openNATSQueue(ctx context.Context, member, workers int) (jobQueue, error) {
	conn, err := c.connectNATS(member)
	if err != nil {
		return nil, err
	}
	q := &natsQueue{conn: conn}
	consumer, err := q.openConsumer(ctx, len(c.members))
	for deadline := time.Now().Add(waitLimit); err != nil && ctx.Err() == nil && time.Now().Before(deadline); {
		time.Sleep(200 * time.Millisecond) // after their start, the servers may still take each other for offline
		consumer, err = q.openConsumer(ctx, len(c.members))
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	q.messages = sync.OnceValues(func() (jetstream.MessagesContext, error) {
		return consumer.Messages(jetstream.PullMaxMessages(workers))
	})
	return q, nil
}

// openConsumer returns the consumer. The first process creates it, together with the stream.
func (q *natsQueue) openConsumer(ctx context.Context, replicas int) (consumer jetstream.Consumer, err error) {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	if q.stream, err = jetstream.New(q.conn); err != nil {
		return nil, err
	}
	if consumer, err = q.stream.Consumer(ctx, natsJobs, natsJobs); err == nil {
		return consumer, nil
	}
	stream, err := q.stream.CreateStream(ctx, jetstream.StreamConfig{
		Name: natsJobs, Retention: jetstream.WorkQueuePolicy, Replicas: replicas,
	})
	if err != nil {
		return nil, err
	}
	return stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: natsJobs, MaxAckPending: -1})
}

func (q *natsQueue) Fill(ctx context.Context, count, payloadBytes int) error {
	var published []jetstream.PubAckFuture
	for range count {
		future, err := q.stream.PublishAsync(natsJobs, randomValue(payloadBytes), jetstream.WithStallWait(time.Minute))
		if err != nil {
			return err
		}
		published = append(published, future)
	}
	for _, future := range published {
		select {
		case <-future.Ok():
		case err := <-future.Err():
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (q *natsQueue) Work(ctx context.Context, done func(id string)) error {
	for {
		message, err := q.next(ctx)
		if err != nil {
			return err
		}
		metadata, err := message.Metadata()
		if err != nil {
			return err
		}
		if err := message.DoubleAck(ctx); err != nil {
			return err
		}
		done(strconv.FormatUint(metadata.Sequence.Stream, 10))
	}
}

func (q *natsQueue) next(ctx context.Context) (jetstream.Msg, error) {
	messages, err := q.messages()
	if err != nil {
		return nil, err
	}
	q.nextMu.Lock()
	defer q.nextMu.Unlock()
	return messages.Next(jetstream.NextContext(ctx))
}

func (q *natsQueue) Requests() uint64 { return q.conn.Stats().OutMsgs }

func (q *natsQueue) Close() error {
	q.conn.Close()
	return nil
}
