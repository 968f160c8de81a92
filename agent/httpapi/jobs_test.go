package httpapi_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// take returns the receipt of a job, as a field of a request.
func (f fixture) take(fields, want string) string {
	f.t.Helper()
	job := f.expect("job/take", `{"queue": "mail", "wait_s": 60`+fields+`}`, ``)["job"].(object)
	job["status"] = 200.0
	requireFields(f.t, job, want)
	return fmt.Sprintf(`"receipt": %q`, job["receipt"])
}

func TestJobs(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	other := f.newAgent()
	order := `{"then": [{"op": "incr", "key": "n"}, {"op": "enqueue", "queue": "mail", "id": "17", "value_base64": "/w=="}]}`
	f.with("Idempotency-Key", "order 17").expect("txn", order, `"succeeded": true`)
	f.expect("enqueue", `{"queue": "mail", "id": "17", "value_base64": "/w=="}`, `"succeeded": false`)
	f.expect("txn", strings.Replace(order, "/w==", "AA==", 1), `"status": 409, "code": "job_exists", "outcome": "not applied"`)
	f.expect("enqueue", `{"queue": "mail", "id": "18", "value": "", "due": "2999-01-01T00:00:00+01:00"}`, `"succeeded": true`)
	first := f.take(`, "timeout_s": 0.001`, `"id": "17", "value_base64": "/w==", "attempt": 1`)
	second := other.take(``, `"attempt": 2`)
	other.with("Idempotency-Key", "order 17").expect("txn", order, `"succeeded": true`)
	f.expect("job/take", `{"queue": "mail"}`, `"job": null`)
	f.expect("job/take", `{"queue": "mail", "wait_s": 0.01}`, `"job": null`)

	ack := func(receipt string) string {
		return "{" + strings.Replace(receipt, "receipt", "ack", 1) + `, "then": [{"op": "incr", "key": "sent"}]}`
	}
	for _, path := range []string{"job/ack", "job/retry", "job/fail"} {
		f.expect(path, "{"+first+"}", `"succeeded": false`)
	}
	f.expect("job/extend", "{"+first+`, "timeout_s": 9}`, `"succeeded": false, "receipt": null`)
	f.expect("txn", ack(first), `"succeeded": false`)
	f.expect("job/extend", "{"+second+`, "timeout_s": 600}`, `"succeeded": true, `+second)
	f.expect("job/retry", "{"+second+`, "delay_s": 0.001, "reason": "busy"}`, `"succeeded": true`)
	trace := strings.Repeat("x", 1<<10)
	f.expect("job/fail", "{"+f.take(``, `"attempt": 3`)+`, "reason": "`+strings.Repeat(trace, 9)+`"}`, `"succeeded": true`)

	failed := f.expect("job/failed", `{"queue": "mail"}`, `"more": false`)["jobs"].([]any)[0].(object)
	require.Equal(t, trace, failed["reason"])
	f.expect("job/retry", fmt.Sprintf(`{"receipt": %q}`, failed["receipt"]), `"succeeded": true`)
	f.expect("job/failed", `{"queue": "mail"}`, `"jobs": []`)
	last := f.take(``, `"attempt": 1`)
	f.expect("txn", ack(last), `"succeeded": true`)
	f.expect("txn", ack(last), `"succeeded": false`)
	f.expect("get", `{"key": "sent"}`, `"value": "1"`)
	f.expect("range", `{"prefix": "mail/"}`, `"count": 1`)

	for _, c := range [][3]string{
		{"enqueue", `{"queue": "mail", "value": "x"}`, "requires id"},
		{"enqueue", `{"queue": "mail", "id": "1", "value": "x", "due": "2030-01-31 09:00"}`, "due"},
		{"enqueue", `{"queue": "mail", "id": "1", "value": "x", "due": 1900000000}`, "due"},
		{"put", `{"key": "a", "value": "x", "due": "2030-01-31T09:00:00Z"}`, "does not support due"},
		{"job/take", `{"queue": "mail", "attempts": 0}`, "attempts is 0"},
		{"job/take", `{"queue": "mail", "timeout_s": 0}`, "timeout_s is 0"},
		{"job/retry", "{" + last + `, "delay_s": -1}`, "delay_s is -1"},
		{"enqueue", `{"queue": "mail/failed/1", "id": "1", "value": "x"}`, "has a digit after"},
		{"job/repeat", `{"queue": "mail", "id": "digest", "value": ""}`, "requires period_s"},
		{"job/repeat", `{"queue": "mail", "id": "digest", "period_s": 60}`, "requires either value"},
		{"job/repeat", `{"queue": "mail", "id": "a/b", "period_s": 60, "value": ""}`, "contains a slash"},
		{"job/repeat", `{"queue": "mail", "id": "digest", "period_s": 0.0015, "value": ""}`, "whole number"},
		{"job/repeat", `{"queue": "mail", "id": "a", "cron": "@daily", "value": ""}`, "time zone"},
		{"job/repeat", `{"queue": "mail", "id": "a", "cron": "@daily", "period_s": 1, "value": ""}`, "not both"},
		{"job/repeat", `{"queue": "mail", "id": "a", "time_zone": "UTC", "period_s": 1, "value": ""}`, "only for cron"},
		{"job/fail", "{" + last + `, "reason": {}}`, "reason"},
		{"job/ack", `{}`, "requires receipt"},
		{"job/ack", `{"receipt": "17"}`, "not the receipt of a job"},
		{"txn", `{"ack": "", "then": [{"op": "incr", "key": "sent"}]}`, "not the receipt of a job"},
		{"txn", `{"ack": {}, "then": [{"op": "incr", "key": "sent"}]}`, "ack"},
	} {
		f.refused(http.MethodPost, c[0], c[1], c[2])
	}
}

