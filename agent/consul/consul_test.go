package consul_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

// testAgent is the API of one agent.
type testAgent struct {
	*testing.T
	url     string
	header  http.Header
	handler *consul.Handler
	client  *clients.Client
}

func startAgent(t *testing.T, profile string, accounts ...agent.Account) testAgent {
	users, err := agent.Connect(t.Context(), profile, accounts)
	require.NoError(t, err)
	handler := consul.NewHandler(users)
	web := httptest.NewServer(handler)
	t.Cleanup(func() {
		handler.Close()
		web.Close()
		users.Close()
	})
	return testAgent{t, web.URL, http.Header{}, handler, users.Default().Client}
}

// startTwoAgents returns two agents of one cluster. To check that the tests named TestLikeConsul... expect the right
// thing, set REAL_CONSUL to the URL of "consul agent -dev". They delete all its keys.
func startTwoAgents(t *testing.T) (a, b testAgent) {
	if url := os.Getenv("REAL_CONSUL"); url != "" && strings.HasPrefix(t.Name(), "TestLikeConsul") {
		a = testAgent{T: t, url: url, header: http.Header{}}
		a.want("DELETE kv/?recurse", "200 true")
		return a, a
	}
	t.Parallel()
	profile := servertest.StartCluster(t, 1)
	return startAgent(t, profile), startAgent(t, profile)
}

// do sends "METHOD PATH BODY", and returns "STATUS BODY" and the index.
func (a testAgent) do(line string) (response, index string) {
	parts := append(strings.SplitN(line, " ", 3), "")
	req, err := http.NewRequestWithContext(a.Context(), parts[0], a.url+"/v1/"+parts[1], strings.NewReader(parts[2]))
	if err != nil {
		return err.Error(), ""
	}
	req.Header, req.Host = a.header, cmp.Or(a.header.Get("Host"), req.Host)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err.Error(), ""
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	if compact, err := json.Marshal(json.RawMessage(body)); err == nil && len(body) > 0 {
		body = compact
	}
	return fmt.Sprintf("%d %s", resp.StatusCode, body), resp.Header.Get("X-Consul-Index")
}

// want checks that a response contains the parts in this order.
func (a testAgent) want(line string, parts ...string) (index string) {
	a.Helper()
	response, index := a.do(line)
	for rest, found := response, false; len(parts) > 0; parts = parts[1:] {
		if _, rest, found = strings.Cut(rest, parts[0]); !found {
			a.Errorf("%.200s\n got %.600s\nwant %.200s", line, response, parts[0])
		}
	}
	return index
}

func (a testAgent) session(body string) string {
	a.Helper()
	response, _ := a.do("PUT session/create " + body)
	id, ok := strings.CutPrefix(strings.TrimSuffix(response, `"}`), `200 {"ID":"`)
	if !ok {
		a.Fatal(response)
	}
	return id
}

// txn returns the request for operations of the form "VERB KEY" or "VERB KEY ,FIELDS".
func txn(ops ...string) string {
	for i, op := range ops {
		parts := append(strings.SplitN(op, " ", 3), "")
		ops[i] = fmt.Sprintf(`{"KV":{"Verb":%q,"Key":%q%s}}`, parts[0], parts[1], parts[2])
	}
	return "PUT txn [" + strings.Join(ops, ",") + "]"
}

const sessionWithoutLockDelay = `{"lockdelay": "0s", "ttl": "600.0s"}`

