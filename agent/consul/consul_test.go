package consul_test

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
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
	clientprofile "github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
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
	return startAgentWith(t, profile, accounts)
}

func startAgentWith(t *testing.T, profile string, accounts []agent.Account, options ...clients.Option) testAgent {
	users, err := agent.Connect(t.Context(), clientprofile.Source{File: profile}, accounts, options...)
	require.NoError(t, err)
	handler := consul.NewHandlerWithOptions(users, consul.Options{Datacenters: []string{"dc1", "paris"}, Node: "db"})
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
		a.wantResponse("DELETE kv/?recurse", "200 true")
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

// wantResponse checks that a response contains the parts in this order.
func (a testAgent) wantResponse(line string, parts ...string) (index string) {
	a.Helper()
	response, index := a.do(line)
	for rest, found := response, false; len(parts) > 0; parts = parts[1:] {
		_, rest, found = strings.Cut(rest, parts[0])
		if !found {
			a.Errorf("%.200s\n got %.600s\nwant %.200s", line, response, parts[0])
		}
	}
	return index
}

func (a testAgent) createSession(body string) string {
	a.Helper()
	response, _ := a.do("PUT session/create " + body)
	id, ok := strings.CutPrefix(strings.TrimSuffix(response, `"}`), `200 {"ID":"`)
	if !ok {
		a.Fatal(response)
	}
	return id
}

// txnRequest returns the request for operations of the form "VERB KEY" or "VERB KEY ,FIELDS".
func txnRequest(ops ...string) string {
	for i, op := range ops {
		parts := append(strings.SplitN(op, " ", 3), "")
		ops[i] = fmt.Sprintf(`{"KV":{"Verb":%q,"Key":%q%s}}`, parts[0], parts[1], parts[2])
	}
	return "PUT txn [" + strings.Join(ops, ",") + "]"
}

const sessionWithoutLockDelay = `{"lockdelay": "0s", "ttl": "600.0s"}`

func TestLikeConsulKV(t *testing.T) {
	a, b := startTwoAgents(t)
	a.wantResponse("GET kv/a", "404 ")
	a.wantResponse("GET kv/a?keys", "404 ")
	a.wantResponse("GET kv/?keys&token=unknown", "200 []")
	a.wantResponse("PUT kv/a?cas=7 x", "200 false")
	a.wantResponse("PUT kv/a?cas=0&flags=18446744073709551615 x", "200 true")
	a.wantResponse("PUT kv/a?cas=0 y", "200 false")
	index := b.wantResponse("GET kv/a", `200 [{"LockIndex":0,"Key":"a","Flags":18446744073709551615,"Value":"eA==","Create`)
	b.wantResponse("PUT kv/a?cas="+index, "200 true")
	b.wantResponse("PUT kv/a?cas="+index+" z", "200 false")
	b.wantResponse("DELETE kv/a?cas="+index, "200 false")
	index = a.wantResponse("GET kv/a?consistent", `"Flags":0,"Value":null`)
	b.wantResponse("DELETE kv/a?cas="+index, "200 true")
	b.wantResponse("DELETE kv/a?cas="+index, "200 true")
	for _, value := range []string{"\xff\xff\xff", "\xff\xffconsul" + strings.Repeat("x", 40), strings.Repeat("x", 512<<10)} {
		a.wantResponse("PUT kv/a "+value, "200 true")
		b.wantResponse("GET kv/a?raw", "200 "+value)
	}
	a.wantResponse("PUT kv/a "+strings.Repeat("x", 512<<10+1), "413 ")
	for _, key := range []string{"d/", "d/1", "d/e/2", "d/e/3", "dd"} {
		a.wantResponse("PUT kv/"+key+" v", "200 true")
	}
	b.wantResponse("GET kv/d/?keys&separator=/", `200 ["d/","d/1","d/e/"]`)
	b.wantResponse("GET kv/d/?keys&seperator=/", `200 ["d/","d/1","d/e/"]`) //nolint:misspell // the first spelling
	b.wantResponse("GET kv/d/e?recurse&stale", `"d/e/2"`, `"d/e/3"`)
	b.wantResponse("DELETE kv/d/?recurse", "200 true")
	b.wantResponse("DELETE kv/a", "200 true")
	a.wantResponse("GET kv/?keys", `200 ["dd"]`)
	a.wantResponse("GET kv/", "400 Missing key name")
	a.wantResponse("GET kv/a?wait=soon", "400 Invalid wait time")
	a.wantResponse("PUT kv/a?cas=1&acquire=x", "400 Conflicting flags")
	a.wantResponse("POST kv/a", "405 ")
	a.wantResponse("GET status/leader", `200 "127.0.0.1:`)
}

func TestLikeConsulLocks(t *testing.T) {
	a, b := startTwoAgents(t)
	first, second := a.createSession(sessionWithoutLockDelay), b.createSession(`{"LockDelay": 0, "Behavior": "delete", "Name": "two"}`)
	a.wantResponse("GET session/info/"+second, `"Name":"two"`, `"LockDelay":0,"Behavior":"delete"`)
	a.wantResponse("GET session/list", first)
	b.wantResponse("PUT session/renew/"+first, first, `"TTL":"600.0s"`)
	a.wantResponse("PUT kv/l?acquire="+first, "200 true")
	a.wantResponse("PUT kv/l?acquire="+first, "200 true")
	b.wantResponse("PUT kv/l?acquire="+second, "200 false")
	b.wantResponse("PUT kv/l?release="+second, "200 false")
	b.wantResponse("GET kv/l", `"LockIndex":1`)
	b.wantResponse("PUT kv/l x", "200 true")
	held := b.wantResponse("GET kv/l", `"Value":"eA==","Session":"`+first)
	a.wantResponse("GET kv/?keys", `200 ["l"]`)

	b.wantResponse("PUT session/destroy/"+first, "200 true")
	b.wantResponse("GET session/info/"+first, "200 []")
	b.wantResponse("PUT session/renew/"+first, "404 Session id")
	b.wantResponse("PUT kv/l?acquire="+first, "500 invalid session")
	released := a.wantResponse("GET kv/l?index="+held, `"Value":"eA==","Create`)
	a.wantResponse("GET kv/?recurse", `"Value":"eA==","Create`, `"ModifyIndex":`+released)
	a.wantResponse("PUT kv/l?cas="+held, "200 false")
	a.wantResponse("PUT kv/l?cas="+released+" y", "200 true")
	a.wantResponse("PUT kv/l?cas="+released+" z", "200 false")

	for _, line := range []string{"l?acquire=", "l?release=", "m?acquire=", "m?flags=1 "} {
		b.wantResponse("PUT kv/"+line+second, "200 true")
	}
	a.wantResponse("PUT session/destroy/"+second, "200 true")
	a.wantResponse("GET kv/l", "200 ")
	a.wantResponse("GET kv/m", "404 ")
	a.wantResponse(`PUT session/create {"TTL": "1ms"}`, "500 Invalid Session TTL")
}

func TestLikeConsulLockDelay(t *testing.T) {
	a, b := startTwoAgents(t)
	for _, behavior := range []string{"release", "delete"} {
		first, second := a.createSession(`{"LockDelay": 60, "Behavior": "`+behavior+`"}`), a.createSession("")
		key := "PUT kv/" + first
		a.wantResponse(key+"?acquire="+second, "200 true")
		a.wantResponse(txnRequest(`unlock `+first+` ,"Session":"`+second+`"`, `lock `+first+` ,"Session":"`+first+`"`), "200 ")
		b.wantResponse("PUT session/destroy/"+first, "200 true")
		a.wantResponse(key+"?acquire="+second, "200 false")
		a.wantResponse("DELETE kv/"+first, "200 true")
		a.wantResponse(key+"?acquire="+second, "200 false")
	}
}

func TestLikeConsulLockDelayOutlivesItsTree(t *testing.T) {
	a, b := startTwoAgents(t)
	other := a.createSession("")
	for _, behavior := range []string{"release", "delete"} {
		for _, inTxn := range []bool{false, true} {
			session := `{"LockDelay": 60, "Behavior": "` + behavior + `"}`
			ended, alive := a.createSession(session), a.createSession(session)
			tree := ended + "/"
			for _, line := range []string{"a", "ended?acquire=" + ended, "held?acquire=" + alive, "z"} {
				a.wantResponse("PUT kv/"+tree+line, "200 true")
			}
			b.wantResponse("PUT session/destroy/"+ended, "200 true")
			if inTxn {
				b.wantResponse(txnRequest("delete-tree "+tree), "200 ")
			} else {
				b.wantResponse("DELETE kv/"+tree+"?recurse", "200 true")
			}
			a.wantResponse("GET kv/"+tree+"?keys", "404 ")
			a.wantResponse("PUT kv/"+tree+"ended?acquire="+other, "200 false")
			a.wantResponse("PUT kv/"+tree+"held?acquire="+other, "200 true")
		}
	}
}

func TestTreeWithManyLockDelaysIsDeleted(t *testing.T) {
	a, _ := startTwoAgents(t)
	const locks = 200
	session := a.createSession(`{"LockDelay": 60}`)
	a.putKeys(1200, func(i int) string { return fmt.Sprintf("t/100/%04d", i) })
	for from := 0; from < locks; from += 100 {
		var ops []string
		for i := range 100 {
			ops = append(ops, fmt.Sprintf(`lock t/%03d ,"Session":%q`, from+i, session))
		}
		a.wantResponse(txnRequest(ops...), "200 ")
	}
	a.wantResponse("PUT session/destroy/"+session, "200 true")
	a.wantResponse("DELETE kv/t/?recurse", "200 true")
	left, err := a.client.Range(t.Context(), clients.Prefix("t/"), clients.KeysOnly())
	require.NoError(t, err)
	require.Len(t, left.Pairs, locks)
	a.wantResponse("GET kv/t/?keys", "404 ")
}

func TestLikeConsulTxn(t *testing.T) {
	a, b := startTwoAgents(t)
	session := ` ,"Session":"` + a.createSession(sessionWithoutLockDelay) + `"`
	a.wantResponse(txnRequest(`set t/a ,"Value":"eA=="`, "lock t/b"+session, "check-session t/b"+session, "get t/a", "get-tree t/"),
		"200 ", `"Key":"t/a","Flags":0,"Value":null`, `"t/b"`, `"t/b"`, `"Value":"eA=="`, `"Value":"eA=="`, session[1:])
	index := b.wantResponse("GET kv/t/a?raw", "200 x")
	b.wantResponse(txnRequest("delete t/a", "check-not-exists t/b", "get t/c"),
		"409 ", `"OpIndex":1,"What":"key \"t/b\" exists"`, `"OpIndex":2,"What":"key \"t/c\" doesn't exist"`)
	b.wantResponse(txnRequest(`check-index t/a ,"Index":`+index, "delete-tree t/", "check-not-exists t/a", "cas t/b"), "200 ")
	a.wantResponse("GET kv/t/?recurse", `200 [{"LockIndex":0,"Key":"t/b","Flags":0,"Value":null,"Create`)
	a.wantResponse("PUT txn {", "400 Failed to parse body")
}

func TestLikeConsulBlockingQueries(t *testing.T) {
	a, b := startTwoAgents(t)
	session := a.createSession(sessionWithoutLockDelay)
	for _, change := range []string{"PUT kv/w/k?acquire=" + session, "PUT session/destroy/" + session, "DELETE kv/w/k"} {
		var wg sync.WaitGroup
		for _, query := range []string{"GET kv/w/k?", "GET kv/w/?recurse&", "GET kv/w/?keys&stale&"} {
			index := a.wantResponse(query)
			if again := a.wantResponse(query + "wait=20ms&index=" + index); again != index {
				t.Errorf("%s: the index changed from %s to %s without a write", query, index, again)
			}
			wg.Go(func() {
				if next := a.wantResponse(query + "index=" + index); next == index || next == "" {
					t.Errorf("%s: got index %q after %s, want another than %s", query, next, change, index)
				}
			})
		}
		b.wantResponse(change, "200 true")
		wg.Wait()
	}
}

func TestLargestTransactions(t *testing.T) {
	a, _ := startTwoAgents(t)
	session := ` ,"Session":"` + a.createSession("") + `"`
	for _, op := range []string{"lock kN" + session, "unlock kN" + session, "get-tree kN", "delete-tree kN"} {
		ops := make([]string, 128)
		for i := range ops {
			ops[i] = strings.Replace(op, "N", strconv.Itoa(i), 1)
		}
		a.wantResponse(txnRequest(ops...), "200 ")
	}
}

func TestTransactionsCountWhatTheyWriteAndRead(t *testing.T) {
	a, _ := startTwoAgents(t)
	set := `set k ,"Value":"` + strings.Repeat("eHh4", 100<<10) + `"`
	for _, read := range []string{"get k", "get-tree k"} {
		a.wantResponse(txnRequest(set, read, read, read), "413 Transaction too large")
		a.wantResponse(txnRequest(set, read, read), "200 ")
		a.wantResponse(txnRequest(set, read, read), "200 ") // the old value does not count
		a.wantResponse("DELETE kv/k", "200 ")
	}
	response, _ := a.do(txnRequest(strings.Repeat("<", 100<<10) + " k"))
	require.Less(t, len(response), 2000, "the error repeats the verb")

	session := a.createSession(`{"TTL": "1h"}`)
	a.handler.MemoryPool().NewReservation("admin").Set(memory.CapacityBytes)
	a.wantResponse(txnRequest(`lock k ,"Session":"`+session+`"`, "get-tree k"), "200 ")
}

// A user can store any session and any key without an agent.
func TestRepliesCountWithTheirJSON(t *testing.T) {
	a, _ := startTwoAgents(t)
	id := a.createSession(`{"TTL": "1h", "Name": "` + strings.Repeat("x", 4000) + `"}`)
	full := a.handler.MemoryPool().NewReservation("admin")
	full.Set(memory.CapacityBytes)
	a.wantResponse("PUT session/renew/"+id, "200 ", id)
	full.Set(0)
	put := func(key, value string) {
		_, err := a.client.Put(t.Context(), key, []byte(value))
		require.NoError(t, err)
	}
	key := ".consul/admin/id/" + strings.ReplaceAll(id, "-", "")
	put(key, `{"ServiceChecks":[{"a":`+strings.Repeat("[", 2000)+strings.Repeat("]", 2000)+"}]}")
	a.wantResponse("GET session/list?pretty", "200 ", `"ServiceChecks":[{}]`)
	put(key, `{"Name":"`+strings.Repeat("x", 100<<10)+`"}`)
	a.wantResponse("GET session/list", "200 []")

	full.Set(memory.CapacityBytes)
	for _, value := range []string{`{"Name":"` + strings.Repeat("<", 2000) + `"}`, `{"NodeChecks":[` + strings.Repeat(`"",`, 600) + `""]}`} {
		put(key, value)
		a.wantResponse("GET session/list", "429 ")
		a.wantResponse("PUT session/renew/"+id, "429 ")
	}
	put("plain/"+strings.Repeat("x", 1000), "")
	put("escaped/"+strings.Repeat("<", 1000), "")
	for _, query := range []string{"?keys", "?recurse"} {
		a.wantResponse("GET kv/plain"+query, "200 ")
		a.wantResponse("GET kv/escaped"+query, "429 ")
	}
}

// Increments by transactions at two agents must not get lost.
func TestConcurrentTransactions(t *testing.T) {
	a, b := startTwoAgents(t)
	a.wantResponse("PUT kv/n?acquire="+a.createSession(sessionWithoutLockDelay)+" 0", "200 true")
	var wg sync.WaitGroup
	for _, at := range []testAgent{a, b, a, b} {
		wg.Go(func() {
			for done := 0; done < 10 && !t.Failed(); {
				response, index := at.do("GET kv/n?raw")
				n, err := strconv.Atoi(strings.TrimPrefix(response, "200 "))
				if err != nil {
					t.Error(response)
				}
				response, _ = at.do(fmt.Sprintf("PUT kv/n?cas=%s %d", index, n+1))
				if response == "200 true" {
					done++
				}
			}
		})
	}
	wg.Wait()
	a.wantResponse("GET kv/n?raw", "200 40")
}

// Whether a session expires or is destroyed, only the released key must be left after the lock delay.
func TestEndedSessionsLeakNoKeys(t *testing.T) {
	a, _ := startTwoAgents(t)
	a.do("PUT kv/k?acquire=" + a.createSession(`{"TTL": "2s", "LockDelay": "50ms"}`))
	destroyed := a.createSession(`{"LockDelay": "50ms", "Behavior": "delete"}`)
	a.wantResponse("PUT kv/m?acquire="+destroyed, "200 true")
	a.wantResponse("PUT session/destroy/"+destroyed, "200 true")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var left []clients.Pair
	watch, err := a.client.Watch(ctx, clients.Span{})
	for ; err == nil; _, err = watch.Next(ctx) {
		page, err := a.client.Range(ctx, clients.Span{}, clients.KeysOnly())
		left = page.Pairs
		if err == nil && len(left) <= 1 {
			a.wantResponse("PUT kv/k?acquire="+a.createSession(""), "200 true")
			return
		}
	}
	t.Fatalf("these keys are left: %+v: %v", left, err)
}

// TestLockFailsWhenTheLeaseIsFull checks that a transaction has no effect if its session cannot hold another lock.
// Sixteen keys of 4,000 bytes reach the limit for the key names of one lease.
func TestLockFailsWhenTheLeaseIsFull(t *testing.T) {
	a, _ := startTwoAgents(t)
	session := a.createSession("")
	key := func(i int) string { return fmt.Sprintf("%04000d", i) }
	for i := range 16 {
		a.wantResponse("PUT kv/"+key(i)+"?acquire="+session, "200 true")
	}
	guarded := txnRequest("lock "+key(16)+` ,"Session":"`+session+`"`, "set guarded")
	a.wantResponse(guarded, "413 Session holds too many keys")
	a.wantResponse("GET kv/guarded", "404 ")
	a.wantResponse("PUT kv/"+key(0)+"?release="+session, "200 true")
	a.wantResponse(guarded, "200 ")
}

// Renewing and destroying a session must work even if the user's main client is closed.
func TestSessionsWorkWithoutTheMainClient(t *testing.T) {
	profile := servertest.StartCluster(t, 1)
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	require.NoError(t, err)
	admin := startAgent(t, profile)
	admin.grantAccess("shop", ".consul/shop/", "k")
	a := startAgent(t, shop)
	session := a.createSession(`{"TTL": "1h"}`)
	a.wantResponse("PUT kv/k?acquire="+session, "200 true")
	a.client.Close()
	a.wantResponse("PUT session/renew/"+session, "200 ")
	a.wantResponse("PUT session/destroy/"+session, "200 true")
	admin.wantResponse("GET kv/k", `"Value":null,"Create`)
	admin.wantResponse("PUT kv/k?acquire="+admin.createSession(""), "200 false")
}

func (a testAgent) grantAccess(user string, prefixes ...string) {
	require.NoError(a, a.client.Admin().SetUser(a.Context(), clients.User{Name: user, Write: prefixes}))
}

func TestLargeTrees(t *testing.T) {
	a, _ := startTwoAgents(t)
	session, batch := a.createSession(sessionWithoutLockDelay), a.client.Batch(t.Context())
	for i := range 1500 {
		batch.Add(clients.OpPut(fmt.Sprintf("big/%04d", i), make([]byte, 1000)))
	}
	_, err := batch.Do()
	require.NoError(t, err)
	for range longtest.Pick(1, 6) { // six exceed the limit of large reads if their slots leak
		a.wantResponse("GET kv/big?recurse", "200 ", "big/0000", "big/1499")
	}
	a.wantResponse(txnRequest("set x", "get-tree big"), "413 ")
	a.wantResponse(txnRequest("set x", "delete-tree big"), "413 ")
	a.wantResponse("GET kv/x", "404 ")
	a.wantResponse("DELETE kv/?recurse", "200 true")
	a.wantResponse("GET kv/?keys", "200 []")
	a.wantResponse("PUT session/renew/"+session, "200 ")
}

func TestTokenSelectsTheUser(t *testing.T) {
	const secret = "0123456789abcdef"
	profile := servertest.StartCluster(t, 1)
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	require.NoError(t, err)
	startAgent(t, profile).grantAccess("shop", "shop/")
	a := startAgent(t, shop, agent.Account{Secret: secret, Profile: profile})
	a.wantResponse("PUT kv/shop/a", "200 true")
	a.wantResponse("PUT kv/a", "403 Permission denied")
	a.wantResponse("GET kv/?recurse&index=1", "403 Permission denied")
	a.wantResponse("PUT session/create", "403 ", "--write .consul/shop/")
	a.wantResponse("GET status/leader", `200 "127.0.0.1:`)
	a.wantResponse("GET kv/shop/a?token=wrong", "403 ACL not found")
	a.header.Set("X-Consul-Token", secret)
	a.wantResponse("PUT kv/a", "200 true")
	a.header.Set("Host", "evil.example:8500")
	a.wantResponse("PUT kv/a", "403 Host")
}

func TestPasswordIsRequired(t *testing.T) {
	t.Parallel()
	const password = "0123456789abcdef"
	a := startAgent(t, servertest.StartCluster(t, 1), agent.Account{Secret: password})
	for _, request := range []string{"GET kv/a", "PUT kv/a", "PUT txn []", "GET agent/self", "GET status/leader", "GET kv/a?token="} {
		a.wantResponse(request, "403 ", "requires a token")
	}
	a.wantResponse("GET kv/a?token=wrong", "403 ACL not found")
	a.wantResponse("GET kv/a?token="+password, "404 ")
	a.header.Set("Host", "agent.example:8501") // the name in a certificate, or behind a proxy on the same machine
	a.wantResponse("GET kv/a?token="+password, "404 ")
	a.wantResponse("GET kv/a", "403 ", "requires a token")
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	a, _ := startTwoAgents(t)
	a.wantResponse("GET catalog/services", "501 ", "/v1/kv/KEY")
	a.wantResponse(`PUT txn [{"Node":{}}]`, "501 ")
	a.wantResponse(`PUT session/create {"Checks":["db"]}`, "501 ")
	a.wantResponse(`PUT session/create {"Checks":[]}`, "501 Sessions that never end")
	a.wantResponse(`PUT session/create {"NodeChecks":[]}`, "501 Sessions that never end")
	a.wantResponse(`PUT session/create {"Checks":[],"NodeChecks":["serfHealth"]}`, "200 ")
	a.wantResponse(`PUT session/create {"Checks":[],"TTL":"1h"}`, "200 ")
	a.wantResponse(`PUT session/create {"Node":"other"}`, "501 ", "--consul-node")
	a.wantResponse("PUT session/destroy/", "400 Missing session")
	a.wantResponse("PUT kv/a%00lock", "400 Invalid key")
	a.wantResponse("DELETE kv/.consul/?recurse", "400 Invalid key")
	a.wantResponse("PUT kv/a?acquire=nonsense", "500 invalid session")
	a.wantResponse(txnRequest(strings.Split(strings.Repeat("get a;", 128)+"get a", ";")...), "413 ")

	query := "GET kv/a?index=" + a.wantResponse("GET kv/a")
	a.wantResponse(query+"&wait=10ms", "404 ")
	var wg sync.WaitGroup
	wg.Go(func() { a.wantResponse(query, "500 ") })
	a.handler.Close()
	wg.Wait()
}

// TestMemoryIsLimitedPerUser sends each kind of request that needs much memory, or needs it for long.
func TestMemoryIsLimitedPerUser(t *testing.T) {
	a, b := startTwoAgents(t)
	large := strings.Repeat("x", 20_000)
	b.wantResponse("PUT kv/big "+large, "200 true")
	requests := []string{
		"PUT kv/a " + large, "GET kv/big", "GET kv/b?recurse", "GET agent/self?near=" + large, txnRequest("get big"), txnRequest("get-tree b"),
		"GET kv/small?index=99", "PUT session/create",
	}
	full := a.handler.MemoryPool().NewReservation("admin")
	full.Set(memory.CapacityBytes)
	session := a.createSession(`{"TTL": "1h"}`)
	a.wantResponse("PUT kv/small?acquire="+session, "200 true")
	a.wantResponse("PUT session/renew/"+session, "200 ")
	for _, request := range requests {
		a.wantResponse(request, "429 ")
	}
	b.wantResponse("GET kv/a", "404 ")
	full.Set(0)
	a.handler.MemoryPool().NewReservation("another").Set(memory.CapacityBytes)
	for _, request := range requests {
		a.wantResponse(request, "200 ")
	}
}

// A blocking query must end when its user loses the right to read.
func TestBlockingQueryLosesRight(t *testing.T) {
	profile := servertest.StartCluster(t, 1)
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	require.NoError(t, err)
	admin := startAgent(t, profile)
	admin.grantAccess("shop", "a", "b")
	a := startAgent(t, shop)
	for _, step := range [][]string{{"a", "b"}, {"b"}} { // the key, and the prefixes that remain
		query := "GET kv/" + step[0] + "?index=" + a.wantResponse("GET kv/"+step[0])
		a.wantResponse(query+"&wait=10ms", "404 ")
		var wg sync.WaitGroup
		wg.Go(func() { a.wantResponse(query, "403 ") })
		admin.grantAccess("shop", step[1:]...)
		wg.Wait()
	}
}

func TestConnectionsAreLimitedPerUser(t *testing.T) {
	const secret = "0123456789abcdef"
	profile := servertest.StartCluster(t, 1)
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	require.NoError(t, err)
	startAgent(t, profile).grantAccess("shop", "a")
	handler := startAgent(t, shop, agent.Account{Secret: secret, Profile: profile}).handler
	web := httptest.NewUnstartedServer(handler)
	web.Listener = handler.LimitConnections(web.Config, web.Listener, 4)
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
		resp.Body.Close()
		if resp.StatusCode != step.want {
			t.Errorf("connection %d: got status %d, want %d", i, resp.StatusCode, step.want)
		}
	}
}

