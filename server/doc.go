// Package server runs a replica inside a Go program.
//
//	paths, err := server.Init("cluster", "10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000") // once
//	...
//	config, err := server.Load(paths[0])
//	...
//	replica, err := server.Open(config, kv.Machine{}) // or any other execution.StateMachine
//	...
//	defer replica.Close()
//
// To connect to the cluster, use package clients, or call Server.Execute on the replica itself. Package servertest
// starts a cluster for tests.
//
// To add a replica to a running cluster:
//
//	path, err := server.Join(ctx, client, "cluster", "10.0.0.4:7000", "tokyo") // then open it like the others
//	...
//	members, err := client.Admin().PromoteMember(ctx, replica.Status().Replica) // once it has caught up
//
// Open returns before the replica has joined the cluster, which happens as soon as it has reached a quorum
// (Status.Admitted). Done is closed when the replica has stopped. The cause is Close, or an error that Err returns: the
// disk failed or lost data, or the state machine violated its contract. The program must then exit: the same process
// must not open the directory again. A log is only written if Config.Logger is set.
//
// # Concurrency
//
// The methods of Server are safe for concurrent use. Only one goroutine, the event loop, uses the protocol, the state
// machine and the store. In each turn, it takes all inputs, processes them, saves once, sends the messages, executes
// and responds. Other goroutines read from the network and pass their inputs to the event loop. As a result, batches
// grow with the load, and there is no timer that would delay a request.
package server