func TestLikeConsulKV(t *testing.T) {
	a, b := startTwoAgents(t)
	a.want("GET kv/a", "404 ")
	a.want("GET kv/a?keys", "404 ")
	a.want("GET kv/?keys", "200 []")
	a.want("PUT kv/a?cas=7 x", "200 false")
	a.want("PUT kv/a?cas=0&flags=18446744073709551615 x", "200 true")
	a.want("PUT kv/a?cas=0 y", "200 false")
	index := b.want("GET kv/a", `200 [{"LockIndex":0,"Key":"a","Flags":18446744073709551615,"Value":"eA==","Create`)
	b.want("PUT kv/a?cas="+index, "200 true")
	b.want("PUT kv/a?cas="+index+" z", "200 false")
	b.want("DELETE kv/a?cas="+index, "200 false")
	index = a.want("GET kv/a?consistent", `"Flags":0,"Value":null`)
	b.want("DELETE kv/a?cas="+index, "200 true")
	b.want("DELETE kv/a?cas="+index, "200 true")
	for _, value := range []string{"\xff\xff\xff", "\xff\xffconsul" + strings.Repeat("x", 40), strings.Repeat("x", 512<<10)} {
		a.want("PUT kv/a "+value, "200 true")
		b.want("GET kv/a?raw", "200 "+value)
	}
	a.want("PUT kv/a "+strings.Repeat("x", 512<<10+1), "413 ")
	for _, key := range []string{"d/", "d/1", "d/e/2", "d/e/3", "dd"} {
		a.want("PUT kv/"+key+" v", "200 true")
	}
	b.want("GET kv/d/?keys&separator=/", `200 ["d/","d/1","d/e/"]`)
	b.want("GET kv/d/e?recurse&stale", `"d/e/2"`, `"d/e/3"`)
	b.want("DELETE kv/d/?recurse", "200 true")
	b.want("DELETE kv/a", "200 true")
	a.want("GET kv/?keys", `200 ["dd"]`)
	a.want("GET kv/", "400 Missing key name")
	a.want("GET kv/a?wait=soon", "400 Invalid wait time")
	a.want("PUT kv/a?cas=1&acquire=x", "400 Conflicting flags")
	a.want("POST kv/a", "405 ")
	a.want("GET status/leader", `200 "127.0.0.1:`)
}

func TestLikeConsulLocks(t *testing.T) {
	a, b := startTwoAgents(t)
	first, second := a.session(sessionWithoutLockDelay), b.session(`{"LockDelay": 0, "Behavior": "delete", "Name": "two"}`)
	a.want("GET session/info/"+second, `"Name":"two"`, `"LockDelay":0,"Behavior":"delete"`)
	a.want("GET session/list", first)
	b.want("PUT session/renew/"+first, first, `"TTL":"600.0s"`)
	a.want("PUT kv/l?acquire="+first, "200 true")
	a.want("PUT kv/l?acquire="+first, "200 true")
	b.want("PUT kv/l?acquire="+second, "200 false")
	b.want("PUT kv/l?release="+second, "200 false")
	b.want("GET kv/l", `"LockIndex":1`)
	b.want("PUT kv/l x", "200 true")
	held := b.want("GET kv/l", `"Value":"eA==","Session":"`+first)
	a.want("GET kv/?keys", `200 ["l"]`)

	b.want("PUT session/destroy/"+first, "200 true")
	b.want("GET session/info/"+first, "200 []")
	b.want("PUT session/renew/"+first, "404 Session id")
	b.want("PUT kv/l?acquire="+first, "500 invalid session")
	released := a.want("GET kv/l?index="+held, `"Value":"eA==","Create`)
	a.want("GET kv/?recurse", `"Value":"eA==","Create`, `"ModifyIndex":`+released)
	a.want("PUT kv/l?cas="+held, "200 false")
	a.want("PUT kv/l?cas="+released+" y", "200 true")
	a.want("PUT kv/l?cas="+released+" z", "200 false")

	for _, line := range []string{"l?acquire=", "l?release=", "m?acquire=", "m?flags=1 "} {
		b.want("PUT kv/"+line+second, "200 true")
	}
	a.want("PUT session/destroy/"+second, "200 true")
	a.want("GET kv/l", "200 ")
	a.want("GET kv/m", "404 ")
	a.want(`PUT session/create {"TTL": "1ms"}`, "500 Invalid Session TTL")
}

