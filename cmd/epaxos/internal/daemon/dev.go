package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/agent/redis"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/server"
)

const devListenDefault = "127.0.0.1:7400"

const devHelp = `With --dev, it runs a cluster of one replica for application development, which
needs no configuration and only listens on loopback. It also serves HTTP, Redis
and Consul clients, and other commands find it without flags. The data stays in
~/.local/share/epaxos/dev, or in --dir. Settings in the environment are ignored.
On Linux, only you and the users in --os-users can use these ports. Elsewhere,
every user of the machine can.`

// devOnlyFlagNames lists the flags that require --dev, and devFlagNames all that may be used with it.
var (
	devOnlyFlagNames = []string{"http", "redis", "os-users", "consul-datacenters", "consul-node"}
	devFlagNames     = append([]string{"dev", "dir", "listen", "log-level", "log-format"}, devOnlyFlagNames...)
)

// withDevMode adds the flag --dev to the command "serve".
func withDevMode(env *cli.Env, cmd *cobra.Command) *cobra.Command {
	var dev bool
	agent := agentFlags{redisPrefix: redis.DefaultPrefix, timeout: cli.TimeoutDefault, isDev: true}
	flags := cmd.Flags()
	flags.BoolVar(&dev, "dev", false, "run one replica for application development, without any set-up")
	flags.StringVar(&agent.httpAddr, "http", "127.0.0.1:8500", "`host:port` for the HTTP APIs; empty disables it")
	flags.StringVar(&agent.redisAddr, "redis", "127.0.0.1:6379", "`host:port` for the Redis protocol; empty disables it")
	cli.AllowEmpty(flags, "http", "redis")
	agent.addOSUsersFlag(flags)
	agent.addConsulFlags(flags)
	cli.SetFlagSection(flags, "Development", append([]string{"dev"}, devOnlyFlagNames...)...)
	cmd.Long += "\n\n" + devHelp
	cmd.Example = "  epaxos serve --dev\n" + cmd.Example
	runReplica := cmd.RunE
	runDev := cli.RunFunc(func(ctx context.Context, _ []string) error {
		return logErrorAsJSON(env, cmd, flags.Lookup("log-format").Value.String(), serveDev(ctx, env, flags, agent))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case dev:
			return runDev(cmd, args)
		case slices.ContainsFunc(devOnlyFlagNames, flags.Changed):
			return cli.UsageErrorf("--%s require --dev: otherwise, use \"epaxos agent\"",
				strings.Join(devOnlyFlagNames, ", --"))
		}
		return runReplica(cmd, args)
	}
	return cmd
}

// serveDev runs a replica and an agent until a signal arrives or one of them fails.
func serveDev(ctx context.Context, env *cli.Env, flags *pflag.FlagSet, agent agentFlags) error {
	if err := checkDevFlags(flags); err != nil {
		return err
	}
	dir := cmp.Or(flags.Lookup("dir").Value.String(), env.DevDir())
	if dir == "" {
		return cli.UsageErrorf("there is no home directory for the data: set --dir")
	}
	settings, err := loadDevSettings(dir, flags)
	if err != nil {
		return err
	}
	settings.Admin.OSUsers = append(settings.Admin.OSUsers, agent.osUsers...)
	settings.Limits.Memory = LimitMemory(settings.Limits.Memory, env.LookupEnv)
	_, agent.clusterFlags.Profile = bootstrap.DevFiles(dir)
	fmt.Fprintf(env.Stdout, "for development only: the data is in %s, and is not replicated\n", dir)
	if dir == env.DevDir() {
		fmt.Fprintln(env.Stdout, "try it: epaxos put colour blue")
	} else {
		fmt.Fprintf(env.Stdout, "try it: epaxos put colour blue --profile %s\n", agent.clusterFlags.Profile)
	}

	// The variables of this user may describe another cluster.
	isolated := *env
	isolated.LookupEnv, isolated.Environ = func(string) (string, bool) { return "", false }, nil
	// The replica stops after the agent, whose open requests need it.
	replicaCtx, stopReplica := context.WithCancel(context.WithoutCancel(ctx))
	agentCtx, stopAgent := cli.CancelOnSignal(ctx)
	replicaErr := make(chan error, 1)
	go func() {
		replicaErr <- serveReplica(replicaCtx, &isolated, settings)
		stopAgent()
	}()
	agentLog := settings.Log
	if agentLog.Level == slog.LevelInfo { // that the agent has found the replica in its own process is no news
		agentLog.Level = slog.LevelWarn
	}
	err = agent.serve(agentCtx, &isolated, newLogger(env, agentLog))
	switch {
	case agentCtx.Err() != nil:
		err = nil // it was still connecting
	case errors.Is(err, syscall.EADDRINUSE):
		err = fmt.Errorf("%w\nWhat to do: set --redis or --http to another address, or to \"\" to disable it", err)
	}
	stopReplica()
	if err = cmp.Or(<-replicaErr, err); errors.Is(err, server.ErrProgram) {
		return fmt.Errorf("%w\nTo develop with new data instead, delete %s or use another --dir", err, dir)
	}
	return err
}

func checkDevFlags(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		isAddr := f.Name == "listen" || f.Name == "http" || f.Name == "redis"
		switch value := f.Value.String(); {
		case !slices.Contains(devFlagNames, f.Name):
			err = cli.UsageErrorf("--%s cannot be used with --dev", f.Name)
		case isAddr && value != "" && !isLoopback(value):
			err = cli.UsageErrorf("--%s %s: --dev only listens on loopback; use 127.0.0.1:PORT", f.Name, value)
		}
	})
	return err
}

func isLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip, _ := netip.ParseAddr(host)
	return ip.IsLoopback() || host == "localhost"
}

// loadDevSettings returns the settings of the replica in dir. It creates the replica if there is none.
func loadDevSettings(dir string, flags *pflag.FlagSet) (config.Config, error) {
	file, _ := bootstrap.DevFiles(dir)
	listen := devListenDefault
	if flags.Changed("listen") {
		listen = flags.Lookup("listen").Value.String()
	}
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		if _, err := bootstrap.Init(bootstrap.Options{Dir: dir, Addrs: []string{listen}}); err != nil {
			return config.Config{}, err
		}
	}
	logFlags := pflag.NewFlagSet("", pflag.ContinueOnError)
	logFlags.AddFlag(flags.Lookup("log-level"))
	logFlags.AddFlag(flags.Lookup("log-format"))
	settings, err := config.Load(config.Source{File: file, Flags: logFlags})
	switch {
	case err != nil:
		return settings, fmt.Errorf("invalid configuration:\n%w", err)
	case !isLoopback(settings.Listen):
		return settings, fmt.Errorf("%s listens at %s, but --dev only listens on loopback: use another --dir",
			file, settings.Listen)
	case flags.Changed("listen") && listen != settings.Listen:
		return settings, fmt.Errorf("the replica in %s has the address %s: omit --listen, or use another --dir",
			dir, settings.Listen)
	}
	return settings, nil
}
