package erasure

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	redigo "github.com/gomodule/redigo/redis"
	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/agent/httpapi"
	"github.com/epaxos/epaxos/agent/redis"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/admin"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/data"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server"
	adminpages "github.com/epaxos/epaxos/server/admin"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// patience is the timeout of requests. It is long enough for an overloaded machine.
const patience = time.Minute

const (
	adminUser  = "admin"
	shopUser   = "shop"
	readerUser = "reader" // may read the shop, and write elsewhere
)

var userNames = []string{adminUser, shopUser, readerUser}

var restrictedUsers = []clients.User{
	{Name: shopUser, Write: []string{shopPrefix, ".consul/shop/"}},
	{Name: readerUser, Read: []string{shopPrefix}, Write: []string{"reader/", ".consul/reader/"}},
}

// site is a running cluster with an agent, and the clients of all users.
type site struct {
	t        *testing.T
	cluster  *servertest.Cluster
	members  []*member // the voters come first
	profiles map[string]string
	clients  map[string]*clients.Client // each user stays at another voter, which serves its history and its watches
	shells   map[string]*cli.SharedClient
	agentURL string
	redis    map[string]redigo.Conn
	stop     func()
}

// member is a replica.
type member struct {
	id      clients.ReplicaID
	isVoter bool
	pages   http.Handler
}

func newSite(t *testing.T, voters int) *site {
	s := &site{t: t, cluster: servertest.NewCluster(t, voters), redis: map[string]redigo.Conn{}}
	s.cluster.Machine = commands.Machine(order)
	s.profiles = map[string]string{adminUser: s.cluster.Profile}
	for _, u := range restrictedUsers {
		file, _, err := bootstrap.NewUser(s.cluster.Dir, u.Name)
		require.NoError(t, err)
		s.profiles[u.Name] = file
	}
	return s
}

// startSite starts some voters and a learner. The administrator stays at the voter with the index home.
func startSite(t *testing.T, voters, home int) *site {
	s := newSite(t, voters)
	s.cluster.StartAll()
	learner := s.cluster.StartEmpty(s.cluster.NewReplica("standby"))
	client := s.cluster.Dial(t.Context(), clients.WithTimeout(patience))
	for _, u := range restrictedUsers {
		require.NoError(t, client.Admin().SetUser(t.Context(), u))
	}
	must(client.Admin().AddMember(t.Context(), "standby", nil))(t)
	learner.Await()
	s.connect(client, home)
	return s
}

// restoreSite restores a backup into one voter, and waits until the leases of the backup have ended.
func restoreSite(t *testing.T, backup io.Reader) *site {
	s := newSite(t, 1)
	s.cluster.Wipe(0)
	empty := s.cluster.StartEmpty(0)
	access := must(profile.Load(s.cluster.Profile))(t)
	options := server.FormOptions{Endpoints: access.Endpoints, TLS: access.TLS, BackupReader: backup, ConfirmUsers: true}
	must(server.Form(t.Context(), options))(t)
	empty.Await()
	client := s.cluster.Dial(t.Context(), clients.WithTimeout(patience))
	poll.Until(t, "the leases to end", func() (error, bool) {
		for _, err := range client.Leases(t.Context()) {
			return err, false
		}
		return nil, true
	})
	s.connect(client, 0)
	return s
}

// connect connects the users, and starts the agent.
func (s *site) connect(first *clients.Client, home int) {
	t, ctx := s.t, s.t.Context()
	voters := len(must(first.Admin().Members(ctx))(t).Voters)
	first.Close()
	for i, replica := range s.cluster.Servers {
		pages := adminpages.Handler(replica, adminpages.Options{Details: true})
		s.members = append(s.members, &member{id: replica.Status().Replica, isVoter: i < voters, pages: pages})
	}
	var closers []func()
	s.clients, s.shells = map[string]*clients.Client{}, map[string]*cli.SharedClient{}
	for i, user := range userNames {
		source := profile.Source{File: s.profiles[user], Endpoints: []string{s.cluster.Config((home + i) % voters).Listen}}
		client := must(source.Dial(ctx, clients.WithTimeout(patience), clients.WithPolicy(clients.Policy{Margin: time.Hour})))(t)
		s.clients[user], s.shells[user] = client, &cli.SharedClient{Source: profile.Source{File: s.profiles[user]}}
		closers = append(closers, func() { client.Close() }, s.shells[user].Close)
	}
	closers = append(closers, s.startAgent())
	s.stop = sync.OnceFunc(func() {
		for _, closeOne := range closers {
			closeOne()
		}
		for i := range s.cluster.Servers {
			s.cluster.Crash(i)
		}
	})
	t.Cleanup(s.stop)
}

func secretOf(user string) string { return "the-long-secret-of-" + user }

