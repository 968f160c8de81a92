package httpapi_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// refused checks that a request is refused with a short message that contains the cause.
func (f fixture) refused(method, path, body, cause string) {
	f.t.Helper()
	got := f.call(method, path, body)
	require.Contains(f.t, got["error"], cause, "%.100s %.100s", path, body)
	require.Less(f.t, len(got["error"].(string)), 1100)
	require.NotRegexp(f.t, `Go |kvjson|httpapi|json:|\.String|strconv`, got["error"])
	require.Contains(f.t, []any{"invalid", "not_found"}, got["code"], got)
	requireFields(f.t, got, fmt.Sprintf(`"status": %v, "outcome": "not applied", "retryable": false`, got["status"]))
}

func TestMistakesAreRefusedWithTheirCause(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	lease, long := f.grant(), strings.Repeat("\x7f", 100_000)
	snapshot := f.expect("snapshot/create", `{"ttl_s": 600}`, ``)["snapshot"].(string)
	const write = `"then": [{"op": "incr", "key": "a"}]}`
	for _, c := range [][3]string{
		{"put", ``, "body is required"},
		{"put", `{"key": "a", "value": "b"`, "unexpected EOF"},
		{"put", `{"key": "a", "value": 7}`, `at "/value": must be a string`},
		{"put", `{"key": "a", "value": "b", "ttl": 7}`, `at "/ttl": unknown field`},
		{"put", `{"key": "a", "key": "b", "value": "b"}`, "duplicate"},
		{"put", "{\"key\": \"\xff\", \"value\": \"b\"}", "UTF-8"},
		{"put", `{"key": "a"}`, "requires either value"},
		{"put", `{"value": "b"}`, "requires key"},
		{"put", `{"key": "a", "value": "b", "ttl_s": 1e30}`, "ttl_s is 1e+30"},
		{"put", `{"key": "a", "value": "b", "ttl_s": 0}`, "ttl_s is 0"},
		{"put", `{"key": "a", "value": "b", "ttl_s": null}`, "must not be null"},
		{"put", `{"key": "a", "value": "b", "lease": ""}`, "hexadecimal"},
		{"put", `{"key": "a", "value": "` + strings.Repeat("x", 1<<20+1) + `"}`, "1048576"},
		{"put", strings.Repeat(" ", 8<<20+1), "too large"},
		{"add", `{"key": "a", "ttl_s": 0}`, "ttl_s is 0"},
		{"expire", `{"key": "a", "ttl_s": 0}`, "ttl_s is 0"},
		{"incr", `{"key": "a", "ttl_s": 0}`, "incr does not support ttl_s"},
		{"get", `{"op": "del", "key": "a"}`, "the path says get"},
		{"range", `{}`, "requires prefix"},
		{"range", `{"prefix": {}}`, "base64"},
		{"range", `{"prefix": "a", "limit": 0}`, "limit is 0"},
		{"range", `{"prefix": "a", "to": "b"}`, "either prefix or to"},
		{"range", `{"prefix": "a", "to": "c", "reverse": true}`, "must begin with the prefix"},
		{"range", `{"prefix": "a", "from": "a2", "to": "a1", "reverse": true}`, "be greater than"},
		{"del-range", `{"prefix": "a", "reverse": true}`, "does not support reverse"},
		{"range", `{"prefix": "a", "from": "b"}`, "must begin with the prefix"},
		{"range", `{"from": "a", "to": ""}`, "to must be greater"},
		{"range", `{"prefix": "a", "keys_only": true, "count_only": true}`, "either keys_only or count_only"},
		{"del-range", `{}`, `"all": true`},
		{"del-range", `{"prefix": ""}`, `"all": true`},
		{"del-range", `{"prefix": "", "from": "a", "all": false}`, `"all": true`},
		{"del-range", `{"from": "a"}`, `"all": true`},
		{"del-range", `{"from": "", "to": "b"}`, `"all": true`},
		{"del-range", `{"prefix": "a", "all": true}`, "all is only for"},
		{"txn", `{"else": [{"op": "del-range"}]}`, `"all": true`},
		{"txn", `{"then": [` + strings.Repeat(`{"op": "del", "key": "a"},`, 4096) + `{"op": "del", "key": "a"}]}`, "4096"},
		{"txn", `{"if": [` + strings.Repeat("{},", 20_000) + `{}]}`, "too many elements"},
		{"txn", `{"if": [{"key": "a", "relation": ">", "count": 0}], ` + write, "count does not support key"},
		{"txn", `{"if": [{"count": 0}], ` + write, "requires prefix"},
		{"txn", `{"if": [{"exists": false}], ` + write, "requires key"},
		{"txn", `{"if": [{"key": "a", "relation": "", "number": 0}], ` + write, "relation is empty"},
		{"txn", `{"if": [{"key": "a", "number": 0, "lease": ""}], ` + write, "exactly one of"},
		{"txn", `{"if": [{"key": "a", "number": 0, "version": null}], ` + write, "must not be null"},
		{"txn", `{"if": [{"key": "a", "number": 10.5}], ` + write, "must be a whole number"},
		{"txn", `{"if": [{"key": "a", "relation": ">=", "value": "10.00"}], ` + write, "would compare bytes"},
		{"txn", `{"if": [{"key": "a", "relation": "<", "value": "10"}], ` + write, "would compare bytes"},
		{"txn", `{"if": [{"key": "a", "relation": "` + long + `", "value": ""}]}`, "must be ="},
		{"txn", `{"then": [{"op": "` + long + `"}]}`, "unknown operation"},
		{"txn?consistency=stale", `{` + write, "may write"},
		{"txn?snapshot=" + snapshot, `{` + write, "may write"},
		{"incr?snapshot=" + snapshot, `{"key": "a"}`, `query parameter "snapshot"`},
		{"get?consistency=eventual", `{"key": "a"}`, "linearizable session stale"},
		{"get?stale=true", `{"key": "a"}`, `query parameter "stale"`},
		{"get?token=x", `{"key": "a"}`, "needs consistency=session"},
		{"get?consistency=session&token=x", `{"key": "a"}`, "token of an earlier result"},
		{"get?snapshot=x", `{"key": "a"}`, "result of snapshot/create"},
		{"lease/grant", `{}`, "requires ttl_s"},
		{"lease/grant", `{"ttl_s": -1}`, "ttl_s is -1"},
		{"lease/keep", `{"lease": "x"}`, "hexadecimal"},
		{"lease/keep", `{"lease": "` + long[:4000] + `"}`, "hexadecimal"},
		{"lease/keep", `{"lease": "` + long + `"}`, "lease is too long"},
		{"lock", `{"lease": "` + lease + `"}`, "requires name"},
		{"lock", `{"lease": "` + lease + `", "name": "` + long[:4000] + `"}`, "invalid name"},
		{"unlock", `{"name": "a", "token": 0}`, "requires token"},
		{"election/campaign", `{"name": "a", "lease": "` + lease + `"}`, "requires either value"},
		{"session/checkpoint", `{"session": "` + lease + `"}`, "requires number"},
		{"call/pages/visit", ``, "body is required"},
		{"call/pages/visit", `7`, "must be a string"},
		{"call/pages/visit?snapshot=" + snapshot, `"home"`, "may write"},
		{"call/other", `7`, `The program of this agent has no command "other"`},
		{"other", `7`, "There is no POST"},
	} {
		f.refused(http.MethodPost, c[0], c[1], c[2])
	}
	for query, cause := range map[string]string{
		"key=a&prefix=b": "either key", "prefix=a&to=b": "either prefix or to", "from=b&to=a": "must be greater",
		"state": "true or false", "token=x": "not the ID of an event", "key=b&token=" + f.watch("key=a").lastID: "other keys",
	} {
		f.refused(http.MethodGet, "watch?"+query, "", cause)
	}
	f.refused(http.MethodGet, "watch", `{"key": "a"}`, "has no body")
	f.with("Idempotency-Key", "/7").refused(http.MethodPost, "incr", `{"key": "a"}`, "lacks the session")
	f.with("Idempotency-Key", lease+"/1").refused(http.MethodPost, "lease/grant", `{"ttl_s": 1}`, "Idempotency-Key")
	f.expect("range", `{"prefix": ""}`, `"count": 0`)
}

