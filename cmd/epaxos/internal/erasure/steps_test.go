package erasure

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent/httpapi"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
)

// The requests that write. Each customer gets them before the purge, and those who remain get them again afterwards.

type orderArguments struct {
	Key, Note, Refusal string
}

var order = commands.Define("order", func(a orderArguments) commands.Keys { return commands.Write(a.Key) },
	func(tx *commands.Tx, a orderArguments) (string, error) {
		if a.Refusal != "" {
			return "", commands.Error(a.Refusal)
		}
		tx.Put(a.Key, []byte(a.Note))
		return a.Note, nil
	})

// step is some requests of one user about one customer.
type step struct {
	name  string
	kinds string // the constants of package wire for the requests that it sends
	take  func(*visit)
}

var steps = []step{
	{"keys over HTTP", "RequestCommand OpPut OpCompareAndSet OpSwap OpAppend OpIncrement OpAdd OpExpire OpTake OpDelete", keysOverHTTP},
	{"transaction", "OpTxn OpDeleteRange OpClaim OpRelease", transaction},
	{"session", "RequestSession SessionOpen SessionKeepAlive SessionCheckpoint SessionClose", sessionResults},
	{"command", "", callCommand},
	{"lease and lock", "SessionGrantLease SessionInspect", leaseAndLock},
	{"jobs", "OpEnqueue OpTakeDue OpMoveJob OpExtendJob OpCheckJob", jobs},
	{"command line", "", writeOnCommandLine},
	{"Redis", "OpLastVersion", writeWithRedis},
	{"Consul", "", writeWithConsul},
}

// visit is one run of a step.
type visit struct {
	*twin
	*customer
	step, user string
}

// retry is a write that its user can repeat.
type retry struct {
	label string
	send  func() string
}

// takeSteps takes each step for the victim, and a third of the steps for the others, in a random order.
func (w *twin) takeSteps(customers ...*customer) {
	var all []func()
	for _, c := range customers {
		for _, s := range steps {
			v := &visit{twin: w, customer: c, step: s.name, user: userNames[w.rand.IntN(2)]}
			if c == w.victim || w.rand.IntN(3) == 0 {
				all = append(all, func() { s.take(v) })
			}
		}
	}
	w.rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, take := range all {
		take()
	}
}

// got records the response to a request of the step.
func (v *visit) got(response string) string {
	v.observe(observation{label: v.step + " as " + v.user, response: response, isResult: true})
	return response
}

// do sends an operation over HTTP, which must succeed.
func (v *visit) do(operation, body string, args ...any) string {
	response := v.got(v.post(v.user, operation, body, args...))
	require.True(v, strings.HasPrefix(response, "200"), "%s: %s", operation, response)
	return response
}

// repeatable sends a write, and keeps it for the probes.
func (v *visit) repeatable(send func() string) {
	v.got(send())
	v.retries = append(v.retries, retry{"retry of " + v.step + " as " + v.user, send})
}

// doKeyed is like do, with an idempotency key.
func (v *visit) doKeyed(operation, body string, args ...any) {
	key := v.secret("name")
	v.repeatable(func() string {
		response := v.sendHTTP(v.user, http.MethodPost, httpapi.Prefix+"v1/"+operation, fmt.Sprintf(body, args...), key)
		return v.withoutEchoes(response, args...)
	})
}

// withoutEchoes removes what a response repeats of its request. After a restore, no retry may get anything else of the
// victim.
func (v *visit) withoutEchoes(response string, sent ...any) string {
	if v.phase == "restored" {
		for _, text := range sent {
			response = strings.ReplaceAll(response, fmt.Sprint(text), "")
		}
	}
	return response
}

var padding = strings.Repeat(".", 100)

// newValue returns a value for a pack of results, for a result of its own, or for the value log.
func (v *visit) newValue() string {
	return v.secret("value") + strings.Repeat(padding, []int{0, 0, 0, 0, 0, 1, 1, 21}[v.rand.IntN(8)])
}

func (v *visit) client() *clients.Client { return v.clients[v.user] }

// field returns a string or a number in a JSON response.
func (v *visit) field(response, name string) string {
	match := regexp.MustCompile(`"` + name + `": ?"?([^",}]+)`).FindStringSubmatch(response)
	require.NotNil(v, match, "no %s in %s", name, response)
	return match[1]
}

