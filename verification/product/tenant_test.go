package product

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/agent/httpapi"
	"github.com/epaxos/epaxos/agent/redis"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/verification/poll"
)

// patience is the timeout of requests. It is long enough for an overloaded machine.
const patience = time.Minute

// tenant is an application that uses all features. Its client and its agent run from the first round to the last.
type tenant struct {
	*testing.T
	ctx          context.Context
	name, prefix string
	client       *clients.Client
	caller       *clients.Client // of another user, who may only call the command move on the keys of this tenant
	agentURL     string
	redisAddr    string
	features     []feature

	obstacle atomic.Pointer[obstacle] // nil while all requests must succeed
	round    effects
}

// effects is what the act of this round has done to a tenant, apart from the models of its features.
type effects struct {
	keysReplaced bool // its keys were deleted, or have new versions
	leasesEnded  bool
	rightsLost   bool
	restored     bool // writes were lost
	resultsLost  bool // a backup lacks the results of repeated writes
	historyCut   bool // its watches may have to start again
}

func newTenant(t *testing.T, name, profileFile, callerProfileFile string, random *rand.Rand) *tenant {
	tn := &tenant{T: t, ctx: t.Context(), name: name, prefix: name + "/"}
	tn.client = must(profile.Dial(tn.ctx, profileFile, clients.WithTimeout(patience)))(t)
	t.Cleanup(func() { _ = tn.client.Close() })
	tn.caller = must(profile.Dial(tn.ctx, callerProfileFile, clients.WithTimeout(patience)))(t)
	t.Cleanup(func() { _ = tn.caller.Close() })
	tn.startAgent(profileFile)
	for _, name := range slices.Sorted(maps.Keys(newFeatures)) {
		base := &featureBase{tenant: tn, name: name, model: newModel(state{}), rand: rand.New(rand.NewPCG(random.Uint64(), 0))}
		tn.features = append(tn.features, newFeatures[name](base))
	}
	return tn
}

func (t *tenant) startAgent(profileFile string) {
	users := must(agent.Connect(t.ctx, profile.Source{File: profileFile}, nil, clients.WithTimeout(patience)))(t)
	ownAPI := httpapi.NewHandler(users, httpapi.Options{})
	consulAPI := consul.NewHandler(users)
	routes := http.NewServeMux()
	routes.Handle(httpapi.Prefix, ownAPI)
	routes.Handle("/", consulAPI)
	web := httptest.NewServer(routes)
	t.agentURL = web.URL

	redisAPI := redis.NewServer(users, redis.Options{Prefix: t.prefix + "redis/", Timeout: patience})
	listener := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	go redisAPI.Serve(listener)
	t.redisAddr = listener.Addr().String()

	t.Cleanup(func() {
		redisAPI.Close()
		consulAPI.Close()
		web.Close()
		users.Close()
	})
}

// askAgent sends a request over HTTP, and returns the status and the body of the response.
func (t *tenant) askAgent(method, path, body string, header http.Header) (int, string) {
	request := must(http.NewRequestWithContext(t.ctx, method, t.agentURL+path, strings.NewReader(body)))(t)
	maps.Copy(request.Header, header)
	response := must(http.DefaultClient.Do(request))(t)
	defer response.Body.Close()
	return response.StatusCode, string(must(io.ReadAll(response.Body))(t))
}

func (t *tenant) models() (all []*model) {
	for _, f := range t.features {
		all = append(all, &f.base().model)
	}
	return all
}

// endLeases notes that all leases of the tenant have ended, or will soon.
func (t *tenant) endLeases() {
	t.round.leasesEnded = true
	for _, m := range t.models() {
		m.endLeases()
	}
}

// awaitNewSessions writes until the clients and the agent have noticed that their sessions are gone. If they have sent
// such a write to two replicas, its outcome is unknown.
func (t *tenant) awaitNewSessions() {
	poll.Until(t, "new sessions", func() (error, bool) {
		_, err := t.client.Delete(t.ctx, t.prefix+probeName)
		status, _ := t.askAgent(http.MethodPost, "/epaxos/v1/del", fmt.Sprintf(`{"key": %q}`, t.prefix+probeName), nil)
		if err == nil {
			_, err = move.Call(t.ctx, t.caller, movement{From: t.prefix + "call-probe/from", To: t.prefix + "call-probe/to"})
		}
		return err, err == nil && status == http.StatusOK
	})
}

// verify compares the state of each feature with its model, and begins the next round.
func (t *tenant) verify() {
	if t.round.leasesEnded {
		t.awaitNewSessions()
	}
	for _, f := range t.features {
		b := f.base()
		look := func() (state, bool) {
			found := f.observe()
			return found, slices.ContainsFunc(b.candidates(), func(s state) bool { return maps.Equal(s, found) })
		}
		found, isExpected := look()
		if !isExpected && t.round.leasesEnded { // that takes some seconds
			found, isExpected = poll.Until(t, "the leases of "+b.name+" to end", look), true
		}
		require.True(t, isExpected, "violation of linearizability: after %+v, %s has\n%v\nand not one of\n%v",
			t.round, b.key(""), found, b.candidates())
		b.model = newModel(found)
		f.review()
	}
	t.round = effects{}
}