// The document names the fields and parameters of each operation, and the agent treats them as it says.
func TestOpenAPIAgreesWithTheChecks(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	document := f.call(http.MethodGet, "openapi.json", "")
	at := func(value any, path ...string) any {
		for _, name := range path {
			parent, _ := value.(object)
			value = parent[name]
		}
		return value
	}
	fieldsOf := func(path string) []string {
		properties, _ := at(document, "paths", "/epaxos/v1/"+path, "post", "requestBody", "content", "application/json",
			"schema", "properties").(object)
		return slices.Sorted(maps.Keys(properties))
	}
	require.Equal(t, []string{"key", "op"}, fieldsOf("get"))
	require.Equal(t, []string{"all", "from", "op", "prefix", "to"}, fieldsOf("del-range"))
	require.Contains(t, document["paths"], "/epaxos/v1/call/pages/visit")
	// These are the names of Go types, and generated clients export them.
	require.Subset(t, slices.Collect(maps.Keys(at(document, "components", "schemas").(object))),
		[]string{"Extended", "Fenced", "Released", "Repeated", "Settled", "Taken"})
	for name, schema := range at(document, "components", "schemas").(object) {
		require.Equal(t, true, at(schema, "additionalProperties"), name)
	}
	for path, methods := range document["paths"].(object) {
		path = strings.TrimPrefix(path, "/epaxos/v1/")
		for _, field := range fieldsOf(path) {
			if path != "txn" {
				f.refused(http.MethodPost, path, `{"`+field+`": null}`, "must not be null")
			}
		}
		for method, op := range methods.(object) {
			require.NotEmpty(t, at(op, "summary"), path)
			require.Len(t, at(op, "responses"), 2, path) // a result and our error
			method = strings.ToUpper(method)
			f.refused(method, path+"?unknown=1", "", "does not support")
			parameters, _ := at(op, "parameters").([]any)
			for _, p := range parameters {
				name := at(p, "name").(string)
				if at(p, "in") == "header" {
					f.with(name, "1", "2").refused(method, path, "", name+" is repeated")
					f.with(name, "").refused(method, path, "", name+" is empty")
					continue
				}
				f.refused(method, path+"?"+name+"=1&"+name+"=2", "", name+" is repeated")
				if at(p, "allowEmptyValue") == nil {
					f.refused(method, path+"?"+name+"=", "", name+" is ")
				}
			}
		}
	}
}

