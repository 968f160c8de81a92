package data

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const lockHelp = `Waits for the lock, runs the command, and releases the lock. Without a command, it
prints the fencing token and holds the lock until it is interrupted.

The command finds the name and the token in EPAXOS_LOCK_NAME and EPAXOS_LOCK_TOKEN.
Each holder gets a larger token. Pass it to the resource that the lock protects, and
have the resource reject smaller tokens than it has seen. Only this protects against
a holder that was paused, for example because the machine slept.

Any number of commands can hold a lock with --read. Every other holder of the same
name excludes them, and so does the leader of an election with that name.

The keys that begin with NAME/ belong to the lock. Choose a name that no other data uses.
If somebody deletes or overwrites the key of the holder, the lock is lost and the
command is stopped, but the next holder may already have begun.

The lock is lost if the cluster does not hear from this process for --ttl. All
processes that the command has started end before anyone else can get the lock: they
receive SIGTERM, and then SIGKILL. The same happens when the command ends, and when
epaxos itself receives a signal, even SIGKILL. After SIGINT, SIGTERM, SIGHUP or
SIGQUIT, they have 5 seconds. Processes that leave the process group (setsid) are not
stopped.

The exit code is that of the command, or 128 plus the number of the signal that ended
it; 126 or 127 if the command cannot run; 7 if the lock was lost; or 1 if --wait ended
before the lock was free. If the command itself can return 7 or 1, change its code:
epaxos lock NAME -- sh -c './nightly.sh || exit 100'`

// Shells also use these exit codes for commands that cannot be run.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
	exitSignalBase    = 128 // plus the number of the signal
)

// lockRunner contains the flags of "epaxos lock" and "epaxos elect", which hold a lock or a leadership in a
// recipes.Session.
type lockRunner struct {
	cli.ClientFlags
	ttl         cli.TTLFlag
	waitTimeout time.Duration
	readLock    bool // value of --read
	writeLock   bool // value of --write
}

func (r *lockRunner) addLockFlags(cmd *cobra.Command) {
	r.AddFlags(cmd, cli.TimeoutDefault)
	cli.MayExitWith(cmd, cli.ExitLockLost)
	cmd.Flags().Lookup("timeout").Usage = "time limit for connecting and for each request"
	r.ttl = leaseTTLFlag(recipes.TTLDefault)
	cmd.Flags().Var(&r.ttl, "ttl", "others can take over if the cluster does not hear from this process for this time")
	cmd.Flags().DurationVar(&r.waitTimeout, "wait", 0, "stop waiting after this time; 0 waits forever")
}

func lockCommand(env *cli.Env) *cobra.Command {
	r := &lockRunner{Env: env, Formats: cli.AllFormats}
	cmd := &cobra.Command{
		Use: "lock NAME [-- COMMAND…]", Short: "Run a command while holding a lock", GroupID: cli.GroupCoordination,
		Example: "  epaxos lock reports -- ./nightly.sh\n" +
			"  epaxos lock reports --wait 1s -- ./nightly.sh || echo \"already running elsewhere\"",
		Long: lockHelp + cli.ExitHelpSuffix,
		Args: cobra.MinimumNArgs(1),
	}
	r.addLockFlags(cmd)
	cmd.Flags().BoolVar(&r.writeLock, "write", false, "exclude all other holders, as is the default")
	cmd.Flags().BoolVar(&r.readLock, "read", false, "share the lock with other readers")
	cmd.MarkFlagsMutuallyExclusive("read", "write")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		if cmd.ArgsLenAtDash() == len(args) {
			return cli.UsageErrorf("no command follows --: leave it out to hold the lock until you interrupt it")
		}
		return r.withSession(ctx, func(ctx context.Context, s *recipes.Session) error {
			return r.runUnderLock(ctx, s, args[0], args[1:])
		})
	})
	return cmd
}

// withSession opens a session for f and closes it afterwards, which releases all locks that are still being held.
// Signals cancel the context of f.
func (r *lockRunner) withSession(ctx context.Context, f func(context.Context, *recipes.Session) error) error {
	access, err := r.LoadProfile()
	if err != nil {
		return err
	}
	dialCtx, cancelDial := context.WithTimeout(ctx, r.Timeout)
	defer cancelDial()
	client, err := r.Dial(dialCtx, access, clients.WithTimeout(r.Timeout))
	if err != nil {
		return err
	}
	defer client.Close() // we have all responses
	session, err := recipes.NewSession(dialCtx, client, r.ttl.TTL)
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), r.Timeout)
		defer cancel()
		if session.Err() != nil {
			cancel() // the lease has ended, or will end soon
		}
		_ = session.Close(ctx) // if this fails, the lease expires
	}()
	interrupted, stop := signal.NotifyContext(ctx, append(cli.TerminationSignals(), syscall.SIGQUIT)...)
	defer stop()
	return f(interrupted, session)
}

