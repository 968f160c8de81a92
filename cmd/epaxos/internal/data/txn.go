package data

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const txnHelp = `Runs several operations atomically. If all conditions hold, it runs the operations
after "then", otherwise those after "else". It reads the transaction from FILE or from
standard input, one line per condition or operation, with the conditions first:

  # a comment
  if KEY = VALUE             also !=; compares bytes, and a missing key equals no value
  if KEY >= N                also <=, < and >; compares whole numbers. A missing key counts as 0,
                             and a value such as 9.50 fails the transaction: neither branch runs
  if-bytes KEY >= VALUE      compares bytes, as for a date; 10 comes before 9
  if-version KEY = N         the version that get prints; 0 if the key does not exist
  if-exists KEY              also if-absent KEY
  if-count PREFIX = N        number of keys with a prefix
  if-lease KEY = LEASE       lease of the key; - for none
  then put KEY VALUE         also append, and put-if-absent
  then put KEY VALUE under LEASE    also with put-if-absent and swap
  then swap KEY VALUE        put, and return the previous value
  then incr KEY [N]          add N (default 1), and return the sum
  then add KEY [N]           add N without returning the sum, which is faster
  else get KEY
  else del KEY
  else take KEY              delete, and return the previous value
  else range PREFIX [N]      return the keys with a prefix, at most N
  else range PREFIX [N] reverse     the same, beginning with the greatest key
  else del-range PREFIX      delete the keys with a prefix

Quote words that contain spaces or binary data like Go strings: "two words\x00".

The transaction can also be a JSON object. Use value_base64 for binary values, and from
and to instead of prefix for other ranges. A put, swap or add can have "ttl_s", in seconds, and
"expire" sets or removes it. A range can have "keys_only" or "count_only", and continues with
both "prefix" and "from". With "reverse": true, it continues with "to" instead. A del-range of
all keys, or without an end, needs "all": true. The default relation is "=". With
"final": true, no undo takes the transaction back:

  {"if":   [{"key": "a", "relation": ">", "number": 5}, {"key": "b", "version": 0}, {"key": "c", "exists": true},
            {"prefix": "q/", "relation": "<", "count": 9}],
   "then": [{"op": "put", "key": "b", "value": "new"}, {"op": "incr", "key": "n", "delta": 2}],
   "else": [{"op": "get", "key": "a"}, {"op": "range", "from": "q/", "to": "q/5", "limit": 9}]}

--dry-run checks the transaction and prints the keys that it reads, writes and adds to,
without running it. Transactions wait for each other if one writes what the other uses.

If a write cannot be done, for example because its lease has ended, none takes effect. That
includes a del-range of more than about 900 keys: "epaxos del --prefix" deletes any number.
A put-if-absent that finds its key is skipped, and the rest takes effect: use "if" to stop all.

If the values do not fit into one response, some are marked as too large: read these keys
one by one. The exit code is 1 if a condition did not hold, also if "else" succeeded.`

func txnCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env, Formats: []string{cli.FormatTable, cli.FormatJSON}}
	cmd := &cobra.Command{
		Use:   "txn [FILE]",
		Short: "Run several operations atomically, under conditions",
		Long:  txnHelp + cli.ExitHelpSuffix,
		Example: "  printf 'if a = 1\\nthen put a 2\\nelse get a\\n' | epaxos txn\n" +
			"  epaxos txn transfer.txn --dry-run",
		Args: cobra.MaximumNArgs(1), GroupID: cli.GroupData,
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	c.AddIdempotencyKeyFlag(cmd)
	var dry bool
	cmd.Flags().BoolVar(&dry, "dry-run", false, "check the transaction and print which keys it uses, without running it")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		s, err := readTxn(env, args)
		if err != nil {
			return err
		}
		if dry {
			return printFootprint(c, s)
		}
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			return runTxn(ctx, c, client, s)
		})
	})
	return cmd
}

func readTxn(env *cli.Env, args []string) (kvjson.Txn, error) {
	name, in := "<stdin>", io.Reader(nil)
	if len(args) == 1 && args[0] != "-" {
		name = args[0]
		file, err := os.Open(args[0])
		if err != nil {
			return kvjson.Txn{}, fmt.Errorf("read the transaction: %w", err)
		}
		defer file.Close()
		in = file
	} else {
		in = env.PromptInput("the transaction")
	}
	content, err := io.ReadAll(io.LimitReader(cli.DecodeByBOM(in), txnOrCallBytesMax+1))
	if err != nil {
		return kvjson.Txn{}, fmt.Errorf("read the transaction: %w", err)
	}
	if len(content) > txnOrCallBytesMax {
		return kvjson.Txn{}, fmt.Errorf("the transaction is longer than %d bytes", txnOrCallBytesMax)
	}
	return parseTxn(name, content)
}