func TestLikeConsulLockDelay(t *testing.T) {
	a, b := startTwoAgents(t)
	for _, behavior := range []string{"release", "delete"} {
		first, second := a.session(`{"LockDelay": 60, "Behavior": "`+behavior+`"}`), a.session("")
		key := "PUT kv/" + first
		a.want(key+"?acquire="+second, "200 true")
		a.want(txn(`unlock `+first+` ,"Session":"`+second+`"`, `lock `+first+` ,"Session":"`+first+`"`), "200 ")
		b.want("PUT session/destroy/"+first, "200 true")
		a.want(key+"?acquire="+second, "200 false")
		a.want("DELETE kv/"+first, "200 true")
		a.want(key+"?acquire="+second, "200 false")
	}
}

func TestLikeConsulTxn(t *testing.T) {
	a, b := startTwoAgents(t)
	session := ` ,"Session":"` + a.session(sessionWithoutLockDelay) + `"`
	a.want(txn(`set t/a ,"Value":"eA=="`, "lock t/b"+session, "check-session t/b"+session, "get t/a", "get-tree t/"),
		"200 ", `"Key":"t/a","Flags":0,"Value":null`, `"t/b"`, `"t/b"`, `"Value":"eA=="`, `"Value":"eA=="`, session[1:])
	index := b.want("GET kv/t/a?raw", "200 x")
	b.want(txn("delete t/a", "check-not-exists t/b", "get t/c"),
		"409 ", `"OpIndex":1,"What":"key \"t/b\" exists"`, `"OpIndex":2,"What":"key \"t/c\" doesn't exist"`)
	b.want(txn(`check-index t/a ,"Index":`+index, "delete-tree t/", "check-not-exists t/a", "cas t/b"), "200 ")
	a.want("GET kv/t/?recurse", `200 [{"LockIndex":0,"Key":"t/b","Flags":0,"Value":null,"Create`)
	a.want("PUT txn {", "400 Failed to parse body")
}

func TestLikeConsulBlocking(t *testing.T) {
	a, b := startTwoAgents(t)
	session := a.session(sessionWithoutLockDelay)
	for _, change := range []string{"PUT kv/w/k?acquire=" + session, "PUT session/destroy/" + session, "DELETE kv/w/k"} {
		var wg sync.WaitGroup
		for _, query := range []string{"GET kv/w/k?", "GET kv/w/?recurse&", "GET kv/w/?keys&stale&"} {
			index := a.want(query)
			if again := a.want(query + "wait=20ms&index=" + index); again != index {
				t.Errorf("%s: the index changed from %s to %s without a write", query, index, again)
			}
			wg.Go(func() {
				if next := a.want(query + "index=" + index); next == index || next == "" {
					t.Errorf("%s: got index %q after %s, want another than %s", query, next, change, index)
				}
			})
		}
		b.want(change, "200 true")
		wg.Wait()
	}
}

// Increments by transactions at two agents must not get lost.
func TestConcurrentTransactions(t *testing.T) {
	a, b := startTwoAgents(t)
	a.want("PUT kv/n?acquire="+a.session(sessionWithoutLockDelay)+" 0", "200 true")
	var wg sync.WaitGroup
	for _, at := range []testAgent{a, b, a, b} {
		wg.Go(func() {
			for done := 0; done < 10 && !t.Failed(); {
				response, index := at.do("GET kv/n?raw")
				n, err := strconv.Atoi(strings.TrimPrefix(response, "200 "))
				if err != nil {
					t.Error(response)
				}
				if response, _ = at.do(fmt.Sprintf("PUT kv/n?cas=%s %d", index, n+1)); response == "200 true" {
					done++
				}
			}
		})
	}
	wg.Wait()
	a.want("GET kv/n?raw", "200 40")
}

