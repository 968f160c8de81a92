package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/identity"
)

func accessCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "access",
		Short: "Manage users and their permissions",
		Long: `Manages users. The certificate of a client contains the name of its user. A new cluster
has one user, the administrator "admin".`,
		GroupID: cli.GroupCluster,
	}
	cmd.AddCommand(
		accessAddCommand(env), cli.MarkReadOnly(accessListCommand(env)), accessRemoveCommand(env), accessConfirmCommand(env),
	)
	return cmd
}

func accessAddCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	var user clients.User
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user, or change the permissions of a user",
		Long: `Adds a user. If the user exists, this replaces the rights. If the user loses a right, its
sessions, leases and snapshots end.

Users may read the keys with a prefix of --read or --write, and write those with one of
--write. An empty prefix means all keys. A range must be within a single prefix.

Two rights are narrower. With --call COMMAND=PREFIX, the user may call one of your commands
on the keys with that prefix, and gets its result, but cannot read or write these keys in
any other way. With --backup, the user may run "epaxos snapshot save", and change nothing.
A backup contains all keys.

The user needs a certificate, from "epaxos certificate issue" or your own authority. If
your profile is in a directory of "epaxos init", this command creates the certificate and a
profile there.` + cli.ExitHelpSuffix,
		Example: "  epaxos access add nightly --backup\n" +
			"  epaxos access add meter --call consume=customers/\n" +
			"  epaxos access add shop --write shop/ --read config/\n" +
			"  epaxos put shop/1 open --profile cluster/shop.yaml",
		Args: cli.OneArg(identity.CheckName),
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	addRightsFlags(cmd.Flags(), &user)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		user.Name = args[0]
		prefixes := slices.Concat(user.Read, user.Write)
		for _, right := range user.Calls {
			prefixes = append(prefixes, right.Prefix)
		}
		if user.Admin == (len(prefixes) > 0 || user.Backup) { // without any right, SetUser would remove the user
			return cli.UsageErrorf("use either --read, --write, --call and --backup, or --admin, which includes them all")
		}
		for _, prefix := range prefixes {
			c.WarnAboutPrefix(prefix)
		}
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			warnAboutUnknownCommands(ctx, c, client, user.Calls)
			if c.Output != cli.FormatJSON {
				return addUser(ctx, c, client, user, env.Stdout)
			}
			if err := addUser(ctx, c, client, user, env.Stderr); err != nil {
				return err
			}
			return cli.PrintJSON(env.Stdout, user)
		})
	})
	return cmd
}

func addRightsFlags(flags *pflag.FlagSet, user *clients.User) {
	flags.StringArrayVar(&user.Read, "read", nil, "`prefix` of keys to read; repeat it for several")
	flags.StringArrayVar(&user.Write, "write", nil, "`prefix` of keys to read and write; repeat it for several")
	cli.AllowEmpty(flags, "read", "write")
	cli.RepeatedFunc(flags, "call", "`command=prefix` that the user may call on such keys; repeat it for several",
		func(text string) error {
			command, prefix, hasPrefix := strings.Cut(text, "=")
			if command == "" || !hasPrefix {
				return errors.New("need COMMAND=PREFIX, because the caller chooses the keys; COMMAND= means all keys")
			}
			user.Calls = append(user.Calls, clients.CallRight{Command: command, Prefix: prefix})
			return nil
		})
	flags.BoolVar(&user.Backup, "backup", false, "allow saving backups, which contain all keys")
	flags.BoolVar(&user.Admin, "admin", false, "full access, including changes of members and users, and backups")
	flags.Func("quota", "`size` of the keys and values under --write and --call, such as 10GiB (default: no limit)",
		func(text string) error {
			size, err := config.ParseBytes(text)
			user.Quota = uint64(size)
			if err == nil && size == 0 {
				return errors.New("must be above 0: leave it out for no limit, or use --read for no writes")
			}
			return err
		})
}

