package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
)

// connection contains the flags of all commands that connect to a cluster.
type connection struct {
	sh        *shell
	profile   string
	endpoints []string
	timeout   time.Duration
	output    string
	forms     []string                 // possible values of output
	seen      func() clients.ReadToken // returns the read token to print; may be nil
	request   string                   // ID of the write; may be empty

	dialTimeout time.Duration // set if timeout is much longer than connecting may take
	cluster     [16]byte      // of the profile, once connected
	deadline    time.Time     // when the timeout ends
}

// Forms of output.
const (
	formTable = "table"
	formJSON  = "json"
	formRaw   = "raw"
)

const (
	profileEnv     = "EPAXOS_PROFILE"
	timeoutDefault = 10 * time.Second
	// unknownFor is the TTL of a command's session, and so the time in which an unknown outcome can be looked up.
	unknownFor = 10 * time.Minute
)

func (c *connection) addFlags(cmd *cobra.Command, timeout time.Duration) {
	if len(c.forms) == 0 {
		c.forms = []string{formTable, formJSON}
	}
	flags := cmd.Flags()
	flags.StringVar(&c.profile, "profile", "", "client profile, a `file` that init created (default $"+profileEnv+")")
	flags.StringArrayVar(&c.endpoints, "endpoint", nil,
		"`host:port` of a replica, instead of those in the profile; can be repeated")
	flags.DurationVar(&c.timeout, "timeout", timeout, "time limit for the whole command")
	flags.StringVarP(&c.output, "output", "o", formTable, "output `format`: "+choices(c.forms))
	_ = flags.SetAnnotation("output", formAnnotation, c.forms) // the flag exists
	moveFlags(flags, "Connection", "profile", "endpoint", "timeout")
}

func choices(forms []string) string {
	last := len(forms) - 1
	return strings.Join(forms[:last], ", ") + " or " + forms[last]
}

// with connects, calls f and disconnects. The timeout also limits f.
func (c *connection) with(ctx context.Context, f func(context.Context, *clients.Client) error) error {
	return c.hold(ctx, func(ctx context.Context, client *clients.Client) error {
		ctx, cancel := context.WithDeadline(ctx, c.deadline)
		defer cancel()
		return f(ctx, client)
	})
}

// hold is like WithClient, but the timeout only applies to connecting. It is for commands that run until they are
// interrupted.
func (c *connection) hold(ctx context.Context, f func(context.Context, *clients.Client) error) error {
	access, err := c.check()
	if err != nil {
		return err
	}
	c.deadline = time.Now().Add(c.timeout)
	named, err := c.named(ctx)
	if err != nil {
		return err
	}
	c.cluster = access.Cluster
	client, done, err := c.client(ctx, access)
	if err != nil {
		return err
	}
	defer done()
	return f(named, client)
}

// client returns the shared client of "epaxos shell", or creates a new one. The caller must call the returned function
// to release it.
func (c *connection) client(ctx context.Context, access profile.Profile) (*clients.Client, func(), error) {
	ctx, cancel := context.WithTimeout(ctx, min(c.timeout, cmp.Or(c.dialTimeout, c.timeout)))
	defer cancel()
	if c.sh.held != nil && len(c.endpoints) == 0 && c.profile == c.sh.held.profile {
		client, err := c.sh.held.client(ctx, access)
		return client, func() {}, err
	}
	// A session requires one more round trip for writes. However, it gives them request IDs, which allow the user to
	// look up unknown outcomes.
	client, err := dial(ctx, access, clients.WithTimeout(c.timeout), clients.WithSessionTTL(unknownFor))
	if err != nil {
		return nil, nil, err
	}
	return client, func() { _ = client.Close() }, nil // we have all responses
}

func dial(ctx context.Context, access profile.Profile, options ...clients.Option) (*clients.Client, error) {
	options = append([]clients.Option{
		clients.WithTLS(access.TLS), clients.WithCluster(access.Cluster), clients.WithHistory(access.History),
		clients.WithName("epaxos command"),
	}, options...)
	client, err := clients.Dial(ctx, access.Endpoints, options...)
	if err != nil {
		err = fmt.Errorf("connect to the cluster at %s: %w", strings.Join(access.Endpoints, ", "), err)
		if errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("%w\nIf replicas are running at other addresses, name one of them with --endpoint HOST:PORT", err)
		}
		return nil, &failure{code: exitUnavailable, err: err}
	}
	return client, nil
}

// check validates the flags, applies defaults and reads the profile.
func (c *connection) check() (profile.Profile, error) {
	switch {
	case !slices.Contains(c.forms, c.output):
		return profile.Profile{}, usage("--output %q: must be %s", c.output, choices(c.forms))
	case c.timeout < time.Millisecond:
		return profile.Profile{}, usage("--timeout %v: must be at least 1ms", c.timeout)
	}
	for _, endpoint := range c.endpoints {
		if _, _, err := net.SplitHostPort(endpoint); err != nil {
			return profile.Profile{}, usage("--endpoint %q: must be host:port", endpoint)
		}
	}
	if c.profile == "" && c.sh.held != nil {
		c.profile = c.sh.held.profile
	}
	if c.profile == "" {
		c.profile, _ = c.sh.env(profileEnv)
	}
	if c.profile == "" {
		return profile.Profile{}, usage("no profile: set --profile or %s to the client.yaml that init created",
			profileEnv)
	}
	access, err := profile.Load(c.profile)
	if err != nil {
		return profile.Profile{}, err
	}
	for _, warning := range access.Warnings {
		fmt.Fprintf(c.sh.err, "epaxos: warning: %s\n", warning)
	}
	if len(c.endpoints) > 0 {
		access.Endpoints = c.endpoints
	}
	return access, nil
}

func keyword(yes bool, whenYes, whenNo string) string {
	if yes {
		return whenYes
	}
	return whenNo
}

// milliseconds formats a duration, such as "70.5ms".
func milliseconds(d time.Duration) string {
	return fmt.Sprintf("%.1fms", float64(d.Microseconds())/1000)
}
