package httpapi_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/agent/httpapi"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

var visit = commands.Define("pages/visit",
	func(page string) commands.Keys { return commands.Write("visits/" + page) },
	func(tx *commands.Tx, page string) (int, error) {
		if page == "closed" {
			return 0, commands.Error("closed")
		}
		count, _ := tx.GetJSON[int]("visits/" + page)
		tx.PutJSON("visits/"+page, count+1)
		return count + 1, nil
	})

type object = map[string]any

// fixture is an agent.
type fixture struct {
	t       testing.TB
	cluster *servertest.Cluster
	users   *agent.Users
	client  *clients.Client
	handler *httpapi.Handler
	web     *httptest.Server
	header  http.Header // is added to each request
}

func start(t testing.TB, replicas int) fixture {
	cluster := servertest.NewCluster(t, replicas)
	cluster.Machine = commands.Machine(visit)
	cluster.StartAll()
	return fixture{t: t, cluster: cluster}.newAgent()
}

// newAgent starts another agent for the same cluster.
func (f fixture) newAgent(accounts ...agent.Account) fixture {
	var err error
	f.users, err = agent.Connect(f.t.Context(), profile.Source{File: f.cluster.Profile}, accounts, clients.WithTimeout(time.Minute))
	require.NoError(f.t, err)
	f.client = f.users.Default().Client
	f.handler = httpapi.NewHandler(f.users, httpapi.Options{Commands: []commands.Command{visit}, Timeout: time.Minute})
	f.web = httptest.NewUnstartedServer(f.handler)
	f.web.Listener = f.handler.LimitConnections(f.web.Config, f.web.Listener, 100)
	f.web.Start()
	f.t.Cleanup(func() {
		f.handler.Close()
		f.web.Close()
		f.users.Close()
	})
	return f
}

func (f fixture) with(name string, values ...string) fixture {
	f.header = http.Header{name: values}
	return f
}

func (f fixture) send(ctx context.Context, method, path, body string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, f.web.URL+"/epaxos/v1/"+path, strings.NewReader(body))
	require.NoError(f.t, err)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded") // as curl does
	maps.Copy(req.Header, f.header)
	if host := f.header.Get("Host"); host != "" {
		req.Host = host
	}
	return f.web.Client().Do(req)
}

// call returns the JSON of a response, with its status as another field.
func (f fixture) call(method, path, body string) (got object) {
	f.t.Helper()
	response, err := f.send(f.t.Context(), method, path, body)
	require.NoError(f.t, err)
	defer response.Body.Close()
	require.NoError(f.t, json.NewDecoder(response.Body).Decode(&got))
	got["status"] = float64(response.StatusCode)
	return got
}

// expect posts a request, and compares the fields in want, which is JSON without its braces. The default status is 200.
func (f fixture) expect(path, body, want string) object {
	f.t.Helper()
	got := f.call(http.MethodPost, path, body)
	requireFields(f.t, got, want)
	return got
}

func requireFields(t testing.TB, got object, want string) {
	t.Helper()
	fields := object{"status": 200.0}
	require.NoError(t, json.Unmarshal([]byte("{"+want+"}"), &fields))
	for name, value := range fields {
		require.Equal(t, value, got[name], "%s of %.200v", name, got)
	}
}

func (f fixture) grant() string {
	return f.expect("lease/grant", `{"ttl_s": 600}`, `"ttl_s": 600`)["lease"].(string)
}

