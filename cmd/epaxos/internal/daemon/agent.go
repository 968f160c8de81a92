package daemon

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/agent/redis"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/config"
)

// httpConnectionsMax limits the connections to Consul's API.
const httpConnectionsMax = 16 << 10

// agentFlags are the flags of "epaxos agent".
type agentFlags struct {
	connection  cli.ClientFlags
	users       []string
	httpAddr    string
	redisAddr   string
	redisPrefix string
	allowRemote bool
	timeout     time.Duration
	logFormat   string
}

func agentCommand(env *cli.Env) *cobra.Command {
	var f agentFlags
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Serve programs that speak to Consul or Redis",
		Long: `Runs next to an application, and lets it use the cluster with a Consul or Redis client.
The agent finds the nearest replica, fails over to others, and makes each write take effect
once. It keeps no data, so all agents show the same. See docs/agent.md.

Programs act as the user of the certificate, who should only have the rights that they
need ("epaxos access"). To act as another user, a program sends the secret of a --user as
its Consul token or Redis password.`,
		Example: "  epaxos agent --profile cluster/app.yaml --http 127.0.0.1:8500\n" +
			"  epaxos agent --redis 127.0.0.1:6379 --user cluster/shop.yaml=shop.secret",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	flags := cmd.Flags()
	f.connection.AddSourceFlags(flags)
	flags.StringArrayVar(&f.users, "user", nil,
		"another user: `profile=file`, where the file contains a secret; can be repeated")
	flags.StringVar(&f.httpAddr, "http", "", "serve Consul's HTTP API at this `host:port`")
	flags.StringVar(&f.redisAddr, "redis", "", "serve the Redis protocol at this `host:port`")
	flags.StringVar(&f.redisPrefix, "redis-prefix", redis.DefaultPrefix,
		"store the keys of Redis clients under this `prefix` and the database number")
	flags.BoolVar(&f.allowRemote, "allow-remote", false, "allow addresses other than loopback, although there is no TLS")
	flags.DurationVar(&f.timeout, "timeout", cli.TimeoutDefault, "time limit for each request to the cluster")
	flags.StringVar(&f.logFormat, "log-format", "text", "`format` of the log: text or json")
	cmd.MarkFlagsOneRequired("http", "redis")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		return logErrorAsJSON(env, cmd, f.logFormat, f.runAgent(ctx, env))
	})
	return cmd
}

// agentProtocol is a protocol that the agent can serve.
type agentProtocol struct {
	name, address string
	// start serves a listener in the background, and sends the error to ended when serving ends. The returned function
	// stops the server, and lets open requests finish.
	start func(l net.Listener, users *agent.Users, ended chan<- error) (stop func(context.Context))
}

func (f *agentFlags) runAgent(ctx context.Context, env *cli.Env) error {
	ctx, restore := cli.CancelOnSignal(ctx)
	defer restore()
	if f.logFormat != "text" && f.logFormat != logFormatJSON {
		return cli.UsageErrorf("--log-format %q: must be text or json", f.logFormat)
	}
	if f.redisPrefix == "" {
		return cli.UsageErrorf("--redis-prefix must not be empty: it protects other keys from FLUSHALL")
	}
	LimitMemory(0, env.LookupEnv)
	return f.serve(ctx, env, newLogger(env, config.Log{Format: f.logFormat}))
}

// serve runs the agent until ctx ends.
func (f *agentFlags) serve(ctx context.Context, env *cli.Env, log *slog.Logger) error {
	users, err := f.connect(ctx, env, log)
	if err != nil {
		return err
	}
	defer users.Close()
	protocols := []agentProtocol{
		{"Consul's HTTP API", f.httpAddr, startConsul},
		{"the Redis protocol", f.redisAddr, f.startRedis(log)},
	}
	ended := make(chan error, len(protocols))
	for _, p := range protocols {
		if p.address == "" {
			continue
		}
		listener, err := f.listen(p.address)
		if err != nil {
			return err
		}
		stop := p.start(listener, users, ended)
		defer func() {
			drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
			defer cancel()
			stop(drain)
		}()
		fmt.Fprintf(env.Stdout, "serving %s at %s as user %q\n", p.name, listener.Addr(), users.Default().Name)
	}
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		log.Info("stopping", "reason", context.Cause(ctx), "drain", drainTimeout)
		return nil
	}
}

func (f *agentFlags) connect(ctx context.Context, env *cli.Env, log *slog.Logger) (*agent.Users, error) {
	c := cli.ClientFlags{
		Env: env, Timeout: f.timeout, Output: cli.FormatTable, Formats: []string{cli.FormatTable},
	}
	c.SetSource(f.connection.Source())
	if _, err := c.LoadProfile(); err != nil {
		return nil, err
	}
	accounts := make([]agent.Account, len(f.users))
	for i, user := range f.users {
		profile, file, ok := strings.Cut(user, "=")
		if !ok {
			return nil, cli.UsageErrorf(
				"--user %q: must be the path of a profile, \"=\", and the path of a file with a secret", user)
		}
		secret, err := readSecret(file)
		if err != nil {
			return nil, fmt.Errorf("read the secret for %s: %w", profile, err)
		}
		accounts[i] = agent.Account{Secret: secret, Profile: profile}
	}
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	users, err := agent.Connect(ctx, c.Source(), accounts, clients.WithTimeout(f.timeout), clients.WithLogger(log))
	if err != nil {
		return nil, err
	}
	if _, err := users.Default().Client.Range(ctx, clients.Span{}, clients.Limit(1), clients.Stale); err == nil {
		log.Warn("every program that can connect has access to all keys: use a user of \"epaxos access add\"",
			"user", users.Default().Name)
	}
	return users, nil
}

func readSecret(name string) (string, error) {
	const secretMax = 1 << 10
	file, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer file.Close()
	secret, err := io.ReadAll(io.LimitReader(file, secretMax+1))
	if len(secret) > secretMax {
		return "", fmt.Errorf("%s is longer than %d bytes", name, secretMax)
	}
	return strings.TrimSpace(string(secret)), err
}

func (f *agentFlags) listen(address string) (net.Listener, error) {
	addr, err := net.ResolveTCPAddr("tcp", address)
	switch {
	case err != nil:
		return nil, cli.UsageErrorf("cannot listen at %q: %v", address, err)
	case !addr.IP.IsLoopback() && !f.allowRemote:
		return nil, cli.UsageErrorf("other machines could connect to %s without TLS: use 127.0.0.1, or set --allow-remote",
			address)
	}
	return net.Listen("tcp", addr.String())
}

func startConsul(l net.Listener, users *agent.Users, ended chan<- error) (stop func(context.Context)) {
	handler := consul.NewHandler(users)
	web := &http.Server{
		Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 10 * time.Minute, MaxHeaderBytes: 32 << 10,
	}
	consul.LimitConnections(web, httpConnectionsMax)
	go func() { ended <- web.Serve(l) }()
	return func(drain context.Context) {
		handler.Close()
		if web.Shutdown(drain) != nil {
			_ = web.Close() // the remaining programs see a broken connection
		}
	}
}

func (f *agentFlags) startRedis(log *slog.Logger) func(net.Listener, *agent.Users, chan<- error) func(context.Context) {
	return func(l net.Listener, users *agent.Users, ended chan<- error) (stop func(context.Context)) {
		server := redis.NewServer(users, redis.Options{Prefix: f.redisPrefix, Timeout: f.timeout, Logger: log})
		go func() { ended <- server.Serve(l) }()
		return func(drain context.Context) { _ = server.Shutdown(drain) }
	}
}
