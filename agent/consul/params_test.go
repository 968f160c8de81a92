package consul_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWhatWouldBeIgnoredIsRefused(t *testing.T) {
	a, _ := startTwoAgents(t)
	a.wantResponse("PUT kv/k live", "200 true")
	for _, c := range [][2]string{
		{"PUT kv/k?cass=7 new", `"cass" is not supported`},
		{"PUT kv/k?index=7 new", `"index" is not supported`},
		{"PUT kv/k?cas=1&cas=7 new", "Conflicting values"},
		{"PUT kv/k?cas= new", "Invalid cas"},
		{"PUT kv/k?flags= new", "Invalid flags"},
		{"PUT kv/k?token=a&token=b new", "Conflicting values"},
		{"DELETE kv/k?acquire=x", `"acquire" is not supported`},
		{"DELETE kv/k?recurse=no", "Invalid recurse"},
		{"GET kv/k?recursive", `"recursive" is not supported`},
		{"GET kv/k?recurse&raw", "Conflicting flags"},
		{"GET kv/k?keys&raw", "Conflicting flags"},
		{"GET kv/k?recurse&separator=/", "separator requires keys"},
		{"GET kv/k?stale&leader", "Conflicting flags"},
		{"GET kv/k?max_stale=soon", "Invalid max_stale"},
		{"GET kv/k?hash=1", `"hash" is not supported`},
		{"PUT session/create?ttl=10s", `"ttl" is not supported`},
		{`PUT session/create {"TTL_s": "10s"}`, `at "/TTL_s": unknown field`},
		{`PUT session/create {"TTL": "10s", "ttl": ""}`, "duplicate"},
		{`PUT session/create {"TTL": 10}`, `at "/TTL": must be a string`},
		{`PUT session/create {"LockDelay": 1.5}`, `at "/LockDelay": must be a duration`},
		{`PUT session/create {"LockDelay": "2m"}`, "Invalid LockDelay 2m0s"},
		{`PUT session/create {"LockDelay": -1}`, "Invalid LockDelay"},
		{`PUT session/create {"ID": "mine"}`, "Invalid ID"},
		{`PUT txn [{"KV": {"Verb": "delete-tree"}}]`, "Missing key name"},
		{`PUT txn [{"KV": {"Verb": "delete-tree", "Key": null}}]`, "Missing key name"},
		{`PUT txn null`, "must be a JSON array"},
		{txnRequest(`delete other ,"key":"k"`), "duplicate"},
		{txnRequest(`set k ,"Index":7`), `"set" does not use Index`},
		{txnRequest(`set k ,"Session":"x"`), `"set" does not use Session`},
		{txnRequest(`delete k ,"Value":"eA=="`), `"delete" does not use Value`},
		{txnRequest(`delete k ,"Flags":1`), `"delete" does not use Flags`},
		{txnRequest(`cas k ,"Index":"1"`), `at "/0/KV/Index": must be a whole number`},
	} {
		a.wantResponse(c[0], "400 ", c[1])
	}
	a.wantResponse(`PUT txn [{"KV": {"Verb": "delete", "Key": "k"}, "Node": {}}]`, "501 ")
	a.wantResponse(`PUT session/create {"TTL": "1h", "ServiceChecks": [{"ID": "web"}]}`, "501 ")
	a.header["X-Consul-Token"] = []string{"a", "b"}
	a.wantResponse("DELETE kv/k", "400 Conflicting tokens")
	a.header.Del("X-Consul-Token")
	a.wantResponse("GET kv/k?raw", "200 live")
	a.wantResponse("GET session/list", "200 []")
}

// The queries are those of the libraries for Go, Python and Java.
func TestWhatClientsSendIsObeyed(t *testing.T) {
	a, _ := startTwoAgents(t)
	a.wantResponse("PUT kv/k/1?dc=dc1&dc=dc1&wait=5000ms&token=&relay-factor=1 one", "200 true")
	index := a.wantResponse("GET kv/k/1?raw=true&recurse=false&near=_agent&cached=&consistent=1&index=", "200 one")
	a.wantResponse("GET kv/k/1?raw&wait=0s&index="+index, "200 one") // it does not block
	a.wantResponse("GET kv/k?recurse=1&keys=True&separator=/&stale=1&max_stale=1s", `200 ["k/"]`)
	a.wantResponse("DELETE kv/k?recurse=false", "200 true")
	a.wantResponse(`PUT txn?consistent= [{"KV": {"Verb": "get", "Key": "k/1", "Value": null, "Flags": 0, "Index": 0, "Session": ""},
		"Node": null, "Service": null, "Check": null}]`, "200 ", `"b25l"`)
}

func TestErrorsAreShort(t *testing.T) {
	a, _ := startTwoAgents(t)
	long := strings.Repeat("%7F", 3000)
	for _, request := range []string{
		"PUT session/renew/" + long, "PUT session/destroy/" + long, strings.Repeat("X", 9000) + " kv/a", "GET kv/a?" + long,
		txnRequest("get " + strings.Repeat("\\", 1900)), `PUT txn [{"` + long + `": 1}]`,
	} {
		response, _ := a.do(request)
		require.Regexp(t, "^4", response)
		require.Less(t, len(response), 2200, "%.40s", request)
	}
}
