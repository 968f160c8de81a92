// Package commands runs functions of an application inside the cluster, beside the key-value store and on the same
// keys. A command reads and writes its keys in one step, which takes as long as a put and never has to be repeated.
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
// Each replica runs the function, perhaps several times. So it must only depend on its arguments and its [Tx], have no
// other effect, and end soon: no clocks, random numbers, order of maps, I/O or variables outside the function. If it
// returns an error, panics or uses a key that it has not declared, the call has no effect and fails, and the replicas
// continue.
//
// Once a cluster uses a command, what it does must not change. Define a new one instead, such as "visit@2". The guide,
// docs/commands.md, has the steps.
package commands