func (s *site) startAgent() (stop func()) {
	t := s.t
	accounts := []agent.Account{{Secret: secretOf(adminUser)}}
	for _, u := range restrictedUsers {
		accounts = append(accounts, agent.Account{Secret: secretOf(u.Name), Profile: s.profiles[u.Name]})
	}
	users := must(agent.Connect(t.Context(), profile.Source{File: s.cluster.Profile}, accounts, clients.WithTimeout(patience)))(t)
	ownAPI := httpapi.NewHandler(users, httpapi.Options{Commands: []commands.Command{order}, Timeout: patience})
	consulAPI := consul.NewHandler(users)
	routes := http.NewServeMux()
	routes.Handle(httpapi.Prefix, ownAPI)
	routes.Handle("/", consulAPI)
	web := httptest.NewServer(routes)
	s.agentURL = web.URL

	redisAPI := redis.NewServer(users, redis.Options{Prefix: redisPrefix, Timeout: patience})
	listener := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	go redisAPI.Serve(listener)
	for _, user := range userNames {
		s.redis[user] = must(redigo.Dial("tcp", listener.Addr().String(), redigo.DialPassword(secretOf(user))))(t)
	}
	return func() {
		for _, conn := range s.redis {
			conn.Close()
		}
		redisAPI.Close()
		consulAPI.Close()
		ownAPI.Close()
		web.Close()
		users.Close()
	}
}

func (s *site) admin() *clients.Client { return s.clients[adminUser] }

// commandLine runs a command as a user, and returns all its output and its exit code.
func (s *site) commandLine(user string, args ...string) string {
	var output, errors bytes.Buffer
	env := &cli.Env{Stdin: strings.NewReader(""), Stdout: &output, Stderr: &errors, TypedCommands: []commands.Command{order}}
	env.SharedClient = s.shells[user]
	env.LookupEnv = func(name string) (string, bool) {
		value, found := map[string]string{cli.ProfileEnv: s.profiles[user]}[name]
		return value, found
	}
	newRoot := func(env *cli.Env) *cobra.Command {
		root := &cobra.Command{Use: "epaxos", SilenceErrors: true, SilenceUsage: true}
		root.AddGroup(&cobra.Group{ID: cli.GroupCluster}, &cobra.Group{ID: cli.GroupData}, &cobra.Group{ID: cli.GroupCoordination})
		root.AddCommand(append(data.Commands(env), admin.Commands(env)...)...)
		return root
	}
	code := cli.Run(s.t.Context(), env, newRoot, append(args, "--timeout", patience.String()))
	require.NotEqual(s.t, cli.ExitUsage, code, "%.80q: %s", args, &errors)
	return fmt.Sprintf("%s\n%s\nexit %d", &output, &errors, code)
}

// sendRedis sends a command, and returns the reply.
func (s *site) sendRedis(user, command string, args ...any) string {
	reply, err := s.redis[user].Do(command, args...)
	return fmt.Sprintf("%s %v", reply, err)
}

// beginHTTP sends a request to the agent. The caller must close the body of the response.
func (w *twin) beginHTTP(ctx context.Context, user, method, path, body, idempotencyKey string) *http.Response {
	request := must(http.NewRequestWithContext(ctx, method, w.agentURL+path, strings.NewReader(body)))(w)
	request.Header.Set("Authorization", "Bearer "+secretOf(user))
	if idempotencyKey != "" {
		request.Header.Set("Idempotency-Key", idempotencyKey)
	}
	w.usedPaths[request.URL.Path] = true
	return must(http.DefaultClient.Do(request))(w)
}

// sendHTTP returns the status and the body of a response of the agent, with each object of a list on its own line.
func (w *twin) sendHTTP(user, method, path, body, idempotencyKey string) string {
	response := w.beginHTTP(w.Context(), user, method, path, body, idempotencyKey)
	defer response.Body.Close()
	text := string(must(io.ReadAll(response.Body))(w))
	require.NotEqual(w, http.StatusBadRequest, response.StatusCode, "%s %s: %s", path, body, text)
	return fmt.Sprintf("%d %s", response.StatusCode, objectsOnLines.Replace(text))
}

var objectsOnLines = strings.NewReplacer("},{", "}\n{", "[{", "[\n{", "}]", "}\n]")

// post sends an operation of our own API. The body is a format for the arguments.
func (w *twin) post(user, operation, body string, args ...any) string {
	return w.sendHTTP(user, http.MethodPost, httpapi.Prefix+"v1/"+operation, fmt.Sprintf(body, args...), "")
}

// sendConsul sends a request of Consul's API.
func (w *twin) sendConsul(user, method, path, body string) string {
	return w.sendHTTP(user, method, "/v1/"+path, body, "")
}
