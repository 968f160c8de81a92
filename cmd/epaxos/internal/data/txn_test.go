package data

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// TestOmittedValuesAreMarked prints a transaction if the values did not fit into the response.
func TestOmittedValuesAreMarked(t *testing.T) {
	var out bytes.Buffer
	c := &cli.ClientFlags{Env: &cli.Env{Stdout: &out}, Output: cli.FormatTable}
	steps := []kvjson.Op{{Name: "get", Key: "a"}, {Name: "get", Key: "b"}, {Name: "get", Key: "c"}}
	result := clients.TxnResult{Succeeded: true, Replica: 2, Results: []clients.Result{
		{Succeeded: true, Found: true, Value: []byte("here"), Version: 3},
		{Succeeded: true, Found: true, Omitted: true, Version: 4},
		{Succeeded: true},
	}}
	require.NoError(t, printTxn(c, kvjson.NewTxnResult(&kvjson.Txn{Then: steps, Else: steps}, result), false))
	if got := strings.Join(strings.Fields(out.String()), " "); !strings.Contains(got, "get a ok here 3 get b ok (too large) 4 get c not found - 0") {
		t.Errorf("%s", out.String())
	}
	out.Reset()
	c.Output = cli.FormatJSON
	require.NoError(t, printTxn(c, kvjson.NewTxnResult(&kvjson.Txn{Then: steps, Else: steps}, result), false))
	var body struct{ Results []map[string]any }
	require.NoError(t, json.Unmarshal(out.Bytes(), &body))
	if b := body.Results[1]; b["omitted"] != true || b["value"] != nil || body.Results[0]["omitted"] != nil {
		t.Errorf("%s", out.String())
	}
}