func TestHeaderLinesAreLimited(t *testing.T) {
	handler := startAgent(t, servertest.StartCluster(t, 1)).handler
	web := httptest.NewUnstartedServer(handler)
	web.Listener = handler.LimitConnections(web.Config, web.Listener, 16)
	web.Start()
	defer web.Close()
	put := func(lineCount int) string {
		const bodyLines = 1000 // they must not count
		return fmt.Sprintf("PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n%s\r\n%s",
			bodyLines, strings.Repeat("A:\n", lineCount), strings.Repeat("\n", bodyLines))
	}
	socket, err := net.Dial("tcp", web.Listener.Addr().String())
	require.NoError(t, err)
	defer socket.Close()
	_, err = io.WriteString(socket, put(100)+put(100)+put(200)) // at once, so that net/http could read ahead
	require.NoError(t, err)
	in := bufio.NewReader(socket)
	for _, want := range []int{http.StatusOK, http.StatusOK, http.StatusBadRequest} {
		response, err := http.ReadResponse(in, nil)
		require.NoError(t, err)
		response.Body.Close()
		require.Equal(t, want, response.StatusCode)
	}
}

func TestOnlyIncompleteRequestsTimeOut(t *testing.T) {
	handler := startAgent(t, servertest.StartCluster(t, 1)).handler
	web := httptest.NewUnstartedServer(handler)
	web.Listener = handler.LimitConnections(web.Config, web.Listener, 16)
	web.Config.ReadTimeout /= 100
	web.Start()
	defer web.Close()
	send := func(request string) string {
		socket, err := net.Dial("tcp", web.Listener.Addr().String())
		require.NoError(t, err)
		defer socket.Close()
		require.NoError(t, socket.SetDeadline(time.Now().Add(20*time.Second)))
		_, err = io.WriteString(socket, request)
		require.NoError(t, err)
		response, err := io.ReadAll(socket)
		require.NoError(t, err, "violation of boundedness: the connection stays open")
		return string(response)
	}
	const put = "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n"
	require.Contains(t, send(put+"\r\n"), "Failed to read the body")
	send(put + "Expect: unknown\r\n\r\n") // it reaches no handler
	index := regexp.MustCompile(`X-Consul-Index: (\d+)`).FindStringSubmatch(send("GET /v1/kv/a HTTP/1.0\r\n\r\n"))
	require.Contains(t, send("GET /v1/kv/a?wait=600ms&index="+index[1]+" HTTP/1.0\r\n\r\n"), "404 Not Found")
}

