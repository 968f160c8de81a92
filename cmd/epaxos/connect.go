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

// ClientFlags contains the flags of all commands that connect to a cluster.
type ClientFlags struct {
	Env       *Env
	profile   string
	endpoints []string
	timeout   time.Duration
	output    string
	Formats   []string                 // possible values of output
	readToken func() clients.ReadToken // returns the read token to print; may be nil
	requestID string                   // ID of the write; may be empty

	dialTimeout time.Duration // set if timeout is much longer than connecting may take
	cluster     [16]byte      // of the profile, once connected
	deadline    time.Time     // when the timeout ends
}

// Forms of output.
const (
	FormatTable = "table"
	FormatJSON  = "json"
	FormatRaw   = "raw"
)

const (
	profileEnv     = "EPAXOS_PROFILE"
	timeoutDefault = 10 * time.Second
	// sessionTTL is the TTL of a command's session, and so the time in which an unknown outcome can be looked up.
	sessionTTL = 10 * time.Minute
)

func (c *ClientFlags) addFlags(cmd *cobra.Command, timeout time.Duration) {
	if len(c.Formats) == 0 {
		c.Formats = []string{FormatTable, FormatJSON}
	}
	flags := cmd.Flags()
	flags.StringVar(&c.profile, "profile", "", "client profile, a `file` that init created (default $"+profileEnv+")")
	flags.StringArrayVar(&c.endpoints, "endpoint", nil,
		"`host:port` of a replica, instead of those in the profile; can be repeated")
	flags.DurationVar(&c.timeout, "timeout", timeout, "time limit for the whole command")
	flags.StringVarP(&c.output, "output", "o", FormatTable, "output `format`: "+JoinChoices(c.Formats))
	_ = flags.SetAnnotation("output", formatsAnnotation, c.Formats) // the flag exists
	SetFlagSection(flags, "Connection", "profile", "endpoint", "timeout")
}

func JoinChoices(formats []string) string {
	last := len(formats) - 1
	return strings.Join(formats[:last], ", ") + " or " + formats[last]
}

// WithClient connects, calls f and disconnects. The timeout also limits f.
func (c *ClientFlags) WithClient(ctx context.Context, f func(context.Context, *clients.Client) error) error {
	return c.WithClientNoDeadline(ctx, func(ctx context.Context, client *clients.Client) error {
		ctx, cancel := context.WithDeadline(ctx, c.deadline)
		defer cancel()
		return f(ctx, client)
	})
}

// WithClientNoDeadline is like WithClient, but the timeout only applies to connecting. It is for commands that run until they are
// interrupted.
func (c *ClientFlags) WithClientNoDeadline(ctx context.Context, f func(context.Context, *clients.Client) error) error {
	access, err := c.LoadProfile()
	if err != nil {
		return err
	}
	c.deadline = time.Now().Add(c.timeout)
	named, err := c.withRequestID(ctx)
	if err != nil {
		return err
	}
	c.cluster = access.Cluster
	client, done, err := c.Connect(ctx, access)
	if err != nil {
		return err
	}
	defer done()
	return f(named, client)
}

// Connect returns the shared client of "epaxos shell", or creates a new one. The caller must call the returned function
// to release it.
func (c *ClientFlags) Connect(ctx context.Context, access profile.Profile) (*clients.Client, func(), error) {
	ctx, cancel := context.WithTimeout(ctx, min(c.timeout, cmp.Or(c.dialTimeout, c.timeout)))
	defer cancel()
	if c.Env.Shared != nil && len(c.endpoints) == 0 && c.profile == c.Env.Shared.profile {
		client, err := c.Env.Shared.Connect(ctx, access)
		return client, func() {}, err
	}
	// A session requires one more round trip for writes. However, it gives them request IDs, which allow the user to
	// look up unknown outcomes.
	client, err := dial(ctx, access, clients.WithTimeout(c.timeout), clients.WithSessionTTL(sessionTTL))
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
		return nil, &ExitError{code: exitUnavailable, err: err}
	}
	return client, nil
}

// LoadProfile validates the flags, applies defaults and reads the profile.
func (c *ClientFlags) LoadProfile() (profile.Profile, error) {
	switch {
	case !slices.Contains(c.Formats, c.output):
		return profile.Profile{}, UsageErrorf("--output %q: must be %s", c.output, JoinChoices(c.Formats))
	case c.timeout < time.Millisecond:
		return profile.Profile{}, UsageErrorf("--timeout %v: must be at least 1ms", c.timeout)
	}
	for _, endpoint := range c.endpoints {
		if _, _, err := net.SplitHostPort(endpoint); err != nil {
			return profile.Profile{}, UsageErrorf("--endpoint %q: must be host:port", endpoint)
		}
	}
	if c.profile == "" && c.Env.Shared != nil {
		c.profile = c.Env.Shared.profile
	}
	if c.profile == "" {
		c.profile, _ = c.Env.LookupEnv(profileEnv)
	}
	if c.profile == "" {
		return profile.Profile{}, UsageErrorf("no profile: set --profile or %s to the client.yaml that init created",
			profileEnv)
	}
	access, err := profile.Load(c.profile)
	if err != nil {
		return profile.Profile{}, err
	}
	for _, warning := range access.Warnings {
		fmt.Fprintf(c.Env.Stderr, "epaxos: warning: %s\n", warning)
	}
	if len(c.endpoints) > 0 {
		access.Endpoints = c.endpoints
	}
	return access, nil
}

func Choose(yes bool, whenYes, whenNo string) string {
	if yes {
		return whenYes
	}
	return whenNo
}

// FormatMillis formats a duration, such as "70.5ms".
func FormatMillis(d time.Duration) string {
	return fmt.Sprintf("%.1fms", float64(d.Microseconds())/1000)
}