func TestKeys(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	for _, c := range [][3]string{
		{"get", `{"key": "a"}`, `"found": false, "value": null`},
		{"put", "\uFEFF" + `{"key": "a", "value": ""}` + "\r\n", `"version": 1`},
		{"get", `{"key": "a"}`, `"found": true, "value": "", "version": 1`},
		{"append", `{"key": "a", "value": "<é>"}`, `"version": 2`},
		{"put-if-absent", `{"key": "a", "value": "x"}`, `"succeeded": false, "value": "<é>"`},
		{"incr", `{"key": "a"}`, `"status": 409, "code": "not_a_number", "outcome": "not applied"`},
		{"txn", `{"if": [{"key": "a", "number": 1}], "else": [{"op": "del", "key": "a"}]}`, `"status": 409, "code": "not_a_number"`},
		{"swap", `{"key": "a", "value_base64": "/wA="}`, `"value": "<é>"`},
		{"take", `{"key": "a"}`, `"value_base64": "/wA=", "value": null`},
		{"add", `{"key": "n", "delta": 9007199254740993}`, `"status": 400, "outcome": "not applied"`},
		{"add", `{"key": "n", "delta": 9007199254740992}`, ``},
		{"incr", `{"key": "n", "delta": 9007199254740993}`, `"value": "18014398509481985"`},
		{"del", `{"key": "n"}`, `"found": true`},
		{"put", `{"key": "r//../1", "value": "1"}`, ``},
		{"put", `{"key": {"base64": "ci//"}, "value": "2"}`, ``},
		{"range", `{"prefix": "r/", "limit": 1}`, `"count": 1, "next": {"base64": "ci//"}`},
		{"range", `{"from": {"base64": "ci//"}, "to": "s"}`, `"count": 1, "next": null`},
		{"txn", `{"if": [{"key": "a", "exists": true}], "else": [{"op": "incr", "key": "else"}]}`, `"succeeded": false`},
		{"txn", `{"if": [{"key": "else", "number": 1}], "then": [{"op": "del-range", "prefix": "r/"}]}`, `"succeeded": true`},
		{"del-range", `{"all": true}`, `"count": 1`},
		{"call/pages/visit", `"home"`, `"result": 1`},
		{"call/pages/visit", `"closed"`, `"status": 422, "code": "failed", "refusal": "closed", "outcome": "not applied"`},
	} {
		f.expect(c[0], c[1], c[2])
	}
	for _, write := range [][2]string{{"put", `, "value": "1"`}, {"add", ""}, {"expire", ""}} {
		f.expect(write[0], `{"key": "ttl", "ttl_s": 3600`+write[1]+`}`, ``)
		require.NotNil(t, f.expect("get", `{"key": "ttl"}`, ``)["expires"], write[0])
		f.expect("expire", `{"key": "ttl"}`, ``)
		f.expect("get", `{"key": "ttl"}`, `"found": true, "expires": null`)
	}
	snapshot := f.expect("snapshot/create", `{"ttl_s": 600}`, ``)["snapshot"].(string)
	f.expect("get?snapshot="+snapshot, `{"key": "ttl"}`, `"found": true`)
	f.expect("snapshot/release", `{"snapshot": "`+snapshot+`"}`, `"succeeded": true`)
	f.expect("get?snapshot="+snapshot, `{"key": "a"}`, `"status": 410, "code": "snapshot_gone"`)
	require.Zero(t, f.handler.MemoryPool().Total())
}

func TestConsistencies(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.expect("put", `{"key": "a", "value": "old"}`, ``)
	snapshot := f.expect("snapshot/create", `{"ttl_s": 600}`, ``)["snapshot"].(string)
	token := f.newAgent().expect("put", `{"key": "a", "value": "new"}`, ``)["token"].(string)
	f.expect("get?consistency=session&token="+token, `{"key": "a"}`, `"value": "new"`)
	f.expect("get?snapshot="+snapshot, `{"key": "a"}`, `"value": "old"`)
	f.expect("range?snapshot="+snapshot, `{"prefix": "a"}`, `"pairs": [{"key": "a", "value": "old", "version": 1}]`)
	f.expect("txn?snapshot="+snapshot, `{"if": [{"key": "a", "value": "old"}]}`, `"succeeded": true`)
	f.expect("get?consistency=linearizable", `{"key": "a"}`, `"value": "new", "age_ms": null`)
	poll.Until(t, "the age of a stale read", func() (any, bool) {
		got := f.expect("get?consistency=stale", `{"key": "a"}`, ``)
		return got, got["age_ms"] != nil
	})
}

