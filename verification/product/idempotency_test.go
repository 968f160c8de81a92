package product

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// idempotency places orders over HTTP, and repeats them with their idempotency keys. An order counts itself, so a second
// effect would show. Its result has the value of the previous order, which no backup may have.
type idempotency struct {
	*featureBase
	orders   []*order // acknowledged
	reviewed int      // how many of them are from earlier rounds
}

type order struct {
	id, value string
	results   []orderResult
	mayFail   []string // the codes that a repetition may get instead of the results
}

type orderResponse struct {
	Results              []orderResult
	Error, Code, Outcome string
}

type orderResult struct {
	Key, Value string
	Version    uint64
}

func (f *idempotency) step() {
	if len(f.orders) > 0 && f.rand.IntN(2) == 0 {
		f.repeat(f.orders[f.rand.IntN(len(f.orders))])
		return
	}
	value := f.newValue()
	f.place(&order{id: fmt.Sprint("order/", f.values), value: value})
}

func (f *idempotency) send(o *order) (orderResponse, error) {
	body := fmt.Sprintf(`{"then": [
		{"op": "incr", "key": %q}, {"op": "get", "key": %q}, {"op": "put", "key": %[2]q, "value": %q},
		{"op": "put", "key": %q, "value": "placed"}]}`, f.key("count"), f.key("last"), o.value, f.key(o.id))
	key := o.id + " of " + f.tenant.name
	if f.rand.IntN(2) == 0 {
		key = strconv.Quote(key)
	}
	status, text := f.askAgent(http.MethodPost, "/epaxos/v1/txn", body, http.Header{"Idempotency-Key": {key}})
	var response orderResponse
	require.NoError(f, json.Unmarshal([]byte(text), &response), text)
	switch {
	case status == http.StatusOK:
		return response, nil
	case response.Outcome == "not applied":
		return response, agentError{text, clients.NotApplied}
	default:
		return response, agentError{text, clients.Unknown}
	}
}

func (f *idempotency) place(o *order) {
	response, err := f.send(o)
	writes := state{"count": strconv.Itoa(f.number("count") + 1), "last": o.value, o.id: "placed"}
	if f.settle(request{writes: writes, addsData: true}, err) {
		o.results = response.Results
		f.orders = append(f.orders, o)
	}
}

func (f *idempotency) repeat(o *order) {
	response, err := f.send(o)
	if err == nil {
		require.Equal(f, o.results, response.Results, "violation of once: %s has another result", o.id)
	} else {
		require.NotEqual(f, "not applied", response.Outcome, "violation of once: %s was applied: %v", o.id, err)
	}
	if slices.Contains(o.mayFail, response.Code) {
		err = nil
	}
	f.settle(request{addsData: true}, err)
}

func (f *idempotency) review() {
	var kept, lost []*order
	for i, o := range f.orders {
		if f.round.resultsLost {
			o.mayFail = append(o.mayFail, "result_purged")
		}
		if f.round.rightsLost {
			o.mayFail = append(o.mayFail, "forgotten")
		}
		if f.round.restored && i >= f.reviewed && f.current()[o.id] == absent {
			lost = append(lost, o)
		} else {
			kept = append(kept, o)
		}
	}
	f.orders = kept
	for _, o := range kept {
		f.repeat(o)
	}
	for _, o := range lost {
		f.place(o)
	}
	f.reviewed = len(f.orders)
	require.Equal(f, f.current(), f.observe(), "violation of once: a repeated order has the wrong effect")
}
