package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/certwatch"
	"github.com/epaxos/epaxos/internal/dial"
)

// ClientFlags contains the flags of all commands that connect to a cluster.
type ClientFlags struct {
	Env            *Env
	Profile        string
	Endpoints      []string
	CA, Cert, Key  string
	Timeout        time.Duration
	Output         string
	Formats        []string // possible values of Output; the first is the default
	idempotencyKey string   // ID of the write; may be empty

	Log                 *slog.Logger  // receives the warnings; if it is nil, they are printed
	DialTimeout         time.Duration // set if Timeout is much longer than connecting may take
	Cluster             string        // the name of the cluster, once connected
	User                string        // the name in the certificate, likewise
	deadline            time.Time     // when the timeout ends
	isTimeoutPerRequest bool          // whether the timeout is for each request instead
}

// Values of --output.
const (
	FormatTable = "table"
	FormatJSON  = "json"
	FormatRaw   = "raw"
)

// AllFormats lists the formats of a command that also supports raw output.
var AllFormats = []string{FormatTable, FormatJSON, FormatRaw}

const (
	// ProfileEnv is the variable with the default of --profile.
	ProfileEnv = profile.EnvFile
	// EndpointsEnv is the variable with the default of --endpoint.
	EndpointsEnv = profile.EnvEndpoints
	// TimeoutDefault is the default of --timeout for most commands.
	TimeoutDefault = 10 * time.Second
	// sessionTTL is the TTL of a command's session, and so the time in which an unknown outcome can be looked up.
	sessionTTL = 10 * time.Minute
)

// AddFlags defines the flags on cmd. timeout is the default of --timeout.
func (c *ClientFlags) AddFlags(cmd *cobra.Command, timeout time.Duration) {
	if len(c.Formats) == 0 {
		c.Formats = []string{FormatTable, FormatJSON}
	}
	flags := cmd.Flags()
	c.AddSourceFlags(flags)
	flags.DurationVar(&c.Timeout, "timeout", timeout, "time limit for the whole command")
	AddOutputFlag(flags, &c.Output, c.Formats...)
	SetFlagSection(flags, "Connection", "timeout")
}

// UseTimeoutPerRequest makes --timeout the limit for each request. It is for a command that works in pages, and so
// takes as long as its data requires.
func (c *ClientFlags) UseTimeoutPerRequest(cmd *cobra.Command) {
	c.isTimeoutPerRequest = true
	cmd.Flags().Lookup("timeout").Usage = "time limit for each request"
}

// AddSourceFlags defines only the flags that say where the cluster and the certificate are.
func (c *ClientFlags) AddSourceFlags(flags *pflag.FlagSet) {
	flags.StringArrayVar(&c.Endpoints, "endpoint", nil,
		"`host:port` of replicas, separated by commas (default $"+profile.EnvEndpoints+")")
	flags.StringVar(&c.CA, "tls-ca", "", "`file` with the trusted authorities (default $"+profile.EnvCA+")")
	flags.StringVar(&c.Cert, "tls-cert", "", "`file` with the user's certificate (default $"+profile.EnvCert+")")
	flags.StringVar(&c.Key, "tls-key", "", "`file` with its key (default $"+profile.EnvKey+")")
	flags.StringVar(&c.Profile, "profile", "",
		"`file` with addresses and certificate, instead of the variables (default $"+ProfileEnv+")")
	SetFlagSection(flags, "Connection", SourceFlagNames...)
}

// SourceFlagNames lists the flags of AddSourceFlags.
var SourceFlagNames = []string{"endpoint", "tls-ca", "tls-cert", "tls-key", "profile"}

// Source returns the values of these flags. After LoadProfile, they include the defaults.
func (c *ClientFlags) Source() profile.Source {
	return profile.Source{File: c.Profile, Endpoints: c.Endpoints, CA: c.CA, Cert: c.Cert, Key: c.Key}
}

// SetSource is the inverse of Source.
func (c *ClientFlags) SetSource(s profile.Source) {
	c.Profile = s.File
	c.Endpoints = s.Endpoints
	c.CA = s.CA
	c.Cert = s.Cert
	c.Key = s.Key
}