func TestQueryParametersAreLimited(t *testing.T) {
	a := startAgent(t, servertest.StartCluster(t, 1))
	a.wantResponse("GET kv/a?"+strings.Repeat("a&", 100), "400 Invalid query: more than 32 parameters")
}

// TestWithoutQuorum checks that the holder of a lock learns that it is cut off, and that stale queries continue.
func TestWithoutQuorum(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := servertest.NewCluster(t, 2)
	c.StartAll()
	a := startAgent(t, c.Profile)
	a.wantResponse("PUT kv/job old", "200 true")
	index := poll.Until(t, "replica 1 to execute the write", func() (string, bool) {
		_, err := a.client.Get(t.Context(), "job", clients.AtReplica(1))
		_, index := a.do("GET kv/job")
		return index, err == nil
	})
	query := func(mode string) <-chan string {
		done := make(chan string, 1)
		go func() {
			response, _ := a.do("GET kv/job?raw&" + mode + "&index=" + index)
			done <- response
		}()
		return done
	}
	consistent, stale := query("consistent"), query("stale")
	c.Stop(1)
	require.Regexp(t, "^500 .*no quorum", <-consistent)
	poll.Until(t, "the isolation", func() (any, bool) { return nil, c.Servers[0].Status().Isolated })
	poll.Until(t, "the client to know it", func() (any, bool) { return nil, !a.client.HasQuorum() })
	response, _ := a.do("PUT kv/job refused")
	require.Regexp(t, "^500 .*not applied", response)
	a.wantResponse("GET kv/job?raw&stale", "200 old")
	c.Start(1)
	poll.Until(t, "a write", func() (string, bool) {
		response, _ := a.do("PUT kv/job new")
		return response, response == "200 true"
	})
	require.Equal(t, "200 new", <-stale)
	poll.Until(t, "the client to know the quorum", func() (any, bool) { return nil, a.client.HasQuorum() })
}

func TestGetIsOneLocalRead(t *testing.T) {
	t.Parallel()
	cluster := servertest.NewCluster(t, 1)
	cluster.StartAll()
	a := startAgent(t, cluster.Profile)
	_, err := a.client.Admin().SetLocalReaders(t.Context(), "config/", []clients.ReplicaID{1})
	require.NoError(t, err)
	a.wantResponse("PUT kv/config/a blue", "200 true")
	before := cluster.Servers[0].StatusNow()
	a.wantResponse("GET kv/config/a?raw", "200 blue")
	require.Equal(t, before.LocalReads+1, cluster.Servers[0].StatusNow().LocalReads)
}
