package daemon

import (
	"cmp"
	"context"
	"fmt"
	"io"
	stdlog "log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/agent/httpapi"
	"github.com/epaxos/epaxos/agent/redis"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/osuser"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/loglimit"
)

// agentFlags are the flags of "epaxos agent".
type agentFlags struct {
	clusterFlags  cli.ClientFlags
	passwordFile  string
	otherUserArgs []string
	osUsers       []string
	httpAddr      string
	redisAddr     string
	adminAddr     string
	redisPrefix   string
	jobQueues     []string
	consul        consul.Options
	listen        listenFlags
	timeout       time.Duration
	logFormat     string
	isDev         bool // whether it is a part of "serve --dev", whose only user is the administrator
}

func agentCommand(env *cli.Env) *cobra.Command {
	var f agentFlags
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Serve programs over HTTP and JSON, or as Consul or Redis",
		Long: `Runs next to an application, and lets it use the cluster over HTTP and JSON
(docs/http.md), or with a Consul or Redis client.
The agent finds the nearest replica, fails over to others, and makes each write take effect
once. It keeps no data, so all agents show the same. See docs/agent.md.

Programs act as the user of the certificate, who should only have the rights that they
need ("epaxos access"). To act as another user, a program sends the secret of a --user as
its bearer token, Consul token or Redis password. With --password-file, all programs need a secret.
Without it, on Linux, those of other users of the system do, except for --os-users.

Addresses other than loopback require --password-file, and --listen-cert for TLS.`,
		Example: "  epaxos agent --profile cluster/app.yaml --http 127.0.0.1:8500\n" +
			"  epaxos agent --redis 127.0.0.1:6379 --user cluster/shop.yaml=shop.secret",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	flags := cmd.Flags()
	f.clusterFlags.AddSourceFlags(flags)
	flags.StringVar(&f.passwordFile, "password-file", "",
		"refuse programs without a secret; this `file` contains that of the agent's own user")
	f.addOSUsersFlag(flags)
	flags.StringArrayVar(&f.otherUserArgs, "user", nil,
		"another user: `profile=file`, where the file contains a secret; can be repeated")
	flags.StringVar(&f.httpAddr, "http", "", "serve our own and Consul's HTTP API at this `host:port`")
	f.addConsulFlags(flags)
	flags.StringVar(&f.redisAddr, "redis", "", "serve the Redis protocol at this `host:port`")
	flags.StringVar(&f.redisPrefix, "redis-prefix", redis.DefaultPrefix,
		"store the keys of Redis clients under this `prefix` and the database number")
	f.listen.add(flags)
	flags.StringVar(&f.adminAddr, "admin-listen", "", "serve /metrics, /livez and /readyz at this `host:port`")
	flags.StringSliceVar(&f.jobQueues, "job-queues", nil,
		"`names` of the job queues that /metrics reports, separated by commas")
	flags.DurationVar(&f.timeout, "timeout", cli.TimeoutDefault, "time limit for each request to the cluster")
	flags.StringVar(&f.logFormat, "log-format", "text", "`format` of the log: text or json")
	cmd.MarkFlagsOneRequired("http", "redis")
	cmd.MarkFlagsRequiredTogether("listen-cert", "listen-key")
	cmd.MarkFlagsMutuallyExclusive("password-file", "os-users")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		return logErrorAsJSON(env, cmd, f.logFormat, f.runAgent(ctx, env))
	})
	return cmd
}

func (f *agentFlags) addOSUsersFlag(flags *pflag.FlagSet) {
	flags.StringSliceVar(&f.osUsers, "os-users", nil,
		"other users of the system who need no password: `names` or numbers, separated by commas, or * for all")
}

func (f *agentFlags) addConsulFlags(flags *pflag.FlagSet) {
	flags.StringSliceVar(&f.consul.Datacenters, "consul-datacenters", []string{consul.DefaultDatacenter},
		"`names` that Consul clients use for the cluster, separated by commas; others are refused")
	flags.StringVar(&f.consul.Node, "consul-node", "",
		"`name` of the agent, under which it resumes Consul sessions after a restart (default: the host name)")
}

// protocolServer serves one protocol of the agent. Shutdown lets open requests finish until its context ends.
type protocolServer interface {
	Serve(net.Listener) error
	Shutdown(context.Context) error
	Collector() prometheus.Collector
}