// sourceWithDefaults completes the flags from those of the shell or from the environment, unless --profile is set.
func (c *ClientFlags) sourceWithDefaults() profile.Source {
	s := c.Source()
	s.Endpoints = strings.Fields(strings.ReplaceAll(strings.Join(s.Endpoints, " "), ",", " "))
	switch {
	case s.File != "":
		return s
	case c.Env.SharedClient != nil:
		return s.Or(c.Env.SharedClient.Source)
	}
	return s.Or(profile.FromEnv(c.Env.LookupEnv))
}

// NamesCluster reports whether the flags or the environment say anything about a cluster.
func (c *ClientFlags) NamesCluster() bool { return !c.sourceWithDefaults().Equal(profile.Source{}) }

// WithClient connects, calls f and disconnects. The timeout also limits f, unless UseTimeoutPerRequest was called.
func (c *ClientFlags) WithClient(ctx context.Context, f func(context.Context, *clients.Client) error) error {
	if c.isTimeoutPerRequest {
		return c.WithClientNoDeadline(ctx, f)
	}
	return c.WithClientNoDeadline(ctx, func(ctx context.Context, client *clients.Client) error {
		ctx, cancel := context.WithDeadline(ctx, c.deadline)
		defer cancel()
		return f(ctx, client)
	})
}

// WithClientNoDeadline is like WithClient, but the timeout only applies to connecting and to each request. It is for
// commands that run until they are interrupted.
func (c *ClientFlags) WithClientNoDeadline(ctx context.Context, f func(context.Context, *clients.Client) error) error {
	access, err := c.LoadProfile()
	if err != nil {
		return err
	}
	c.deadline = time.Now().Add(c.Timeout)
	requestCtx := clients.WithRequestTimeout(c.withIdempotencyKey(ctx), c.Timeout)
	c.Cluster, c.User = access.ClusterName, access.User
	client, done, err := c.Connect(ctx, access)
	if err != nil {
		return err
	}
	defer done()
	return withDiagnosis(ctx, client, f(requestCtx, client))
}

// Connect returns the shared client of "epaxos shell", or creates a new one. The caller must call the returned function
// to release it.
func (c *ClientFlags) Connect(ctx context.Context, access profile.Profile) (*clients.Client, func(), error) {
	ctx, cancel := context.WithTimeout(ctx, min(c.Timeout, cmp.Or(c.DialTimeout, c.Timeout)))
	defer cancel()
	if c.Env.SharedClient != nil && c.Source().Equal(c.Env.SharedClient.Source) {
		client, err := c.Env.SharedClient.Connect(ctx, c, access)
		return client, func() {}, err
	}
	// Use a session, although opening it takes one more round trip. It gives writes request IDs, which allow the user to
	// look up unknown outcomes.
	client, err := c.Dial(ctx, access, clients.WithTimeout(c.Timeout), clients.WithSessionTTL(sessionTTL))
	if err != nil {
		return nil, nil, c.explainDevProfile(err)
	}
	return client, func() { _ = client.Close() }, nil // we have all responses
}

// Dial is like the function Dial, but also reports new problems with the certificate until the client is closed.
func (c *ClientFlags) Dial(
	ctx context.Context, access profile.Profile, options ...clients.Option,
) (*clients.Client, error) {
	client, err := Dial(ctx, access, options...)
	if err == nil {
		go certwatch.WarnUntilDone(client.Done(), access.CheckCertificate, access.Warnings, c.Warn)
	}
	return client, err
}

// Dial connects to the cluster of a profile. Its errors have the exit code ExitUnavailable, unless the certificate
// gives no access.
func Dial(ctx context.Context, access profile.Profile, options ...clients.Option) (*clients.Client, error) {
	options = slices.Concat(access.Options(), []clients.Option{clients.WithName("epaxos command")}, options)
	client, err := clients.Dial(ctx, access.Endpoints, options...)
	if err != nil {
		err = fmt.Errorf("connect to the cluster at %s: %w", strings.Join(access.Endpoints, ", "), err)
		if errors.Is(err, context.DeadlineExceeded) && errors.Is(err, dial.ErrNoResponse) {
			err = fmt.Errorf("%w\nIf replicas are running at other addresses, name one of them with --endpoint HOST:PORT", err)
		}
		if errors.Is(err, clients.ErrForbidden) && ctx.Err() == nil {
			return nil, &ExitError{Code: ExitFailed, Err: err}
		}
		return nil, &ExitError{Code: ExitUnavailable, Err: err}
	}
	return client, nil
}