// warnAboutUnknownCommands helps with a misspelled name. It refuses nothing, because a right may be granted before its
// command is deployed.
func warnAboutUnknownCommands(
	ctx context.Context, c *cli.ClientFlags, client *clients.Client, rights []clients.CallRight,
) {
	if len(rights) == 0 {
		return
	}
	status, err := cli.FetchStatus(ctx, client, 0)
	for _, right := range rights {
		if err == nil && !slices.Contains(status.Commands, right.Command) {
			c.Warn(fmt.Sprintf("%s has no command %q; \"epaxos status\" lists its commands", status.Name, right.Command))
		}
	}
}

// addUser sets the rights of a user, and tells out about its certificate.
func addUser(ctx context.Context, c *cli.ClientFlags, client *clients.Client, user clients.User, out io.Writer) error {
	if dir := filepath.Dir(c.Profile); c.Profile != "" && bootstrap.IsClusterDir(dir) {
		return addUserWithCertificate(ctx, out, client, dir, user)
	}
	if err := client.Admin().SetUser(ctx, user); err != nil {
		return err
	}
	fmt.Fprintf(out, "these rights apply to certificates for %s\n", identity.Name{Cluster: c.Cluster, Client: user.Name})
	return nil
}

// addUserWithCertificate sets the rights of a user, and makes sure that it has a valid certificate in the directory of
// a cluster.
func addUserWithCertificate(
	ctx context.Context, out io.Writer, client *clients.Client, clusterDir string, user clients.User,
) error {
	// The certificate can be created first, because it is useless without any rights.
	file, created, err := bootstrap.NewUser(clusterDir, user.Name)
	if err != nil {
		return fmt.Errorf("create a certificate for user %q: %w", user.Name, err)
	}
	if err := client.Admin().SetUser(ctx, user); err != nil {
		return err
	}
	replaced, err := replaceRevokedCertificate(ctx, client, clusterDir, user.Name)
	if err != nil {
		return fmt.Errorf("user %q has the rights, but may need a new certificate: %w", user.Name, err)
	}
	if created {
		fmt.Fprintf(out, "created %s and %s\n", file, filepath.Join(clusterDir, user.Name))
	} else if replaced {
		fmt.Fprintf(out, "replaced the revoked key and certificate in %s\n", filepath.Join(clusterDir, user.Name))
	}
	return nil
}

// replaceRevokedCertificate gives a user a new key and certificate if a removal has revoked those in clusterDir.
func replaceRevokedCertificate(
	ctx context.Context, client *clients.Client, clusterDir, name string,
) (replaced bool, err error) {
	users, err := client.Admin().Users(ctx)
	// If the caller may no longer list the users, it has just changed its own rights, so its certificate is valid.
	if errors.Is(err, clients.ErrForbidden) {
		return false, nil
	}
	at := slices.IndexFunc(users, func(u clients.User) bool { return u.Name == name })
	if at < 0 || users[at].NotBefore.IsZero() {
		return false, err
	}
	// Wait for NotBefore. The times in certificates are whole seconds, so the new one is not yet valid in the second of
	// the removal. It is dated by the cluster, whatever our clock says.
	time.Sleep(min(time.Until(users[at].NotBefore), time.Second))
	return bootstrap.ReplaceRevokedUserCert(clusterDir, name, users[at].NotBefore)
}

func accessListCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List all users and their permissions",
		Long:  "Lists all users, their permissions, and how much of their quotas they have used." + cli.ExitHelpSuffix,
		Args:  cobra.NoArgs,
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			users, err := client.Admin().Users(ctx)
			if err != nil {
				return err
			}
			status, err := cli.FetchStatus(ctx, client, 0)
			if err != nil {
				return err
			}
			return printUsers(c, users, status.Quotas)
		})
	})
	return cmd
}

func accessConfirmCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use:   "confirm",
		Short: "Give the users of a restored backup their access",
		Long: `After a restore, only the administrator who has run it has access. The backup lacks the
removals that came after it, so a stolen key could work again. Repeat these removals with
"epaxos access remove", and then confirm the remaining users. Their clients continue by
themselves.` + cli.ExitHelpSuffix,
		Args: cobra.NoArgs,
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			users, err := client.Admin().ConfirmUsers(ctx)
			if err != nil {
				return err
			}
			return printUsers(c, users, nil)
		})
	})
	return cmd
}

const confirmAdvice = "The users of the backup have no access yet, because it lacks later removals.\n" +
	"Repeat those with \"epaxos access remove\", and then run \"epaxos access confirm\".\n"

// listedUser is the JSON output of a user.
type listedUser struct {
	clients.User
	QuotaUsed *uint64 `json:"quota_used,omitempty"`
}

func withQuotaUsage(users []clients.User, quotas []clients.QuotaStatus) []listedUser {
	listed := make([]listedUser, len(users))
	for i, u := range users {
		listed[i].User = u
		if at := slices.IndexFunc(quotas, func(q clients.QuotaStatus) bool { return q.User == u.Name }); at >= 0 {
			listed[i].QuotaUsed = &quotas[at].UsedBytes
		}
	}
	return listed
}

func printUsers(c *cli.ClientFlags, users []clients.User, quotas []clients.QuotaStatus) error {
	if slices.ContainsFunc(users, func(u clients.User) bool { return u.Unconfirmed }) {
		defer fmt.Fprint(c.Env.Stderr, confirmAdvice)
	}
	if c.Output == cli.FormatJSON {
		return cli.PrintJSON(c.Env.Stdout, withQuotaUsage(users, quotas))
	}
	return printUserTable(c.Env, users, quotas...)
}

func printUserTable(env *cli.Env, users []clients.User, quotas ...clients.QuotaStatus) error {
	head := []string{"USER", "ADMIN", "READ", "WRITE", "QUOTA"}
	if slices.ContainsFunc(users, func(u clients.User) bool { return u.Backup || len(u.Calls) > 0 }) {
		head = append(head, "OTHER RIGHTS")
	}
	t := cli.NewTable(env.Stdout, head...)
	for _, u := range withQuotaUsage(users, quotas) {
		quota := "-"
		if u.Quota > 0 {
			quota = config.Bytes(u.Quota).String()
		}
		if u.Quota > 0 && u.QuotaUsed != nil {
			quota += fmt.Sprintf(", %s used (%.0f%%)", formatBytes(*u.QuotaUsed), 100*float64(*u.QuotaUsed)/float64(u.Quota))
		}
		cells := []any{
			u.Name, yesOrDash(u.Admin), formatPrefixes(u.Read), formatPrefixes(u.Write), quota, formatNarrowRights(&u.User),
		}
		t.AddRow(cells[:len(head)]...)
	}
	return t.Flush()
}

func formatNarrowRights(u *clients.User) string {
	var rights []string
	if u.Backup {
		rights = append(rights, "backup")
	}
	for _, right := range u.Calls {
		rights = append(rights, fmt.Sprintf("call %s=%q", cli.Sanitize(right.Command), right.Prefix))
	}
	return cmp.Or(strings.Join(rights, ", "), "-")
}

func yesOrDash(b bool) string {
	if b {
		return "yes"
	}
	return "-"
}

func formatPrefixes(all []string) string {
	if len(all) == 0 {
		return "-"
	}
	quoted := make([]string, len(all))
	for i, prefix := range all {
		quoted[i] = fmt.Sprintf("%q", prefix)
	}
	return strings.Join(quoted, " ")
}

func accessRemoveCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a user",
		Long: `Removes a user, and revokes all certificates that were issued for it so far. They stay
revoked if the name is added again. Each replica disconnects the user as soon as it has
executed the change. The user's sessions, leases and snapshots end, and its locks are
free after about ten seconds.` + cli.ExitHelpSuffix,
		Args: cli.OneArg(identity.CheckName),
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			return client.Admin().SetUser(ctx, clients.User{Name: args[0]})
		})
	})
	return cmd
}
