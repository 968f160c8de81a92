package commands

import "github.com/epaxos/epaxos/internal/wire"

// Payload returns the request that Call sends.
func Payload[A, R any](d *Definition[A, R], args A) []byte {
	encoded, err := d.args.Append(nil, &args)
	if err != nil {
		panic(err)
	}
	return wire.AppendCall(nil, d.id, encoded)
}