// LoadProfile validates the flags, applies defaults and reads the profile.
func (c *ClientFlags) LoadProfile() (profile.Profile, error) {
	if c.Timeout < time.Millisecond {
		return profile.Profile{}, UsageErrorf("--timeout %v: must be at least 1ms", c.Timeout)
	}
	source := c.sourceWithDefaults()
	if source.Equal(profile.Source{}) {
		var err error
		if source.File, err = c.fallBackToDev(); err != nil {
			return profile.Profile{}, err
		}
	}
	for _, endpoint := range source.Endpoints {
		if _, _, err := net.SplitHostPort(endpoint); err != nil {
			return profile.Profile{}, UsageErrorf("--endpoint %q: must be host:port", endpoint)
		}
	}
	c.SetSource(source)
	access, err := source.Load()
	if errors.Is(err, profile.ErrIncomplete) {
		return profile.Profile{}, UsageErrorf("%v; --help lists the flags for them", err)
	}
	if err != nil {
		return profile.Profile{}, err
	}
	for _, warning := range access.Warnings {
		c.Warn(warning)
	}
	return access, nil
}

// Warn prints or logs a warning.
func (c *ClientFlags) Warn(text string) {
	if c.Log != nil {
		c.Log.Warn(text)
	} else {
		fmt.Fprintf(c.Env.Stderr, "epaxos: warning: %s\n", text)
	}
}

// SharedClient contains the client that all commands of a shell share. It doesn't connect until it is needed.
type SharedClient struct {
	Source profile.Source
	mu     sync.Mutex
	client *clients.Client
}

// Connect returns the client. It dials unless an earlier call has succeeded.
func (s *SharedClient) Connect(ctx context.Context, c *ClientFlags, access profile.Profile) (*clients.Client, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client != nil {
		return s.client, nil
	}
	client, err := c.Dial(ctx, access)
	s.client = client
	return client, err
}

// Close closes the client, if it has connected.
func (s *SharedClient) Close() {
	if s.client != nil {
		_ = s.client.Close() // we have all responses
	}
}

// ClientFunc runs a command that is connected to the cluster.
type ClientFunc func(ctx context.Context, c *ClientFlags, client *clients.Client, args []string) error

// ClientCommand creates a subcommand that connects to the cluster.
func ClientCommand(env *Env, cmd *cobra.Command, run ClientFunc) *cobra.Command {
	setUpClientCommand(env, cmd, run)
	return cmd
}

// PagedCommand is ClientCommand for one that may need any number of requests, see UseTimeoutPerRequest.
func PagedCommand(env *Env, cmd *cobra.Command, run ClientFunc) *cobra.Command {
	setUpClientCommand(env, cmd, run).UseTimeoutPerRequest(cmd)
	return cmd
}

func setUpClientCommand(env *Env, cmd *cobra.Command, run ClientFunc) *ClientFlags {
	c := &ClientFlags{Env: env, Formats: AllFormats}
	if cmd.Long == "" {
		cmd.Long = cmd.Short + "."
	}
	cmd.Long += ExitHelpSuffix
	c.AddFlags(cmd, TimeoutDefault)
	cmd.RunE = RunFunc(func(ctx context.Context, args []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error { return run(ctx, c, client, args) })
	})
	return c
}

// AddIdempotencyKeyFlag adds the flag --request, which gives a write a request ID so that it can be repeated safely.
func (c *ClientFlags) AddIdempotencyKeyFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&c.idempotencyKey, "request", "",
		"idempotency `KEY`: repeating the command with it has no further effect for an hour; see epaxos session")
}

// withIdempotencyKey adds the value of --request to the context. The command must send at most one write with it.
func (c *ClientFlags) withIdempotencyKey(ctx context.Context) context.Context {
	if c.idempotencyKey == "" {
		return ctx
	}
	return clients.WithIdempotencyKey(ctx, c.idempotencyKey)
}

var consistencies = map[string]clients.Consistency{
	"linearizable": clients.Linearizable, "session": clients.SessionConsistent, "stale": clients.Stale,
}

// ParseConsistency parses the value of --consistency.
func ParseConsistency(name string) (clients.Consistency, error) {
	consistency, known := consistencies[name]
	if !known {
		return 0, UsageErrorf("--consistency %q: must be linearizable, session or stale", name)
	}
	return consistency, nil
}
