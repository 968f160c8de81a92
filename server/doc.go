// Package server runs a replica inside a Go program.
//
//	config := server.DefaultConfig() // or server.Load(file)
//	config.Dir, config.Join = "data", []string{"a.example:7400", "b.example:7400", "c.example:7400"}
//	config.CAFile, config.CertFile, config.KeyFile = "ca.pem", "cert.pem", "key.pem"
//	err := server.Join(ctx, config, nil) // waits if the directory is empty
//	...
//	replica, err := server.Open(config, kv.Machine{}) // or commands.Machine(...), or any execution.StateMachine
//	...
//	defer replica.Close()
//
// To connect to the cluster, use package clients, or call Server.Execute on the replica itself. Package servertest
// starts a cluster for tests.
//
// An empty replica waits in Join until an administrator acts, with the command line or with these calls:
//
//	result, err := server.Form(ctx, options)                       // once, for a new cluster or a restore
//	member, err := client.Admin().AddMember(ctx, "tokyo", nil)     // a new name; PromoteMember makes it a voter
//	member, err := client.Admin().ReplaceMember(ctx, "paris", nil) // a lost disk
//
// Init creates a cluster on one machine that is formed already.
//
// Open returns before the replica has joined the cluster, which happens as soon as it has reached a quorum
// (Status.Admitted). Done is closed when the replica has stopped. The cause is Close, or an error that Err returns: the
// disk failed or lost data, or the program does not fit its cluster. The program must then exit: the same process
// must not open the directory again. A log is only written if Config.Logger is set.
//
// # Concurrency
//
// The methods of Server are safe for concurrent use. Only one goroutine, the event loop, uses the protocol and changes
// the state. In each turn, it takes all inputs, processes them, executes and responds. Another goroutine
// saves what has accumulated since the last save, so batches grow with the load, and no timer delays a request. Others
// read from the network, serve long reads, and run the functions of an application's commands.
package server