// runUnderLock acquires the lock, runs the command and releases the lock. Without a command, it prints the token and
// holds the lock until a signal arrives.
func (r *lockRunner) runUnderLock(ctx context.Context, s *recipes.Session, name string, command []string) error {
	lock, err := r.acquire(ctx, s, name)
	if err != nil {
		return r.acquireError(ctx, err)
	}
	if len(command) == 0 {
		if err := r.printToken(&kvjson.Lock{Name: name, Token: lock.Token()}); err != nil {
			return err
		}
		return r.holdUntilSignal(ctx, lock, lock.Unlock)
	}
	vars := append(os.Environ(), cli.LockNameEnv+"="+name, fmt.Sprintf("%s=%d", cli.LockTokenEnv, lock.Token()))
	code, err := r.runChild(ctx, lock.Lost(), vars, command)
	if lost := lock.Err(); lost != nil {
		return &cli.ExitError{
			Code: cli.ExitLockLost, Err: errors.Join(err, fmt.Errorf("lost the lock while the command ran: %w", lost)),
		}
	}
	releaseCtx, cancel := context.WithTimeout(context.Background(), r.Timeout)
	defer cancel()
	if unlockErr := lock.Unlock(releaseCtx); errors.Is(unlockErr, recipes.ErrLost) {
		return &cli.ExitError{Code: cli.ExitLockLost, Err: unlockErr}
	}
	if code != cli.ExitOK || err != nil {
		return &cli.ExitError{Code: code, Err: err}
	}
	return nil
}

func (r *lockRunner) acquire(ctx context.Context, s *recipes.Session, name string) (*recipes.Lock, error) {
	if r.waitTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.waitTimeout)
		defer cancel()
	}
	switch {
	case r.readLock:
		return recipes.NewRWMutex(s, name).RLock(ctx)
	case r.writeLock:
		return recipes.NewRWMutex(s, name).Lock(ctx)
	}
	return recipes.NewMutex(s, name).Lock(ctx)
}

// acquireError returns the error for a lock or leadership that we did not get.
func (r *lockRunner) acquireError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil: // interrupted
		return &cli.ExitError{Code: exitSignalBase + int(syscall.SIGINT)}
	case errors.Is(err, recipes.ErrLost):
		return &cli.ExitError{Code: cli.ExitLockLost, Err: err}
	case errors.Is(err, context.DeadlineExceeded):
		return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("still held by others after %v: %w", r.waitTimeout, err)}
	}
	return err
}

// lockOrLeadership is a lock or a leadership.
type lockOrLeadership interface {
	Lost() <-chan struct{}
	Err() error
}

// holdUntilSignal waits until a signal cancels ctx, and then calls release. If the lock or leadership is lost first, it
// fails with ExitLockLost.
func (r *lockRunner) holdUntilSignal(
	ctx context.Context, held lockOrLeadership, release func(context.Context) error,
) error {
	select {
	case <-held.Lost():
		return &cli.ExitError{Code: cli.ExitLockLost, Err: held.Err()}
	case <-ctx.Done():
	}
	releaseCtx, cancel := context.WithTimeout(context.Background(), r.Timeout)
	defer cancel()
	err := release(releaseCtx)
	if errors.Is(err, recipes.ErrLost) {
		return &cli.ExitError{Code: cli.ExitLockLost, Err: err}
	}
	return err
}

func (r *lockRunner) printToken(s *kvjson.Lock) error {
	switch r.Output {
	case cli.FormatJSON:
		return cli.PrintJSON(r.Env.Stdout, s)
	case cli.FormatRaw:
		_, err := fmt.Fprintln(r.Env.Stdout, s.Token)
		return err
	default:
	}
	table := cli.NewTable(r.Env.Stdout, "NAME", "TOKEN")
	table.AddRow(cli.Printable([]byte(s.Name)), s.Token)
	return table.Flush()
}
