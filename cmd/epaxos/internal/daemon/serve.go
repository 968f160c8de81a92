package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/internal/httpguard"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/admin"
)

// drainTimeout is how long we wait for open requests when the replica is being shut down.
const drainTimeout = 5 * time.Second

// configEnv is the variable with the name of the configuration file. It is used if --config is not set.
const configEnv = "EPAXOS_CONFIG"

func serveCommand(env *cli.Env) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "serve --config FILE",
		Short: "Run one replica",
		Long: `Runs one replica in the foreground. It prints one line when it listens, and logs
to standard error.

Every setting in the configuration file is also a flag and an environment
variable: limits.queue is --limits-queue and EPAXOS_LIMITS_QUEUE. Flags override
the environment, which overrides the file. docs/configuration.md describes them.

SIGTERM, SIGINT and SIGHUP shut the replica down cleanly. Open requests get 5
seconds to finish. A second signal ends it at once, which loses no acknowledged
write.

The exit code is 0 after a clean shutdown, 1 after an error, and 6 if this
replica must never be started again. The error message says what to do.`,
		Example: "  epaxos serve --config cluster/n1/config.yaml\n" +
			"  epaxos serve --config cluster/n1/config.yaml --log-level debug --log-format json",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration `file` that init created (default $"+configEnv+")")
	config.AddFlags(cmd.Flags())
	for _, key := range config.Keys() {
		cli.SetFlagSection(cmd.Flags(), "Settings, which override the file", key.Flag())
	}
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		ctx, restore := cli.CancelOnSignal(ctx)
		defer restore()
		if file == "" {
			file, _ = env.LookupEnv(configEnv)
		}
		settings, err := config.Load(config.Source{File: file, Flags: cmd.Flags(), Env: env.LookupEnv})
		switch {
		case err != nil && file == "":
			err = fmt.Errorf("no configuration file: set --config or %s. Without a file:\n%w", configEnv, err)
		case err != nil:
			err = fmt.Errorf("invalid configuration:\n%w", err)
		default:
			settings.Limits.Memory = LimitMemory(settings.Limits.Memory, env.LookupEnv)
			err = serve(ctx, env, settings)
		}
		return logErrorAsJSON(env, cmd, settings.Log.Format, err)
	})
	return cmd
}

// logErrorAsJSON writes the error to the log if the log format is JSON, so that the same parser can read all output.
func logErrorAsJSON(env *cli.Env, cmd *cobra.Command, format string, err error) error {
	if format == "" { // the configuration is invalid
		format, _ = env.LookupEnv("EPAXOS_LOG_FORMAT")
		if flag := cmd.Flags().Lookup("log-format"); flag.Changed {
			format = flag.Value.String()
		}
	}
	if err == nil || format != logFormatJSON {
		return err
	}
	newLogger(env, config.Log{Format: logFormatJSON}).Error(err.Error())
	if failed, ok := errors.AsType[*cli.ExitError](err); ok {
		return &cli.ExitError{Code: failed.Code}
	}
	return &cli.ExitError{Code: cli.ExitFailed}
}

// ServerConfig converts settings to the configuration of a replica.
var ServerConfig = hooks.ServerConfig.(func(config.Config) server.Config)

func serve(ctx context.Context, env *cli.Env, settings config.Config) error {
	configuration := ServerConfig(settings)
	configuration.Logger = newLogger(env, settings.Log)
	for _, name := range config.UnknownVariables(env.Environ, configEnv, cli.ProfileEnv, cli.EndpointsEnv, cli.HistoryEnv) {
		configuration.Logger.Warn("unknown setting in the environment: see docs/configuration.md", "name", name)
	}
	replica, err := server.Open(configuration, kv.Machine{})
	if err != nil {
		return WithAdvice(fmt.Errorf("start replica %d: %w", settings.Replica, err))
	}
	warnIgnoredSettings(configuration.Logger, settings, replica.Status().Members)
	if address := settings.AdminAddress(); address != "" {
		stop, err := serveAdmin(replica, address, settings.Admin.PProf)
		switch {
		case err == nil:
			defer stop()
		case settings.Admin.Listen == config.AdminAuto:
			configuration.Logger.Warn("no metrics and health checks: set admin.listen to a free address", "error", err)
		default:
			return errors.Join(WithAdvice(err), replica.Close())
		}
	}
	fmt.Fprintf(env.Stdout, "replica %d of cluster %s listens at %s\n",
		settings.Replica, settings.Cluster, settings.Listen)
	select {
	case <-replica.Done():
		return WithAdvice(fmt.Errorf("replica %d stopped: %w", settings.Replica, replica.Close()))
	case <-ctx.Done():
	}
	configuration.Logger.Info("stopping", "reason", context.Cause(ctx), "drain", drainTimeout)
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()
	if err := replica.Drain(drain); err != nil {
		configuration.Logger.Warn("some requests did not finish in time", "error", err)
	}
	if err := replica.Close(); err != nil {
		return WithAdvice(fmt.Errorf("stop replica %d: %w", settings.Replica, err))
	}
	return nil
}

