package undo

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/agent/redis"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
)

const (
	appPrefix    = redis.DefaultPrefix + "0/" // that of the first database
	ledgerPrefix = "ledger/"
)

// builds are those of the replicas, as in the middle of a deploy.
var builds = []string{"aaaaaaaaaaaa", "aaaaaaaaaaaa", "bbbbbbbbbbbb"}

func adaptNode(adapt func(*replica.Config)) func(*server.Config) {
	return func(config *server.Config) {
		hooks.SetNodeConfigAdapter.(func(*server.Config, func(*replica.Config)))(config, adapt)
	}
}

// cluster is shared by all seeds.
type cluster struct {
	users                []user // the first is the administrator
	consulURL, redisAddr string
}

type user struct {
	*clients.Client
	name string
}

func (c *cluster) admin() *user { return &c.users[0] }

func startCluster(t *testing.T) *cluster {
	replicas := servertest.NewCluster(t, 3)
	for i, build := range builds {
		replicas.Machine = commands.Machine(moveOf(build), pay)
		replicas.Configure = adaptNode(func(c *replica.Config) { c.Build = build })
		replicas.Start(i)
	}
	patience := clients.WithTimeout(time.Minute)
	c := &cluster{users: []user{{replicas.Dial(t.Context(), patience), "admin"}}}
	for i, name := range []string{"ann", "bob"} { // each stays at the replica that it knows first
		access := must(profile.Load(addUser(t, replicas, c.admin().Client, name, appPrefix, ledgerPrefix)))(t)
		client := must(clients.Dial(t.Context(), access.Endpoints[i+1:][:1], clients.WithTLS(access.TLS), patience,
			clients.WithPolicy(clients.Policy{Margin: time.Hour})))(t)
		t.Cleanup(func() { _ = client.Close() })
		c.users = append(c.users, user{client, name})
	}

	users := must(agent.Connect(t.Context(), profile.Source{File: replicas.Profile}, nil, patience))(t)
	handler, redisServer := consul.NewHandler(users), redis.NewServer(users, redis.Options{Timeout: time.Minute})
	web, listener := httptest.NewServer(handler), must(net.Listen("tcp", "127.0.0.1:0"))(t)
	go redisServer.Serve(listener)
	t.Cleanup(func() {
		redisServer.Close()
		handler.Close()
		web.Close()
		users.Close()
	})
	c.consulURL, c.redisAddr = web.URL, listener.Addr().String()
	return c
}

// putAtConsul sends a PUT to a path of Consul's API, and returns the body of the response.
func (c *cluster) putAtConsul(t testing.TB, path, body string) []byte {
	url := c.consulURL + "/v1/" + path
	request := must(http.NewRequestWithContext(t.Context(), http.MethodPut, url, strings.NewReader(body)))(t)
	response := must(http.DefaultClient.Do(request))(t)
	defer response.Body.Close()
	require.Equal(t, http.StatusOK, response.StatusCode)
	return must(io.ReadAll(response.Body))(t)
}

// addUser adds a user who may write some prefixes, and returns its profile.
func addUser(t *testing.T, c *servertest.Cluster, admin *clients.Client, name string, prefixes ...string) string {
	file, _, err := bootstrap.NewUser(c.Dir, name)
	require.NoError(t, err)
	require.NoError(t, admin.Admin().SetUser(t.Context(), clients.User{Name: name, Write: prefixes}))
	return file
}

// dialUser is addUser with a client.
func dialUser(t *testing.T, c *servertest.Cluster, admin *clients.Client, name string, prefixes ...string) *clients.Client {
	file := addUser(t, c, admin, name, prefixes...)
	client := must(profile.Dial(context.Background(), file, clients.WithTimeout(time.Minute)))(t)
	t.Cleanup(func() { _ = client.Close() })
	return client
}