func TestPagesStayWithinTheirPrefix(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	const keys = 1000
	txn := f.client.Txn(t.Context()).Then(clients.OpPut("a", nil), clients.OpPut("z", nil))
	for i := range keys {
		txn.Then(clients.OpPut(fmt.Sprintf("shop/%04d", i), []byte("x")))
	}
	_, err := txn.Commit()
	require.NoError(t, err)
	f.expect("range", `{"prefix": "shop/", "from": "shop/0999", "keys_only": true}`, `"pairs": [{"key": "shop/0999", "version": 1}]`)
	f.expect("range", `{"prefix": "shop/", "reverse": true, "limit": 1, "keys_only": true}`,
		`"pairs": [{"key": "shop/0999", "version": 1}], "next": "shop/0999", "reverse": true`)
	f.expect("range", `{"prefix": "shop/", "to": "shop/0999", "reverse": true, "limit": 2}`, `"count": 2, "next": "shop/0997"`)
	f.expect("range", `{"prefix": "shop/", "count_only": true}`, `"count": 1000, "pairs": null`)
	f.expect("txn", `{"if": [{"prefix": "shop/", "from": "shop/0990", "count": 10},
		{"key": "shop/0000", "relation": ">", "value": "w"}, {"key": "shop/0000", "relation": ">", "value_base64": "MTA="}]}`,
		`"succeeded": true`)
	for _, c := range [][2]string{{"range", `, "limit": 600`}, {"del-range", ""}} {
		count, pages := 0.0, 0
		for next := any(""); next != nil; pages++ {
			from, _ := json.Marshal(next)
			page := f.expect(c[0], `{"prefix": "shop/", "from": `+string(from)+c[1]+`}`, ``)
			count, next = count+page["count"].(float64), page["next"]
		}
		require.Equal(t, []any{float64(keys), 2}, []any{count, pages}, c[0])
	}
	f.expect("del-range", `{"from": "b", "all": true}`, `"count": 1`)
	f.expect("get", `{"key": "a"}`, `"found": true`)
}