const adminConnectionsMax = 128

// serveAdmin serves metrics and health checks until stop is called.
func serveAdmin(replica *server.Server, address string, profiles bool) (stop func(), err error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("serve metrics: %w", err)
	}
	local := listener.Addr().(*net.TCPAddr).IP.IsLoopback()
	web := &http.Server{
		Handler:           admin.Handler(replica, admin.Options{Details: local, PProf: profiles}),
		ConnState:         httpguard.LimitConns(adminConnectionsMax),
		ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
	}
	go web.Serve(listener)             //nolint:errcheck // it always returns an error, after stop
	return func() { web.Close() }, nil // an error of Close does not affect the replica
}

// warnIgnoredSettings logs settings that only apply to the first epoch, if the cluster has changed them since then.
func warnIgnoredSettings(log *slog.Logger, settings config.Config, members clients.Members) {
	for _, s := range []struct {
		name             string
		configured, real int
	}{{"f", settings.F, members.F}, {"e", settings.E, members.E}} {
		if members.Epoch > 1 && s.configured != config.Auto && s.configured != s.real {
			log.Warn("this setting is ignored, because the members of the cluster have changed: use \"epaxos member set\"",
				"name", s.name, "configured", s.configured, "in_force", s.real)
		}
	}
}

const logFormatJSON = "json"

func newLogger(env *cli.Env, settings config.Log) *slog.Logger {
	options := &slog.HandlerOptions{Level: settings.Level}
	if settings.Format == logFormatJSON {
		return slog.New(slog.NewJSONHandler(env.Stderr, options))
	}
	return slog.New(slog.NewTextHandler(env.Stderr, options))
}

// WithAdvice appends the operator's advice from adviceByError to a known error. If the replica must never be started
// again, the result has the exit code ExitRetired.
func WithAdvice(err error) error {
	for _, known := range adviceByError {
		if !errors.Is(err, known.fault) {
			continue
		}
		err = fmt.Errorf("%w\n%s", err, known.text)
		if known.retired {
			return &cli.ExitError{Code: cli.ExitRetired, Err: err}
		}
		return err
	}
	return err
}

const retireAdvice = "Never start this replica again, neither on this directory nor on a copy, " +
	"because it may have lost votes that others rely on. " +
	"Replace it: run \"epaxos member replace ID --addr HOST:PORT\" where you ran \"epaxos init\". " +
	"The cluster keeps working meanwhile, as long as a quorum of replicas is up."

var adviceByError = []struct {
	fault   error
	text    string
	retired bool // whether the replica must never be started again
}{
	{server.ErrDataLost, "What to do: " + retireAdvice, true},
	{server.ErrDamaged, "What to do: check the disk. " + retireAdvice, true},
	{server.ErrDiverged, "What to do: keep the directory, and report a bug. " + retireAdvice, true},
	{server.ErrRetired, "What to do: " + retireAdvice, true},
	{server.ErrForeign, "What to do: correct dir, or replica, cluster and incarnation, in the configuration. Each " +
		"replica needs its own directory and configuration.", false},
	{server.ErrFormat, "What to do: start the version of epaxos that wrote the directory. Nothing was changed.", false},
	{server.ErrOtherMembers, "What to do: in the configuration, set members to the voters of the first epoch, even if " +
		"the members have changed since. Nothing was changed.", false},
	{server.ErrRemoved, "What to do: nothing. You can delete its directory. To add a replica, run \"epaxos member " +
		"add\", which creates a new one.", true},
	{server.ErrEmpty, "What to do: mount the disk that contains it, or correct dir. If the data is lost, run " +
		"\"epaxos member replace\". Do not create an empty directory: the replica would break its promises.", false},
	{server.ErrNoSurvivor, "What to do: use the directory of another replica. Nothing was changed.", false},
	{server.ErrNoSpace, "What to do: free disk space, or move the directory to a larger disk, and start again. No " +
		"data is lost.", false},
	{syscall.EADDRINUSE, "What to do: stop the process that uses the address, or change listen or admin.listen. Is " +
		"this replica already running?", false},
	{syscall.EADDRNOTAVAIL, "What to do: correct listen or admin.listen. The address does not belong to this " +
		"machine.", false},
}