func TestStaleAttemptRunsNeitherBranch(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	f.expect("enqueue", `{"queue": "mail", "id": "1", "value": ""}`, `"succeeded": true`)
	first, second := f.take(`, "timeout_s": 0.001`, ``), f.take(``, `"attempt": 2`)
	sell := func(receipt, otherwise string) []any {
		txn := "{" + strings.Replace(receipt, "receipt", "ack", 1) + `, "if": [{"key": "stock", "exists": true}], "else": [` + otherwise + `]}`
		return f.expect("txn", txn, `"succeeded": false`)["results"].([]any)
	}
	const write, read = `{"op": "incr", "key": "sold out"}`, `{"op": "get", "key": "stock"}`
	require.Empty(t, sell(first, read+","+write))
	require.Len(t, sell(first, read), 1)
	require.Len(t, sell(second, write), 1)
	f.expect("get", `{"key": "sold out"}`, `"value": "1"`)
}

func TestTakeAcknowledgesTheLastJob(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	for id := range 3 {
		f.expect("enqueue", fmt.Sprintf(`{"queue": "mail", "id": "%d", "value": "", "due": "2020-01-31T09:00:00Z"}`, id), ``)
	}
	ack := func(receipt string) string { return ", " + strings.Replace(receipt, "receipt", "ack", 1) }
	first := f.take(``, `"id": "0", "scheduled": "2020-01-31T09:00:00Z"`)
	f.refused("POST", "job/take", `{"queue": "fax"`+ack(first)+"}", "use job/ack")
	second := f.take(ack(first), `"id": "1"`)
	stale := f.expect("job/take", `{"queue": "mail"`+ack(first)+"}", `"acknowledged": false`)
	require.Equal(t, "2", stale["job"].(object)["id"])
	require.NotContains(t, f.expect("job/take", `{"queue": "mail", "wait_s": 0.01`+ack(second)+"}", `"acknowledged": true`), "job")
	f.expect("range", `{"prefix": "mail/"}`, `"count": 1`)
}

func TestRecurringJobComesOnce(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	const yearly = `{"queue": "mail", "id": "digest", "period_s": 31536000, "value": "news"}`
	next := f.expect("job/repeat", yearly, `"succeeded": true`)["next"]
	end, err := time.Parse(time.RFC3339, next.(string))
	require.NoError(t, err)
	id := "digest/" + end.AddDate(0, 0, -365).Format(time.RFC3339)
	f.expect("job/ack", "{"+f.take(``, `"id": "`+id+`", "value": "news"`)+"}", `"succeeded": true`)
	f.newAgent().expect("job/repeat", yearly, fmt.Sprintf(`"succeeded": false, "next": %q`, next))

	const nightly = `{"queue": "mail", "id": "report", "cron": "0 3 * * *", "time_zone": "Asia/Tokyo", "value": ""}`
	require.Contains(t, f.expect("job/repeat", nightly, `"succeeded": false`)["next"], "T18:00:00Z")
}

func TestFailedJobsComeInPages(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	for id := range 3 {
		f.expect("enqueue", fmt.Sprintf(`{"queue": "mail", "id": "%d", "value": %q}`, id, strings.Repeat("x", 200<<10)), ``)
		f.expect("job/fail", "{"+f.take(``, ``)+"}", `"succeeded": true`)
	}
	page := f.expect("job/failed", `{"queue": "mail"}`, `"more": true`)["jobs"].([]any)
	require.Len(t, page, 2)
	next := fmt.Sprintf(`{"queue": "mail", "after": %q}`, page[1].(object)["receipt"])
	page = f.expect("job/failed", next, `"more": false`)["jobs"].([]any)
	require.Equal(t, "2", page[0].(object)["id"])
	f.refused("POST", "job/failed", strings.Replace(next, "mail", "fax", 1), "not among the failed ones")
}

func TestAnyStringIsAnIdempotencyKey(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	other := f.newAgent()
	for _, agent := range []fixture{f, other} {
		keyed := func(key string) fixture { return agent.with("Idempotency-Key", key) }
		keyed("8e03978e-40d5-43e8-bc93-6894a57f9324").expect("incr", `{"key": "n"}`, `"value": "1"`)
		keyed("orders/2").expect("put", `{"key": "a", "value": "", "ttl_s": 600}`, `"version": 1`)
		keyed("é "+strings.Repeat("x", 5000)).expect("call/pages/visit", `"home"`, `"result": 1`)
		keyed("refused").expect("call/pages/visit", `"closed"`, `"status": 422, "refusal": "closed"`)
		keyed("orders/2").expect("incr", `{"key": "n"}`,
			`"status": 409, "code": "key_reused", "outcome": "not applied", "retryable": false`)
		require.True(t, agent.client.SessionID().IsZero(), "the agent needs no session")
	}
	f.expect("get", `{"key": "n"}`, `"value": "1"`)
}