func TestRepeatedWriteTakesEffectOnce(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	other := f.newAgent()
	session := f.expect("session/open", `{"ttl_s": 600}`, ``)["session"].(string)
	numbered := func(f fixture, n int) fixture { return f.with("Idempotency-Key", fmt.Sprint(session, "/", n)) }
	for _, f := range []fixture{f, f, other} {
		numbered(f, 1).expect("incr", `{"key": "n"}`, `"value": "1"`)
		numbered(f, 2).expect("put", `{"key": "a", "value": "", "ttl_s": 600}`, `"version": 1`)
		numbered(f, 3).expect("txn", `{"if": [{"key": "n", "number": 1}], "then": [{"op": "incr", "key": "n"}]}`, `"succeeded": true`)
		numbered(f, 4).expect("call/pages/visit", `"home"`, `"result": 1`)
	}
	numbered(f, 1).expect("incr", `{"key": "other"}`, `"status": 409, "code": "key_reused"`)
	f.expect("session/settle", `{"request": "`+session+`/1"}`, `"outcome": "applied"`)
	f.expect("session/settle", `{"request": "`+session+`/5"}`, `"outcome": "not applied"`)
	numbered(f, 5).expect("incr", `{"key": "n"}`, `"status": 409, "code": "settled", "outcome": "not applied"`)
	const full = `"status": 409, "code": "session_full", "retryable": false`
	numbered(f, 8193).expect("incr", `{"key": "late"}`, full)
	f.expect("session/settle", `{"request": "`+session+`/8193"}`, full)
	f.expect("session/checkpoint", `{"session": "`+session+`", "number": 3}`, ``)
	numbered(f, 8193).expect("incr", `{"key": "late"}`, `"value": "1"`)
	numbered(f, 7).expect("get", `{"key": "late"}`, `"value": "1"`)
	f.expect("session/settle", `{"request": "`+session+`/2"}`, `"status": 410, "code": "forgotten"`)
	numbered(f, 1).expect("incr", `{"key": "n"}`, `"status": 410, "code": "forgotten", "outcome": "unknown"`)
	f.expect("session/close", `{"session": "`+session+`"}`, ``)
	numbered(f, 6).expect("incr", `{"key": "n"}`, `"status": 410, "code": "session_gone", "retryable": false`)
	f.expect("get", `{"key": "n"}`, `"value": "2"`)
}

