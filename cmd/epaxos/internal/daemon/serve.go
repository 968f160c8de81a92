package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/server"
)

func serveCommand(env *cli.Env) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "serve --join HOST:PORT,… --dir DIR",
		Short: "Run one replica",
		Long: `Runs one replica in the foreground. It prints one line when it listens, and logs
to standard error.

It needs a certificate and a directory. If the directory is empty, the replica
waits until "epaxos form" forms a cluster from all replicas of --join, or until
"epaxos member add" or "epaxos member replace" lets it into a running one.

Every setting in the configuration file is also a flag and an environment
variable: limits.queue is --limits-queue and EPAXOS_LIMITS_QUEUE. Flags override
the environment, which overrides the file. docs/configuration.md describes them.

SIGTERM, SIGINT and SIGHUP shut the replica down cleanly. Open requests get 5
seconds to finish. A second signal ends it at once, which loses no acknowledged
write.

The exit code is 0 after a clean shutdown, 1 after an error, and 6 if this
replica must never be started again. The error message says what to do.`,
		Example: "  epaxos serve --join a.example:7400,b.example:7400,c.example:7400 --dir data \\\n" +
			"      --tls-ca ca.pem --tls-cert cert.pem --tls-key key.pem\n" +
			"  epaxos serve --config cluster/n1/config.yaml --log-level debug --log-format json",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration `file` (default $"+cli.ConfigEnv+")")
	config.AddFlags(cmd.Flags())
	cli.AllowEmpty(cmd.Flags(), "join", "admin-os-users") // an empty list overrides that of the file
	for _, key := range config.Keys() {
		cli.SetFlagSection(cmd.Flags(), "Settings, which override the file", key.Flag())
	}
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		if env.OwnsProcess {
			raiseTimerSlack()
		}
		ctx, restore := cli.CancelOnSignal(ctx)
		defer restore()
		if file == "" {
			file, _ = env.LookupEnv(cli.ConfigEnv)
		}
		settings, err := config.Load(config.Source{File: file, Flags: cmd.Flags(), Env: env.LookupEnv})
		switch {
		case err != nil && file == "":
			err = fmt.Errorf("invalid configuration, and no file in --config or %s:\n%w", cli.ConfigEnv, err)
		case err != nil:
			err = fmt.Errorf("invalid configuration:\n%w", err)
		default:
			settings.Limits.Memory = LimitMemory(settings.Limits.Memory, env.LookupEnv)
			err = serveReplica(ctx, env, settings)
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

func serveReplica(ctx context.Context, env *cli.Env, settings config.Config) error {
	configuration := ServerConfig(settings)
	configuration.Logger = newLogger(env, settings.Log)
	configuration.LiveHeapBytes = liveHeapBytes
	for _, name := range env.UnknownVariables() {
		configuration.Logger.Warn("unknown setting in the environment: see docs/configuration.md", "name", name)
	}
	if memory := settings.Limits.Memory; memory > 0 && memory < config.MemoryMin { // only the default can be so low
		configuration.Logger.Warn("heavy load can exhaust the memory of this machine or container: give it more",
			"limits.memory", memory.String(), "needed", config.MemoryMin.String())
	}
	web, err := startAdmin(settings, configuration.Logger)
	if err != nil {
		return WithAdvice(err)
	}
	defer web.close()
	announce := sync.OnceFunc(func() { fmt.Fprintln(env.Stdout, "the replica is empty, and waits at", settings.Listen) })
	err = server.Join(ctx, configuration, func(reason string) {
		web.setNotReady(reason)
		announce()
	})
	if ctx.Err() != nil {
		configuration.Logger.Info("stopping", "reason", context.Cause(ctx))
		return nil
	}
	var replica *server.Server
	if err == nil {
		web.setNotReady(startingReason)
		replica, err = server.Open(configuration, env.StateMachine())
	}
	if err != nil {
		return WithAdvice(fmt.Errorf("start the replica: %w", err))
	}
	web.setReplica(replica)
	status := replica.Status()
	fmt.Fprintf(env.Stdout, "%s, replica %d, listens at %s\n", status.Name, status.Replica, settings.Listen)
	return WithAdvice(awaitReplicaStop(ctx, replica, configuration.Logger))
}

// awaitReplicaStop returns when a replica has stopped by itself, or has been shut down after the end of ctx.
func awaitReplicaStop(ctx context.Context, replica *server.Server, log *slog.Logger) error {
	select {
	case <-replica.Done():
		return fmt.Errorf("the replica has stopped: %w", replica.Close())
	case <-ctx.Done():
	}
	log.Info("stopping", "reason", context.Cause(ctx), "drain", drainTimeout)
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()
	if err := replica.Drain(drain); err != nil {
		log.Warn("some requests did not finish in time", "error", err)
	}
	if err := replica.Close(); err != nil {
		return fmt.Errorf("stop the replica: %w", err)
	}
	return nil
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
	"Replace it: start it with an empty directory, and run \"epaxos member replace NAME\". " +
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
	{server.ErrForeign, "What to do: correct dir, or tls.cert and tls.key. Each replica needs its own directory and " +
		"certificate.", false},
	{server.ErrFormat, "What to do: start the version of epaxos that wrote the directory. Nothing was changed.", false},
	{server.ErrProgram, "What to do: keep the directory, and start a program that fits it: see docs/commands.md.", false},
	{server.ErrRemoved, "What to do: this directory can never be used again, because its replica was removed or " +
		"replaced. Delete it, or use the directory of the replica that has replaced it. To bring this machine back, " +
		"start it with an empty directory (after a removal, also with a new certificate), and run the command that " +
		"\"epaxos check\" shows.", true},
	{server.ErrSuperseded, "What to do: the cluster was restored without this replica. Start it with an empty " +
		"directory, and run \"epaxos member add NAME\". If this directory has writes that you need, first see " +
		"\"The quorum is lost for good\" in docs/operations.md.", true},
	{server.ErrEmpty, "What to do: mount the disk that contains it, or correct dir. If this is a new replica, or its " +
		"disk is lost, start it with --join.", false},
	{server.ErrNoSpace, "What to do: free disk space, or move the directory to a larger disk, and start again. No " +
		"data is lost.", false},
	{syscall.EADDRINUSE, "What to do: stop the process that uses the address, or change listen or admin.listen. Is " +
		"this replica already running?", false},
	{syscall.EADDRNOTAVAIL, "What to do: correct listen or admin.listen. The address does not belong to this " +
		"machine.", false},
}