// Whether a session expires or is destroyed, only the released key must be left after the lock delay.
func TestEndedSessionsLeakNoKeys(t *testing.T) {
	a, _ := startTwoAgents(t)
	a.do("PUT kv/k?acquire=" + a.session(`{"TTL": "2s", "LockDelay": "50ms"}`))
	destroyed := a.session(`{"LockDelay": "50ms", "Behavior": "delete"}`)
	a.want("PUT kv/m?acquire="+destroyed, "200 true")
	a.want("PUT session/destroy/"+destroyed, "200 true")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var left []clients.Pair
	watch, err := a.client.Watch(ctx, clients.Span{})
	for ; err == nil; _, err = watch.Next(ctx) {
		page, err := a.client.Range(ctx, clients.Span{}, clients.KeysOnly())
		if left = page.Pairs; err == nil && len(left) <= 1 {
			a.want("PUT kv/k?acquire="+a.session(""), "200 true")
			return
		}
	}
	t.Fatalf("these keys are left: %+v: %v", left, err)
}

// Sixteen keys of 4,000 bytes reach the limit for the key names of one lease.
func TestLockFailsWhenTheLeaseIsFull(t *testing.T) {
	a, _ := startTwoAgents(t)
	session := a.session("")
	key := func(i int) string { return fmt.Sprintf("%04000d", i) }
	for i := range 16 {
		a.want("PUT kv/"+key(i)+"?acquire="+session, "200 true")
	}
	guarded := txn("lock "+key(16)+` ,"Session":"`+session+`"`, "set guarded")
	a.want(guarded, "413 Session holds too many keys")
	a.want("GET kv/guarded", "404 ")
	a.want("PUT kv/"+key(0)+"?release="+session, "200 true")
	a.want(guarded, "200 ")
}

// Renewing and destroying a session must work even if the user's main client is closed.
func TestSessionsWorkWithoutTheMainClient(t *testing.T) {
	profile := servertest.StartCluster(t, 1)
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	require.NoError(t, err)
	admin := startAgent(t, profile)
	admin.allow("shop", ".consul/shop/", "k")
	a := startAgent(t, shop)
	session := a.session(`{"TTL": "1h"}`)
	a.want("PUT kv/k?acquire="+session, "200 true")
	a.client.Close()
	a.want("PUT session/renew/"+session, "200 ")
	a.want("PUT session/destroy/"+session, "200 true")
	admin.want("GET kv/k", `"Value":null,"Create`)
	admin.want("PUT kv/k?acquire="+admin.session(""), "200 false")
}

func (a testAgent) allow(user string, prefixes ...string) {
	require.NoError(a, a.client.Admin().SetUser(a.Context(), clients.User{Name: user, Write: prefixes}))
}

func TestLargeTrees(t *testing.T) {
	a, _ := startTwoAgents(t)
	session, batch := a.session(sessionWithoutLockDelay), a.client.Batch(t.Context())
	for i := range 1500 {
		batch.Add(clients.OpPut(fmt.Sprintf("big/%04d", i), make([]byte, 1000)))
	}
	_, err := batch.Do()
	require.NoError(t, err)
	for range longtest.Pick(1, 6) { // six exceed the limit of large reads if their slots leak
		a.want("GET kv/big?recurse", "200 ", "big/0000", "big/1499")
	}
	a.want(txn("set x", "get-tree big"), "413 ")
	a.want(txn("set x", "delete-tree big"), "413 ")
	a.want("GET kv/x", "404 ")
	a.want("DELETE kv/?recurse", "200 true")
	a.want("GET kv/?keys", "200 []")
	a.want("PUT session/renew/"+session, "200 ")
}