func TestIdempotencyKeyIsReadAsItsSenderMeansIt(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	pay := func(key, want string) object {
		return f.with("Idempotency-Key", key).expect("incr", `{"key": "n"}`, want)
	}
	pay(`"order-17"`, `"value": "1"`)
	pay(`order-17`, `"value": "1"`)
	pay(`"a \"b\" \\"`, `"value": "2"`)
	pay(`a "b" \`, `"value": "2"`)
	for _, wrong := range []string{`""`, `" "`, `"/1"`, `"open`, `"a"b"`, `"a", "b"`, `"a";p=1`, `"\n"`} {
		pay(wrong, `"status": 400, "outcome": "not applied", "retryable": false`)
	}
	reserved := pay("8e03978e40d543e8bc936894a57f9324/1", `"status": 410, "retryable": false`)
	require.Contains(t, reserved["error"], "use another separator")
	require.NotContains(t, reserved["error"], "restored")
	f.expect("get", `{"key": "n"}`, `"value": "2"`)
}

// Without a quorum, a write that the replica has received may still take effect.
func TestErrorsTellTheOutcome(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.expect("incr", `{"key": "n"}`, ``)
	for i := range 3 {
		f.cluster.Crash(i)
	}
	post := func(path string) (got object) {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		req := httptest.NewRequestWithContext(ctx, http.MethodPost, "/epaxos/v1/"+path, strings.NewReader(`{"key": "n"}`))
		recorder := httptest.NewRecorder()
		f.handler.ServeHTTP(recorder, req)
		require.NoError(t, json.Unmarshal(recorder.Body.Bytes(), &got))
		got["status"] = float64(recorder.Code)
		return got
	}
	write := post("incr")
	requireFields(t, write, `"status": 504, "code": "timeout"`)
	if write["outcome"] != "not applied" { // on a loaded machine, it may never have been sent
		requireFields(t, write, `"status": 504, "outcome": "unknown", "retryable": false`)
		require.Contains(t, write["request"], "/")
	}
	requireFields(t, post("get"), `"status": 504, "outcome": "not applied", "retryable": true`)
}

func TestLeasesAndLocks(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	ann, bob := f.grant(), f.grant()
	lock := func(lease, more string) string { return `{"name": "m", "lease": "` + lease + `"` + more + `}` }
	awaitWaiters := func(count int) {
		t.Helper()
		poll.Until(t, "the queue", func() (any, bool) {
			got := f.expect("range", `{"prefix": "m/waiters/"}`, ``)
			return got, got["count"] == float64(count)
		})
	}
	f.expect("put", `{"key": "a", "value": "", "lease": "`+ann+`"}`, ``)
	f.expect("lease/keep", `{"lease": "`+ann+`"}`, `"ttl_s": 600`)
	first := f.expect("lock", lock(ann, ""), ``)["token"].(float64)
	f.expect("lock", lock(bob, ""), `"status": 409, "code": "held", "outcome": "not applied"`)
	f.expect("lock", lock(ann, ""), `"status": 409, "code": "held"`)
	session, err := recipes.NewSession(t.Context(), f.client, time.Hour)
	require.NoError(t, err)
	defer session.Close(t.Context())
	_, err = recipes.NewMutex(session, "m").TryLock(t.Context())
	require.ErrorIs(t, err, recipes.ErrHeld)

	// Whoever stops waiting leaves the queue: after wait_s, a broken connection, or a shutdown.
	f.expect("lock", lock(bob, `, "wait_s": 0.1`), `"status": 504, "code": "timeout"`)
	awaitWaiters(0)
	ctx, disconnect := context.WithCancel(t.Context())
	go f.send(ctx, http.MethodPost, "lock", lock(bob, `, "wait_s": 600`))
	awaitWaiters(1)
	disconnect()
	awaitWaiters(0)
	other, waited := f.newAgent(), make(chan object, 1)
	go func() { waited <- other.call(http.MethodPost, "lock", lock(bob, `, "wait_s": 600`)) }()
	awaitWaiters(1)
	other.handler.Close()
	requireFields(t, <-waited, `"status": 503`)
	awaitWaiters(0)

	go func() { waited <- f.call(http.MethodPost, "lock", lock(bob, `, "wait_s": 600`)) }()
	awaitWaiters(1)
	f.expect("lease/revoke", `{"lease": "`+ann+`"}`, ``)
	second := (<-waited)["token"].(float64)
	require.Greater(t, second, first)
	f.expect("get", `{"key": "a"}`, `"found": false`)
	f.expect("unlock", fmt.Sprintf(`{"name": "m", "token": %v}`, first), `"succeeded": false`)
	f.expect("unlock", fmt.Sprintf(`{"name": "m", "token": %v}`, second), `"succeeded": true`)
	const gone = `"status": 410, "code": "lease_gone", "outcome": "not applied", "retryable": false`
	f.expect("lock", lock(ann, ""), gone)
	f.expect("lease/keep", `{"lease": "`+ann+`"}`, gone)
	f.expect("put", `{"key": "a", "value": "", "lease": "`+ann+`"}`, gone)
}

func TestElections(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	ann, bob := f.grant(), f.grant()
	body := func(lease, more string) string { return `{"name": "e", "lease": "` + lease + `", ` + more + `}` }
	leader := func(want string) { t.Helper(); f.expect("election/leader", `{"name": "e"}`, want) }
	leader(`"token": 0, "value": null`)
	first := fmt.Sprint(`"token": `, f.expect("election/campaign", body(ann, `"value": "ann"`), ``)["token"])
	leader(first + `, "value": "ann"`)
	f.expect("election/campaign", body(bob, `"value": "bob"`), `"status": 409, "code": "held"`)
	f.expect("election/proclaim", body(bob, first+`, "value": "bob"`), `"succeeded": false`)
	f.expect("election/proclaim", body(ann, first+`, "value": "moved"`), `"succeeded": true`)
	for seen, err := range recipes.Observe(t.Context(), f.client, "e") {
		require.NoError(t, err)
		require.Equal(t, "moved", string(seen.Value))
		break
	}

	waited := make(chan object, 1)
	go func() {
		waited <- f.call(http.MethodPost, "election/campaign", body(bob, `"value": "bob", "wait_s": 600`))
	}()
	f.expect("election/resign", `{"name": "e", `+first+`}`, `"succeeded": true`)
	second := fmt.Sprint(`"token": `, (<-waited)["token"])
	f.expect("election/resign", `{"name": "e", `+first+`}`, `"succeeded": false`)
	f.expect("election/proclaim", body(ann, first+`, "value": "late"`), `"succeeded": false`)
	leader(second + `, "value": "bob"`)
	f.expect("election/proclaim", body(bob, second+`, "value": ""`), `"succeeded": true`)
	f.expect("lease/revoke", `{"lease": "`+bob+`"}`, ``)
	f.expect("range", `{"from": "e/u", "to": "e0"}`, `"count": 0`) // the value ends with the lease
	leader(`"token": 0`)
}

// stream is a watch.
type stream struct {
	t      testing.TB
	lines  *bufio.Scanner
	lastID string
}

func (f fixture) watch(query string) *stream {
	response, err := f.send(f.t.Context(), http.MethodGet, "watch?"+query, "")
	require.NoError(f.t, err)
	f.t.Cleanup(func() { response.Body.Close() })
	require.Equal(f.t, "text/event-stream", response.Header.Get("Content-Type"))
	s := &stream{t: f.t, lines: bufio.NewScanner(response.Body)}
	s.lines.Buffer(nil, 8<<20)
	require.True(f.t, s.lines.Scan())
	s.lastID = strings.TrimPrefix(s.lines.Text(), "id: ")
	return s
}

func (s *stream) expect(want string) {
	s.t.Helper()
	for s.lines.Scan() {
		switch name, value, _ := strings.Cut(s.lines.Text(), ": "); name {
		case "id":
			s.lastID = value
		case "data":
			got := object{"status": 200.0}
			require.NoError(s.t, json.Unmarshal([]byte(value), &got))
			requireFields(s.t, got, want)
			return
		}
	}
	s.t.Fatal("the stream has ended:", s.lines.Err())
}

func TestWatchResumesAtAnotherAgent(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	f.expect("txn", `{"then": [{"op": "put", "key": "w/a", "value": "1"}, {"op": "put", "key": "w/b", "value": "2"}]}`, ``)
	other := f.newAgent()
	changes, state := other.watch("prefix=w/"), other.watch("prefix=w/&state=true")
	before := changes.lastID
	first := f.watch("prefix=w/&token=" + state.lastID)
	first.expect(`"type": "state", "key": "w/a"`)
	state.expect(`"type": "state", "key": "w/a"`)
	other.handler.Close()
	changes.expect(`"code": "unavailable", "retryable": true`)

	f.expect("put", `{"key": "w/a", "value": "x\n\ndata: {}"}`, ``)
	f.expect("put", `{"key": "other", "value": ""}`, ``)
	changes = f.watch("prefix=w/&token=" + before)
	changes.expect(`"type": "put", "key": "w/a", "value": "x\n\ndata: {}"`)
	f.expect("add", `{"key": "w/b", "delta": 5}`, ``)
	changes.expect(`"type": "add", "delta": 5`)
	f.expect("del", `{"key": "w/a"}`, ``)
	f.with("Last-Event-Id", changes.lastID).watch("prefix=w/&token=" + before).expect(`"type": "delete", "key": "w/a"`)

	state = f.with("Last-Event-Id", state.lastID).watch("prefix=w/&state=true") // as EventSource reconnects
	state.expect(`"type": "put", "key": "w/a"`)
	state.expect(`"type": "delete", "key": "w/a"`)
	state.expect(`"type": "state", "key": "w/b", "value": "7"`)
	state.expect(`"type": "current"`)
}

func TestUsersAndWebPages(t *testing.T) {
	t.Parallel()
	const denied, put = `"status": 403, "code": "forbidden", "outcome": "not applied"`, `{"key": "shop/a", "value": ""}`
	open := start(t, 1)
	open.with("Origin", "https://page.example").expect("put", put, denied)
	open.with("Sec-Fetch-Site", "cross-site").expect("put", put, denied)
	open.with("Host", "page.example").expect("put", put, denied)

	file, _, err := bootstrap.NewUser(open.cluster.Dir, "shop")
	require.NoError(t, err)
	require.NoError(t, open.client.Admin().SetUser(t.Context(), clients.User{Name: "shop", Write: []string{"shop/"}}))
	f := open.newAgent(agent.Account{Secret: "secret of the agent"}, agent.Account{Secret: "secret of the shop", Profile: file})
	f.expect("put", put, denied)
	f.with("Authorization", "Bearer a guess").expect("put", put, denied)
	shop := f.with("Authorization", "Bearer secret of the shop")
	shop.expect("put", put, `"version": 1`)
	shop.expect("get", `{"key": "other"}`, denied)
	shop.expect("call/pages/visit", `"home"`, denied)
	shop.expect("lock", `{"name": "other", "lease": "`+shop.grant()+`"}`, denied)
	requireFields(t, shop.call(http.MethodGet, "watch", ""), denied)
	resumed := "watch?key=other&token=" + open.watch("key=other").lastID
	requireFields(t, shop.call(http.MethodGet, resumed, ""), denied)
	shop.expect("snapshot/release", `{"snapshot": "`+open.expect("snapshot/create", `{"ttl_s": 600}`, ``)["snapshot"].(string)+`"}`, denied)

	// A secret that is empty or in the wrong place does not give the rights of the agent's own user.
	f = open.newAgent(agent.Account{Secret: "secret of the shop", Profile: file})
	f.expect("put", put, ``)
	f.with("Authorization", "Bearer ").expect("put", put, denied)
	f.with("Authorization", "secret of the shop").expect("put", put, denied)
	f.with("Authorization", "Bearer secret of the shop", "Bearer other").expect("put", put, denied)
	f.with("X-Consul-Token", "secret of the shop").expect("put", put, denied)
}

// FuzzTransaction checks that what the API accepts keeps its meaning if it is encoded again, and can be converted.
func FuzzTransaction(f *testing.F) {
	f.Add(`{"if": [{"prefix": {"base64": "/w=="}, "count": 1}], "then": [{"op": "put", "key": "a", "value": "", "ttl_s": 0.5}]}`)
	f.Add(`{"else": [{"op": "add", "key": "n", "delta": -1}, {"op": "range", "from": "a", "limit": 2}]}`)
	f.Fuzz(func(t *testing.T, body string) {
		var txn, again kvjson.Txn
		if kvjson.Decode([]byte(body), &txn) != nil || txn.Validate() != nil {
			return
		}
		txn.Build(new(clients.Client).Txn(t.Context()))
		first, err := json.Marshal(txn)
		require.NoError(t, err)
		require.NoError(t, kvjson.Decode(first, &again))
		second, _ := json.Marshal(again)
		require.Equal(t, string(first), string(second))
	})
}

// BenchmarkRequest compares the time of one request with that of Consul's API, with one replica.
func BenchmarkRequest(b *testing.B) {
	f, value := start(b, 1), strings.Repeat("x", 100)
	web := httptest.NewUnstartedServer(nil)
	handler := consul.NewHandler(f.users)
	web.Config.Handler, web.Listener = handler, handler.LimitConnections(web.Config, web.Listener, 100)
	web.Start()
	defer web.Close()
	own := f.web.URL + "/epaxos/v1/"
	for _, c := range [][4]string{
		{"put/own", http.MethodPost, own + "put", `{"key": "a", "value": "` + value + `"}`},
		{"put/consul", http.MethodPut, web.URL + "/v1/kv/a", value},
		{"get/own", http.MethodPost, own + "get", `{"key": "a"}`},
		{"get/consul", http.MethodGet, web.URL + "/v1/kv/a", ""},
	} {
		b.Run(c[0], func(b *testing.B) {
			for b.Loop() {
				req, _ := http.NewRequest(c[1], c[2], strings.NewReader(c[3]))
				response, err := web.Client().Do(req)
				require.NoError(b, err)
				io.Copy(io.Discard, response.Body)
				response.Body.Close()
				require.Equal(b, http.StatusOK, response.StatusCode)
			}
		})
	}
}
