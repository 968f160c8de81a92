package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
)

// readFlags contains the flags of commands that read keys.
type readFlags struct {
	consistency string
	token       string
	replica     uint32
	snapshot    string
	flags       *pflag.FlagSet
	options     []clients.ReadOption // set by check
}

const readFlagsHelp = `

--consistency selects what the read returns:
  linearizable  every write that was acknowledged before
  session       at least everything covered by --token, which earlier commands
                print with -o json
  stale         what the nearest replica has, and how old it is at most; the replica
                only knows this after the first stale read

--snapshot reads from a snapshot instead: see "epaxos snapshot create".`

var consistencies = map[string]clients.Consistency{
	"linearizable": clients.Linearizable, "session": clients.SessionConsistent, "stale": clients.Stale,
}

func (r *readFlags) register(cmd *cobra.Command) {
	cmd.Long += readFlagsHelp
	cmd.Flags().StringVar(&r.consistency, "consistency", "linearizable",
		"`level` of the read: linearizable, session or stale")
	cmd.Flags().StringVar(&r.token, "token", "", "read `token` of an earlier command, for session reads")
	cmd.Flags().Uint32Var(&r.replica, "replica", 0, "`ID` of the replica to read from")
	cmd.Flags().StringVar(&r.snapshot, "snapshot", "", "`ID` of a snapshot to read from (see epaxos snapshot create)")
	r.flags = cmd.Flags()
}

// validate validates the flags before we connect.
func (r *readFlags) validate() (err error) {
	r.options, err = r.parse()
	return err
}

func (r *readFlags) parse() ([]clients.ReadOption, error) {
	consistency, known := consistencies[r.consistency]
	if !known {
		return nil, UsageErrorf("--consistency %q: must be linearizable, session or stale", r.consistency)
	}
	options := []clients.ReadOption{consistency}
	if r.token != "" {
		token, err := clients.ParseReadToken(r.token)
		if err != nil {
			return nil, UsageErrorf("--token: %v", err)
		}
		if consistency != clients.SessionConsistent {
			return nil, UsageErrorf("--token: needs --consistency session")
		}
		options = append(options, token)
	}
	if r.snapshot != "" {
		id, err := clients.ParseSnapshotID(r.snapshot)
		if err != nil {
			return nil, UsageErrorf("--snapshot: %v", err)
		}
		if r.flags.Changed("consistency") || r.token != "" {
			return nil, UsageErrorf("--snapshot cannot be combined with --consistency or --token")
		}
		options = append(options, clients.AtSnapshot(id))
	}
	if r.replica != 0 {
		options = append(options, clients.AtReplica(clients.ReplicaID(r.replica)))
	}
	return options, nil
}

// checkMember returns an error if a replica is not a member. A request to it would only fail after its timeout.
func checkMember(ctx context.Context, client *clients.Client, replica uint32) error {
	id := epaxos.ReplicaID(replica)
	is := func(one replicaStatus) bool { return one.Replica == id }
	connected := func(one clients.ReplicaInfo) bool { return one.Replica == id }
	if id == 0 || slices.ContainsFunc(client.Replicas(), connected) {
		return nil
	}
	status, err := FetchStatus(ctx, client, 0)
	if err != nil {
		return err
	}
	members := membersOf(status)
	if slices.ContainsFunc(members, is) {
		return nil
	}
	var known []string
	for _, m := range members {
		known = append(known, fmt.Sprint(m.Replica))
	}
	return fmt.Errorf("replica %d is not a member: the members are %s", id, strings.Join(known, ", "))
}

// rangeSource describes how a range was read.
func (r *readFlags) rangeSource(page clients.Page) string {
	switch {
	case r.snapshot != "":
		return "from the snapshot"
	case r.consistency != "linearizable":
		return "locally" + r.ageSuffix(page.Age)
	default:
		return "on the " + pathName(page.Fast) + " path"
	}
}

// keySource describes how a key was read.
func (r *readFlags) keySource(age time.Duration) string {
	if r.consistency == "linearizable" && r.snapshot == "" {
		return "quorum"
	}
	return "local" + r.ageSuffix(age)
}

// ageSuffix returns the age of a stale read in a readable form.
func (r *readFlags) ageSuffix(age time.Duration) string {
	switch {
	case r.consistency != "stale":
		return ""
	case age < 0:
		return " (age unknown)"
	}
	return " (up to " + FormatMillis(age) + " old)"
}

// ageMillis returns the age of a stale read in milliseconds, or nil if it is unknown or the read was not stale.
func (r *readFlags) ageMillis(age time.Duration) *float64 {
	if r.consistency != "stale" || age < 0 {
		return nil
	}
	return new(float64(age.Microseconds()) / 1000)
}

// AddRequestFlag adds the flag --request.
func (c *ClientFlags) AddRequestFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&c.requestID, "request", "",
		"request ID, `SESSION/NUMBER`: repeating the command with it has no further effect; see epaxos session")
}

// withRequestID adds the value of --request to the context. The command must send at most one write with it.
func (c *ClientFlags) withRequestID(ctx context.Context) (context.Context, error) {
	if c.requestID == "" {
		return ctx, nil
	}
	id, err := clients.ParseRequestID(c.requestID)
	if err != nil {
		return nil, UsageErrorf("--request: %v", err)
	}
	return clients.WithRequestID(ctx, id), nil
}