func keysOverHTTP(v *visit) {
	key, counter, deleted := v.newKey(), v.newKey(), v.newKey()
	v.do("put-if-absent", `{"key": %q, "value": %q}`, key, v.newValue())
	v.do("append", `{"key": %q, "value": %q}`, key, v.newValue())
	v.doKeyed("swap", `{"key": %q, "value": %q}`, key, v.newValue())
	v.do("expire", `{"key": %q, "ttl_s": 3600}`, key)
	v.doKeyed("incr", `{"key": %q}`, counter)
	v.do("add", `{"key": %q}`, counter)
	v.doKeyed("put", `{"key": %q, "value": %q}`, deleted, v.newValue())
	v.doKeyed("take", `{"key": %q}`, deleted)
	v.do("del", `{"key": %q}`, deleted)
	v.do("put", `{"key": %q, "value": %q}`, sharedKey, v.newValue())
}

// transaction lets the victim and the partner share requests, whose results have the values of both.
func transaction(v *visit) {
	other := v.customer
	if v.customer == v.victim {
		other = v.partner
	}
	own, voucher, folder := v.newKey(), other.newKey(), v.newKey()+"/"
	v.do("txn", `{"then": [{"op": "put", "key": %q, "value": %q}, {"op": "put", "key": %q, "value": %q}, {"op": "put", "key": %q, "value": ""}]}`,
		own, v.newValue(), voucher, other.secret("value"), folder+"1")
	v.doKeyed("txn", `{"then": [{"op": "take", "key": %q}, {"op": "get", "key": %q}]}`, voucher, own)
	v.doKeyed("txn", `{"if": [{"key": %q, "exists": false}], "then": [{"op": "del", "key": %[1]q}], "else": [{"op": "get", "key": %[1]q}]}`, own)
	v.do("del-range", `{"prefix": %q}`, folder)
	for _, op := range []clients.Op{clients.OpClaim(own, 7), clients.OpRelease(own, 7)} {
		v.got(describeResult(v.client().Begin(v.Context(), op).Wait()))
	}
}

// sessionResults leaves results in a session, and lets the administrator try to leave one in that of the reader.
func sessionResults(v *visit) {
	ctx := v.Context()
	session := must(clients.ParseSessionID(v.field(v.do("session/open", `{"ttl_s": 3600}`), "session")))(v)
	inSession := func(session clients.SessionID, number uint64) context.Context {
		return clients.WithRequestID(ctx, clients.RequestID{Session: session, Number: number})
	}
	key := v.newKey()
	v.got(describeResult(v.client().Put(inSession(session, 1), key, []byte(v.newValue()))))
	v.past.requests = append(v.past.requests, sentRequest{clients.RequestID{Session: session, Number: 2}, v.user})
	v.repeatable(func() string { return describeResult(v.client().Take(inSession(session, 2), key)) })
	v.do("session/checkpoint", `{"session": %q, "number": 2}`, session)
	require.NoError(v, v.client().Raw().KeepSession(ctx, session))

	foreign := must(v.clients[readerUser].Raw().OpenSession(ctx, time.Hour))(v)
	v.got(describeResult(v.client().Put(ctx, key, []byte(v.newValue()))))
	v.got(describeResult(v.admin().Take(inSession(foreign, 1), key)))
	v.past.requests = append(v.past.requests, sentRequest{clients.RequestID{Session: foreign, Number: 1}, adminUser})
	v.do("session/close", `{"session": %q}`, v.field(v.do("session/open", `{"ttl_s": 3600}`), "session"))
}

func callCommand(v *visit) {
	v.doKeyed("call/order", `{"Key": %q, "Note": %q}`, v.newKey(), v.secret("argument"))
	refused := orderArguments{Key: v.newKey(), Refusal: v.secret("refusal")}
	key := v.secret("name")
	v.repeatable(func() string {
		_, err := order.Call(clients.WithIdempotencyKey(v.Context(), key), v.client(), refused)
		return v.withoutEchoes(fmt.Sprint(err), refused.Refusal) // no backup has a refusal, so the call runs again
	})
}