func runTxn(ctx context.Context, c *cli.ClientFlags, client *clients.Client, s kvjson.Txn) error {
	txn := s.Build(client.Txn(ctx))
	result, err := s.Commit(txn)
	if err != nil {
		return err
	}
	footprint, _ := kv.Machine{}.Footprint(txn.Payload()) // the replica has accepted the payload
	if err := printTxn(c, result, footprint.ReadsOnly()); err != nil {
		return err
	}
	return failUnless(result.Succeeded)
}

// accessJSON is one key or range of a footprint, as JSON.
type accessJSON struct {
	Access string      `json:"access"` // read, write or add
	Key    kvjson.Key  `json:"key,omitempty"`
	From   *kvjson.Key `json:"from,omitempty"` // start of a range; it ends before To, or at the last key if To is empty
	To     kvjson.Key  `json:"to,omitempty"`
}

var accessModeNames = map[epaxos.Mode]string{epaxos.Read: "read", epaxos.Write: "write", epaxos.Add: "add"}

// printFootprint validates a transaction in the same way as a replica, and prints its footprint.
func printFootprint(c *cli.ClientFlags, s kvjson.Txn) error {
	footprint, err := kv.Machine{}.Footprint(s.Build(new(clients.Client).Txn(context.Background())).Payload())
	if err != nil {
		return err
	}
	all := make([]accessJSON, len(footprint))
	for i, a := range footprint {
		all[i] = accessJSON{Access: accessModeNames[a.Mode], Key: kvjson.Key(a.Key)}
		if a.Range {
			all[i] = accessJSON{Access: accessModeNames[a.Mode], From: new(kvjson.Key(a.Key)), To: kvjson.Key(a.End)}
		}
	}
	if c.Output == cli.FormatJSON {
		return cli.PrintJSON(c.Env.Stdout, map[string]any{"footprint": all})
	}
	fmt.Fprintf(c.Env.Stdout, "%d %s, then %d %s, else %d; not run\n", len(s.If), cli.Plural(len(s.If), "condition"),
		len(s.Then), cli.Plural(len(s.Then), "operation"), len(s.Else))
	t := cli.NewTable(c.Env.Stdout, "ACCESS", "KEY", "TO")
	for _, a := range all {
		switch {
		case a.From == nil:
			t.AddRow(a.Access, cli.Printable([]byte(a.Key)), "-")
		case a.To == "":
			t.AddRow(a.Access, cli.Printable([]byte(*a.From)), "(the end)")
		default:
			t.AddRow(a.Access, cli.Printable([]byte(*a.From)), cli.Printable([]byte(a.To)))
		}
	}
	return t.Flush()
}

func printTxn(c *cli.ClientFlags, s kvjson.TxnResult, readsOnly bool) error {
	if c.Output == cli.FormatJSON {
		return cli.PrintJSON(c.Env.Stdout, s)
	}
	source := fmt.Sprintf("led by replica %d on the %s path", cmp.Or(s.Home, s.Replica), commitPathName(s.Fast))
	if readsOnly {
		source = fmt.Sprintf("read by replica %d %s", s.Replica, cli.Choose(s.Local, "as a local reader", "with a quorum"))
	}
	fmt.Fprintf(c.Env.Stdout, "%s, %s\n",
		cli.Choose(s.Succeeded, "then: all conditions held", "else: a condition did not hold"), source)
	if len(s.Results) == 0 {
		return nil
	}
	t := cli.NewTable(c.Env.Stdout, "OP", "KEY", "RESULT", "VALUE", "VERSION")
	for i := range s.Results {
		r := &s.Results[i]
		t.AddRow(r.Op, cli.Printable([]byte(r.Key)), resultCell(r), valueCell(r), r.Version)
		for j := range r.Pairs {
			p := &r.Pairs[j]
			t.AddRow("", cli.Printable([]byte(p.Key)), "", printable(p.Value), p.Version)
		}
	}
	return t.Flush()
}
