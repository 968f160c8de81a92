package clients_test

import (
	"context"
	"fmt"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/epaxos/epaxos/clients"
)

// This observer creates an OpenTelemetry span for each operation, as a child of the span in the caller's context.
// "epaxos slow" shows the same request IDs.
func ExampleWithObserver_tracing() {
	tracer := otel.Tracer("epaxos")
	observer := func(ctx context.Context, _ clients.Kind) func(clients.Report) {
		started := clients.Started(ctx)
		fmt.Println("span for", started.Operation, started.Key)
		_, span := tracer.Start(ctx, started.Operation, trace.WithAttributes(attribute.String("key", started.Key)))
		return func(r clients.Report) {
			span.SetAttributes(attribute.Stringer("request", r.Request), attribute.Bool("fast", r.Reply.Fast))
			if r.Err != nil {
				span.SetStatus(codes.Error, r.Err.Error())
			}
			span.End()
		}
	}
	client := dialExample(clients.WithObserver(observer), clients.WithoutSession())
	defer client.Close()
	must(client.Put(context.Background(), "traced", []byte("x")))
	// Output: span for put traced
}
