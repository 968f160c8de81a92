package data

import (
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// readFlags contains the flags of commands that read keys.
type readFlags struct {
	consistency string
	token       string
	replica     uint32
	snapshot    string
	flags       *pflag.FlagSet
	options     []clients.ReadOption // set by validate
}

const readFlagsHelp = `

--consistency selects what the read returns:
  linearizable  every write that was acknowledged before
  session       at least everything covered by --token, which earlier commands
                print with -o json
  stale         what the nearest replica has, and how old it is at most; the replica
                only knows this after the first stale read

--snapshot reads from a snapshot instead: see "epaxos snapshot create".`

func (r *readFlags) register(cmd *cobra.Command) {
	cmd.Long += readFlagsHelp
	cmd.Flags().StringVar(&r.consistency, "consistency", "linearizable",
		"`level` of the read: linearizable, session or stale")
	cmd.Flags().StringVar(&r.token, "token", "", "read `token` of an earlier command, for session reads")
	cmd.Flags().Uint32Var(&r.replica, "replica", 0, "`ID` of the replica to read from; 0 is the nearest")
	cmd.Flags().StringVar(&r.snapshot, "snapshot", "", "`ID` of a snapshot to read from (see epaxos snapshot create)")
	r.flags = cmd.Flags()
}

// validate parses the flags into r.options, so that usage errors are found before connecting.
func (r *readFlags) validate() (err error) {
	r.options, err = r.parse()
	return err
}

func (r *readFlags) parse() ([]clients.ReadOption, error) {
	consistency, err := cli.ParseConsistency(r.consistency)
	if err != nil {
		return nil, err
	}
	options := []clients.ReadOption{consistency}
	if r.token != "" {
		token, err := clients.ParseReadToken(r.token)
		if err != nil {
			return nil, cli.UsageErrorf("--token: %v", err)
		}
		if consistency != clients.SessionConsistent {
			return nil, cli.UsageErrorf("--token: needs --consistency session")
		}
		options = append(options, token)
	}
	if r.snapshot != "" {
		id, err := clients.ParseSnapshotID(r.snapshot)
		if err != nil {
			return nil, cli.UsageErrorf("--snapshot: %v", err)
		}
		if r.flags.Changed("consistency") || r.token != "" {
			return nil, cli.UsageErrorf("--snapshot cannot be combined with --consistency or --token")
		}
		options = append(options, clients.AtSnapshot(id))
	}
	if r.replica != 0 {
		options = append(options, clients.AtReplica(clients.ReplicaID(r.replica)))
	}
	return options, nil
}

// describePageSource says for the last line of "epaxos range" where a page came from: a snapshot, the local state, a
// local reader, or a quorum.
func (r *readFlags) describePageSource(page clients.Page) string {
	switch {
	case r.snapshot != "":
		return "from the snapshot"
	case r.consistency != "linearizable":
		return "locally" + r.ageSuffix(page.Age)
	case page.Local:
		return "as a local reader"
	default:
		return "with a quorum"
	}
}

// describeReadPath returns the PATH column of "epaxos get": "quorum" or "local reader" for a linearizable read, and
// otherwise "local".
func (r *readFlags) describeReadPath(result *clients.Result) string {
	if r.consistency == "linearizable" && r.snapshot == "" {
		return cli.Choose(result.Local, "local reader", "quorum")
	}
	return "local" + r.ageSuffix(result.Age)
}

// ageSuffix returns the age of a stale read in a readable form.
func (r *readFlags) ageSuffix(age time.Duration) string {
	switch {
	case r.consistency != "stale":
		return ""
	case age < 0:
		return " (age unknown)"
	}
	return " (up to " + cli.FormatMillis(age) + " old)"
}

// ageMillis returns the age of a stale read in milliseconds, or nil if it is unknown or the read was not stale.
func (r *readFlags) ageMillis(age time.Duration) *float64 {
	if r.consistency != "stale" {
		return nil
	}
	return kvjson.AgeMillis(age)
}