func (f *agentFlags) runAgent(ctx context.Context, env *cli.Env) error {
	ctx, restore := cli.CancelOnSignal(ctx)
	defer restore()
	if f.logFormat != "text" && f.logFormat != logFormatJSON {
		return cli.UsageErrorf("--log-format %q: must be text or json", f.logFormat)
	}
	for _, address := range []string{f.httpAddr, f.redisAddr} {
		if err := f.listen.checkAddress(address, f.passwordFile != ""); err != nil {
			return err
		}
	}
	if err := f.checkJobQueues(); err != nil {
		return err
	}
	LimitMemory(0, env.LookupEnv)
	return f.serve(ctx, env, newLogger(env, config.Log{Format: f.logFormat}))
}

func (f *agentFlags) checkJobQueues() error {
	for i, name := range f.jobQueues {
		f.jobQueues[i] = strings.TrimSpace(name)
		if err := recipes.NewJobQueue(f.jobQueues[i]).Validate(); err != nil {
			return cli.UsageErrorf("--job-queues: %v", err)
		}
		if !utf8.ValidString(name) {
			return cli.UsageErrorf("--job-queues: %q is not UTF-8, which the label of a metric must be", name)
		}
	}
	if len(f.jobQueues) > 0 && f.adminAddr == "" {
		return cli.UsageErrorf("--job-queues needs --admin-listen, which serves the metrics")
	}
	return nil
}

// serve runs the agent until ctx ends.
func (f *agentFlags) serve(ctx context.Context, env *cli.Env, log *slog.Logger) error {
	monitor := agent.NewMonitor()
	if f.adminAddr != "" {
		listener, err := net.Listen("tcp", f.adminAddr)
		if err != nil {
			return fmt.Errorf("serve metrics: %w", err)
		}
		web := newAdminHTTPServer(monitor)
		defer web.Close()
		go web.Serve(listener) //nolint:errcheck // it always returns an error, after Close
		fmt.Fprintf(env.Stdout, "serving metrics and health checks at %s\n", listener.Addr())
	}
	users, err := f.connect(ctx, env, log, monitor)
	if err != nil {
		return err
	}
	defer users.Close()
	checks, err := f.listen.loadCertificate(log)
	if err != nil {
		return err
	}
	monitor.WatchCertificates(ctx, users, log, checks...)
	monitor.Register(agent.NewJobCollector(users.Default().Client, f.jobQueues))
	protocols := []struct {
		name, address string
		server        protocolServer
	}{
		{"our own and Consul's HTTP API", f.httpAddr, newHTTPServer(
			httpapi.NewHandler(users, httpapi.Options{Commands: env.TypedCommands, Timeout: f.timeout}),
			consul.NewHandlerWithOptions(users, f.consul), log)},
		{"the Redis protocol", f.redisAddr,
			redis.NewServer(users, redis.Options{Prefix: f.redisPrefix, Timeout: f.timeout, Logger: log})},
	}
	ended := make(chan error, len(protocols))
	for _, p := range protocols {
		defer func() {
			drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
			defer cancel()
			_ = p.server.Shutdown(drain) // the remaining programs see a broken connection
		}()
		if p.address == "" {
			continue
		}
		listener, err := f.listen.open(p.address)
		if err != nil {
			return err
		}
		monitor.Register(p.server.Collector())
		go func() { ended <- p.server.Serve(listener) }()
		fmt.Fprintf(env.Stdout, "serving %s at %s as user %q\n", p.name, listener.Addr(), users.Default().Name)
	}
	monitor.SetUsers(users)
	defer monitor.SetUsers(nil)
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		log.Info("stopping", "reason", context.Cause(ctx), "drain", drainTimeout)
		return nil
	}
}