func TestTokenSelectsTheUser(t *testing.T) {
	const secret = "0123456789abcdef"
	profile := servertest.StartCluster(t, 1)
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	require.NoError(t, err)
	startAgent(t, profile).allow("shop", "shop/")
	a := startAgent(t, shop, agent.Account{Secret: secret, Profile: profile})
	a.want("PUT kv/shop/a", "200 true")
	a.want("PUT kv/a", "403 Permission denied")
	a.want("GET kv/?recurse&index=1", "403 Permission denied")
	a.want("PUT session/create", "403 ", "--write .consul/shop/")
	a.want("GET status/leader", `200 "127.0.0.1:`)
	a.want("GET kv/shop/a?token=wrong", "403 ACL not found")
	a.header.Set("X-Consul-Token", secret)
	a.want("PUT kv/a", "200 true")
	a.header.Set("Host", "evil.example:8500")
	a.want("PUT kv/a", "403 Host")
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	a, _ := startTwoAgents(t)
	a.want("GET catalog/services", "501 ", "/v1/kv/KEY")
	a.want(`PUT txn [{"Node":{}}]`, "501 ")
	a.want(`PUT session/create {"Checks":["db"]}`, "501 ")
	a.want("PUT session/destroy/", "400 Missing session")
	a.want("PUT kv/a%00lock", "400 Invalid key")
	a.want("DELETE kv/.consul/?recurse", "400 Invalid key")
	a.want("PUT kv/a?acquire=nonsense", "500 invalid session")
	a.want(txn(strings.Split(strings.Repeat("get a;", 64)+"get a", ";")...), "413 ")

	query := "GET kv/a?index=" + a.want("GET kv/a")
	a.want(query+"&wait=10ms", "404 ")
	var wg sync.WaitGroup
	wg.Go(func() { a.want(query, "500 ") })
	a.handler.Close()
	wg.Wait()
}

// TestMemoryIsLimitedPerUser sends each kind of request that needs much memory, or needs it for long.
func TestMemoryIsLimitedPerUser(t *testing.T) {
	a, b := startTwoAgents(t)
	large := strings.Repeat("x", 20_000)
	b.want("PUT kv/big "+large, "200 true")
	requests := []string{
		"PUT kv/a " + large, "GET kv/big", "GET kv/b?recurse", "GET agent/self?" + large, txn("get big"), txn("get-tree b"),
		"GET kv/small?index=99", "PUT session/create",
	}
	full := a.handler.Pool().Reserve("client")
	full.Set(memory.Capacity)
	session := a.session(`{"TTL": "1h"}`)
	a.want("PUT kv/small?acquire="+session, "200 true")
	a.want("PUT session/renew/"+session, "200 ")
	for _, request := range requests {
		a.want(request, "429 ")
	}
	b.want("GET kv/a", "404 ")
	full.Set(0)
	a.handler.Pool().Reserve("another").Set(memory.Capacity)
	for _, request := range requests {
		a.want(request, "200 ")
	}
}

// A blocking query must end when its user loses the right to read.
func TestBlockingQueryLosesRight(t *testing.T) {
	profile := servertest.StartCluster(t, 1)
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	require.NoError(t, err)
	admin := startAgent(t, profile)
	admin.allow("shop", "a", "b")
	a := startAgent(t, shop)
	for _, step := range [][]string{{"a", "b"}, {"b"}} { // the key, and the prefixes that remain
		query := "GET kv/" + step[0] + "?index=" + a.want("GET kv/"+step[0])
		a.want(query+"&wait=10ms", "404 ")
		var wg sync.WaitGroup
		wg.Go(func() { a.want(query, "403 ") })
		admin.allow("shop", step[1:]...)
		wg.Wait()
	}
}

func TestConnectionsAreLimitedPerUser(t *testing.T) {
	const secret = "0123456789abcdef"
	profile := servertest.StartCluster(t, 1)
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	require.NoError(t, err)
	startAgent(t, profile).allow("shop", "a")
	web := httptest.NewUnstartedServer(startAgent(t, shop, agent.Account{Secret: secret, Profile: profile}).handler)
	consul.LimitConnections(web.Config, 4)
	web.Start()
	defer web.Close()
	for i, step := range []struct {
		token string
		want  int
	}{{"", 404}, {"", 404}, {"", 404}, {"", 429}, {"wrong", 403}, {secret, 404}} {
		client := http.Client{Transport: &http.Transport{}} // with a connection of its own, which stays open
		resp, err := client.Get(web.URL + "/v1/kv/a?token=" + step.token)
		require.NoError(t, err)
		io.Copy(io.Discard, resp.Body)
		if resp.Body.Close(); resp.StatusCode != step.want {
			t.Errorf("connection %d: got status %d, want %d", i, resp.StatusCode, step.want)
		}
	}
}