func leaseAndLock(v *visit) {
	lease := v.field(v.do("lease/grant", `{"ttl_s": 3600}`), "lease")
	v.past.leases = append(v.past.leases, must(clients.ParseLeaseID(lease))(v))
	// This key keeps the lease in a backup.
	v.do("put", `{"key": %q, "value": "", "lease": %q}`, fmt.Sprint(shopPrefix, "worker/", len(v.past.leases)), lease)
	v.do("put", `{"key": %q, "value": %q, "lease": %q}`, v.newKey(), v.newValue(), lease)
	name := v.newKey()
	token := v.field(v.do("lock", `{"name": %q, "lease": %q}`, name, lease), "token")
	if v.rand.IntN(2) == 0 {
		v.do("lease/keep", `{"lease": %q}`, lease)
	}
	v.do("unlock", `{"name": %q, "token": %s}`, name, token)

	name, lease = v.newKey(), v.field(v.do("lease/grant", `{"ttl_s": 3600}`), "lease")
	token = v.field(v.do("election/campaign", `{"name": %q, "lease": %q, "value": %q}`, name, lease, v.newValue()), "token")
	v.do("election/proclaim", `{"name": %q, "lease": %q, "token": %s, "value": %q}`, name, lease, token, v.newValue())
	v.do("election/leader", `{"name": %q}`, name)
	v.do("election/resign", `{"name": %q, "token": %s}`, name, token)
	v.do("lease/keep", `{"lease": %q}`, lease)
	v.do("lease/revoke", `{"lease": %q}`, lease)
}

// jobs leaves a job in each state. No other job is due meanwhile, and all have different times, so that the twins take
// and list them in the same order.
func jobs(v *visit) {
	nextDelay := func() int {
		v.past.jobs++
		return 3600 + 120*v.past.jobs
	}
	take := func() string {
		v.doKeyed("enqueue", `{"queue": %q, "id": %q, "value": %q}`, mailQueue, v.newJobID(), v.newValue())
		return v.field(v.do("job/take", `{"queue": %q, "wait_s": 60, "timeout_s": %d}`, mailQueue, nextDelay()), "receipt")
	}
	v.do("job/extend", `{"receipt": %q, "timeout_s": %d}`, take(), nextDelay())
	v.do("job/retry", `{"receipt": %q, "delay_s": %d, "reason": %q}`, take(), nextDelay(), v.secret("reason"))
	v.do("job/fail", `{"receipt": %q, "reason": %q}`, take(), v.secret("reason"))
	v.do("job/ack", `{"receipt": %q}`, take())
	v.do("txn", `{"ack": %q, "then": [{"op": "put", "key": %q, "value": ""}]}`, take(), v.newKey())
	v.do("job/repeat", `{"queue": %q, "id": %q, "period_s": 31622400, "value": %q}`, digestQueue, v.newJobID(), v.newValue())
}

func writeOnCommandLine(v *visit) {
	key, request := v.newKey(), v.secret("name")
	v.got(v.commandLine(v.user, "put", key, v.newValue(), "-o", "json"))
	v.repeatable(func() string {
		return v.commandLine(v.user, "del", key, "--previous", "--request", request, "-o", "json")
	})
}

func writeWithRedis(v *visit) {
	key, lock := v.id()+":"+v.secret("name"), v.id()+":lock:"+v.secret("name")
	v.got(v.sendRedis(v.user, "SET", lock, v.newValue(), "NX", "EX", 3600))
	v.got(v.sendRedis(v.user, "WATCH", key))
	v.got(v.sendRedis(v.user, "MULTI"))
	v.got(v.sendRedis(v.user, "SET", key, v.newValue()))
	v.got(v.sendRedis(v.user, "EXEC"))
	v.got(v.sendRedis(v.user, "GETSET", key, v.newValue()))
}

// writeWithConsul locks a key, which creates its markers, and releases it or not.
func writeWithConsul(v *visit) {
	put := func(path, body string) string { return v.got(v.sendConsul(v.user, http.MethodPut, path, body)) }
	v.got(v.sendConsul(v.user, http.MethodDelete, "kv/"+v.consulKey(), ""))
	session := v.field(put("session/create", `{"TTL": "3600s", "LockDelay": "60s"}`), "ID")
	put("kv/"+v.consulKey()+"?acquire="+session, v.newValue())
	put("session/renew/"+session, "")
	v.got(v.sendConsul(v.user, http.MethodGet, "session/info/"+session, ""))
	if v.rand.IntN(2) == 0 || v.customer != v.victim {
		put("kv/"+v.consulKey()+"?release="+session, v.newValue())
	}
	value := base64.StdEncoding.EncodeToString([]byte(v.newValue()))
	put("txn", fmt.Sprintf(`[{"KV": {"Verb": "set", "Key": %q, "Value": %q}}]`, v.newKey(), value))
	put("session/destroy/"+v.field(put("session/create", `{"TTL": "3600s"}`), "ID"), "")
}

func describeResult(r clients.Result, err error) string {
	return fmt.Sprintf("%t %t %q %d %v", r.Succeeded, r.Found, r.Value, r.Version, err)
}