func (f *agentFlags) connect(
	ctx context.Context, env *cli.Env, log *slog.Logger, monitor *agent.Monitor,
) (*agent.Users, error) {
	c := cli.ClientFlags{Env: env, Log: log, Timeout: f.timeout}
	c.SetSource(f.clusterFlags.Source())
	if _, err := c.LoadProfile(); err != nil {
		return nil, err
	}
	osUsers, err := osuser.NewSet(f.osUsers)
	if err != nil {
		return nil, cli.UsageErrorf("--os-users: %v", err)
	}
	accounts, err := f.readAccounts()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	users, err := agent.Connect(ctx, c.Source(), accounts,
		clients.WithTimeout(f.timeout), clients.WithLogger(log), clients.WithObserver(monitor.Observe))
	if err != nil {
		return nil, err
	}
	restrictToOSUsers(users, osUsers, log)
	_, err = users.Default().Client.Range(ctx, clients.Span{}, clients.Limit(1), clients.Stale)
	if err == nil && !users.RequiresSecret() && !f.isDev {
		log.Warn("every program that can connect has access to all keys: use a user of \"epaxos access add\"",
			"user", users.Default().Name)
	}
	return users, nil
}

// restrictToOSUsers makes the programs of all other users of the system need a secret.
func restrictToOSUsers(users *agent.Users, allowed osuser.Set, log *slog.Logger) {
	if !osuser.Supported && !users.RequiresSecret() {
		log.Warn("every user of this machine can connect without a password, because the system cannot tell them apart")
	}
	log = loglimit.New(log)
	users.RestrictAnonymous(func(c net.Conn) error {
		err := allowed.CheckPeer(c)
		if err == nil {
			return nil
		}
		if !users.HasSecrets() { // otherwise, the program may still log in
			log.Warn("refused a program: see --os-users", "error", err)
		}
		return fmt.Errorf("%w; start the agent with --os-users, or with --password-file", err)
	})
}

func (f *agentFlags) readAccounts() (accounts []agent.Account, err error) {
	if f.passwordFile != "" {
		secret, err := readSecret(f.passwordFile)
		if err != nil {
			return nil, fmt.Errorf("read the password: %w", err)
		}
		accounts = append(accounts, agent.Account{Secret: secret})
	}
	for _, user := range f.otherUserArgs {
		profile, file, ok := strings.Cut(user, "=")
		if !ok || profile == "" {
			return nil, cli.UsageErrorf(
				"--user %q: must be the path of a profile, \"=\", and the path of a file with a secret", user)
		}
		secret, err := readSecret(file)
		if err != nil {
			return nil, fmt.Errorf("read the secret for %s: %w", profile, err)
		}
		accounts = append(accounts, agent.Account{Secret: secret, Profile: profile})
	}
	return accounts, nil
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

// httpServer is the protocolServer for our own API and Consul's, which share an address.
type httpServer struct {
	*http.Server
	nativeAPI *httpapi.Handler
	consul    *consul.Handler
}

func newHTTPServer(own *httpapi.Handler, consul *consul.Handler, log *slog.Logger) httpServer {
	route := func(w http.ResponseWriter, r *http.Request) { // a ServeMux would redirect some keys of Consul
		if strings.HasPrefix(r.URL.Path, httpapi.Prefix) {
			own.ServeHTTP(w, r)
		} else {
			consul.ServeHTTP(w, r)
		}
	}
	web := &http.Server{
		Handler: http.HandlerFunc(route), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 10 * time.Minute,
		MaxHeaderBytes: 32 << 10, ErrorLog: stdlog.New(httpErrorLog{loglimit.New(log)}, "", 0),
	}
	return httpServer{web, own, consul}
}

func (s httpServer) Serve(l net.Listener) error {
	s.consul.ResumeSessions()
	return s.Server.Serve(s.consul.LimitConnections(s.Server, l, httpConnectionsMax))
}

func (s httpServer) Shutdown(drain context.Context) error {
	s.consul.Close()
	s.nativeAPI.Close()
	return cmp.Or(s.Server.Shutdown(drain), s.Close()) // Close ends the connections that are left
}

func (s httpServer) Collector() prometheus.Collector {
	return prometheus.CollectorFunc(func(to chan<- prometheus.Metric) {
		s.consul.Collector().Collect(to)
		s.nativeAPI.Collector().Collect(to)
	})
}

// httpErrorLog logs the errors of net/http under one message, so that the limit of the log applies to them.
type httpErrorLog struct{ log *slog.Logger }

func (l httpErrorLog) Write(text []byte) (int, error) {
	l.log.Warn("an HTTP connection has failed", "error", strings.TrimSpace(string(text)))
	return len(text), nil
}
