// Package commands runs functions of an application inside the cluster, beside the key-value store and on the same
// keys. A command reads and writes its keys in one step, which takes as long as a put and the caller never has to
// repeat it.
//
// One definition serves the replicas and their clients:
//
//	var Visit = commands.Define("visit",
//		func(page string) commands.Keys { return commands.Write("visits/" + page) },
//		func(tx *commands.Tx, page string) (int, error) {
//			count, _ := tx.GetJSON[int]("visits/" + page)
//			tx.PutJSON("visits/"+page, count+1)
//			return count + 1, nil
//		})
//
//	replica, err := server.Open(config, commands.Machine(Visit)) // or program.Main(Visit)
//	count, err := Visit.Call(ctx, client, "home")
//
// The function runs at the replica that leads the call, and the others check and apply what it has done. So it may use
// clocks and random numbers, and you may edit and deploy it like any other code. But it may run more than once for a
// call, also on a state that never comes about, so it must have no effect outside its [Tx]. If it returns an error,
// panics, hangs or uses a key that it has not declared, the call has no effect and fails, and the replicas continue.
//
// The guide is docs/commands.md.
package commands
