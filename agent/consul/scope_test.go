package consul_test

import "testing"

func TestRequestsForOtherStoresHaveNoEffect(t *testing.T) {
	a, _ := startTwoAgents(t)
	a.wantResponse("PUT kv/k?dc=paris&ns=default&partition= live", "200 true")
	for query, status := range map[string]string{
		"dc=staging": "500 No path to datacenter", "dc=DC1": "500 ", "dc=&dc=staging": "500 ", "datacenter=staging": "500 ",
		"ns=staging": "400 ", "ns=*": "400 ", "ns=default&ns=staging": "400 ", "partition=staging": "400 ",
		"peer=default": "400 ", "sameness-group=staging": "400 ",
	} {
		for _, request := range []string{"GET kv/k?", "PUT kv/k?", "DELETE kv/?recurse&", "PUT session/create?", "GET session/list?"} {
			a.wantResponse(request+query, status)
		}
		a.wantResponse("PUT txn?"+query+` [{"KV":{"Verb":"delete","Key":"k"}}]`, status)
	}
	for _, field := range []string{"Namespace", "Partition"} {
		a.wantResponse(txnRequest(`delete k ,"`+field+`":"staging"`), "400 ")
		a.wantResponse(txnRequest(`get k ,"`+field+`":"default"`), "200 ")
		a.wantResponse(`PUT session/create {"`+field+`":"staging"}`, "400 ")
		a.header.Set("X-Consul-"+field, "staging")
		a.wantResponse("DELETE kv/k", "400 ")
		a.header.Set("X-Consul-"+field, "default")
	}
	a.wantResponse(`PUT txn [{"KV":{"Verb":"delete-tree","Prefix":"other/"}}]`, "400 ", "Prefix")
	a.wantResponse("GET kv/k?raw&dc=dc1", "200 live")
	a.wantResponse("GET session/list", "200 []")
}

// Neither a path nor JSON may turn the name of one key into that of another.
func TestKeysAreTakenLiterally(t *testing.T) {
	a, _ := startTwoAgents(t)
	a.wantResponse("PUT kv/a/b live", "200 true")
	for _, path := range []string{"a//b", "a/./b", "a/c/../b", "a/c/%2E%2E/b", "a%252Fb", "a/b/", "../kv/a/b"} {
		a.wantResponse("GET kv/"+path, "404 ")
		a.wantResponse("PUT kv/"+path+" other", "200 true")
		a.wantResponse("GET kv/"+path+"?raw", "200 other")
		a.wantResponse("DELETE kv/"+path+"?recurse", "200 true")
		a.wantResponse(txnRequest("set "+path, "delete-tree "+path), "200 ")
	}
	a.wantResponse("GET kv/a%2Fb?raw", "200 live")
	for _, key := range []string{"\xff", `\ud800`, `\ufffd`} {
		a.wantResponse(`PUT txn [{"KV":{"Verb":"set","Key":"`+key+`"}}]`, "400 ", "nvalid")
	}
	for _, request := range []string{
		"GET kv//a/b", "PUT kv//a/b other", "PUT kv/%2Fa/b other", "DELETE kv//a/b", "DELETE kv//?recurse", txnRequest("set /a/b"),
	} {
		a.wantResponse(request, "400 Invalid key: must not begin with a slash")
	}
	a.wantResponse("GET kv/?keys", `200 ["a/b"]`)
}
