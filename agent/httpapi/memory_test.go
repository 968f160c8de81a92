package httpapi_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// exhaustMemory leaves the user no room until the reservation is set to 0.
func (f fixture) exhaustMemory() *memory.Reservation {
	full := f.handler.MemoryPool().NewReservation(f.users.Default().Name)
	full.Set(memory.CapacityBytes)
	return full
}

func TestUserWithoutMemoryOnlyGetsSmallResponses(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	large := `{"key": "a", "value": "` + strings.Repeat("x", 20<<10) + `"}`
	f.expect("put", large, ``)
	full := f.exhaustMemory()
	const refused = `"status": 429, "outcome": "not applied", "retryable": true`
	f.expect("put", large, refused)
	f.expect("get", `{"key": "a"}`, refused)
	f.watch("key=a&state=true").expect(`"code": "overloaded"`)
	f.expect("take", `{"key": "a"}`, refused)
	f.expect("txn", `{"then": [{"op": "get", "key": "a"}, {"op": "del", "key": "a"}]}`, refused)
	f.expect("call/pages/visit", `"home"`, refused)
	f.expect("txn", `{"if": [{"key": "a", "exists": true}], "then": [{"op": "incr", "key": "n"}]}`, `"succeeded": true`)

	chunked := func(body string) int { // net/http does not know the length of this reader
		response, err := f.web.Client().Post(f.web.URL+"/epaxos/v1/put", "", io.MultiReader(strings.NewReader(body)))
		require.NoError(t, err)
		defer response.Body.Close()
		return response.StatusCode
	}
	require.Equal(t, http.StatusOK, chunked(`{"key": "b", "value": ""}`))
	require.Equal(t, http.StatusTooManyRequests, chunked(large))
	full.Set(0)
	f.expect("get", `{"key": "a"}`, `"version": 1`)
}

// The user has room for the largest value, but not for its JSON.
func TestResultIsSentAfterItsEffect(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	f := start(t, 1)
	value := make([]byte, 1<<20)
	_, err := f.client.Put(t.Context(), "a", value)
	require.NoError(t, err)
	for full := f.exhaustMemory(); !full.Fits(3 << 20); {
		full.Release(1 << 20)
	}
	f.expect("get", `{"key": "a"}`, `"status": 429`)
	for range 5 { // more than may be sent at a time
		require.True(t, f.expect("txn", `{"then": [{"op": "get", "key": "a"}, {"op": "add", "key": "n"}]}`, ``)["results"] != nil)
	}
	require.True(t, f.expect("take", `{"key": "a"}`, ``)["value"] == string(value))
}

// slowReader is a program that has stopped reading at a large part of its stream.
type slowReader struct {
	*httptest.ResponseRecorder
	ctx   context.Context
	parts chan<- []byte
}

func (s slowReader) Write(part []byte) (int, error) {
	if len(part) > 1000 {
		s.parts <- part
		<-s.ctx.Done()
	}
	return len(part), nil
}

func TestStreamsShareAValue(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	const streams, size = 20, 100_000
	f.expect("put", `{"key": "config/a", "value": "`+strings.Repeat("x", size)+`"}`, ``)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	parts := make(chan []byte, streams)
	var running sync.WaitGroup
	for i := range streams {
		req := httptest.NewRequestWithContext(ctx, http.MethodGet, "/epaxos/v1/watch?state=true&prefix="+"config/"[:i%7], nil)
		running.Go(func() { f.handler.ServeHTTP(slowReader{httptest.NewRecorder(), ctx, parts}, req) })
	}
	copies := map[*byte]bool{}
	for range streams {
		part := <-parts
		require.Equal(t, size, bytes.Count(part, []byte("x")))
		copies[&part[0]] = true
	}
	require.Len(t, copies, 1)
	require.InDelta(t, size, f.handler.MemoryPool().Total(), memory.UncountedBytes)
	stop()
	running.Wait()
	poll.Until(t, "the release of all memory", func() (any, bool) { return nil, f.handler.MemoryPool().Total() == 0 })
}

// Shared and other values alternate in one response of the replica.
func TestSharedValuesKeepTheirEvents(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	fields := []string{
		`"value": "` + strings.Repeat(`{\"}\n`, 100) + `"`, `"value": "short"`, `"value": "` + strings.Repeat("}", 300) + `"`,
		`"value_base64": "` + strings.Repeat("/", 400) + `"`,
	}
	changes := f.watch("prefix=")
	var ops []string
	for _, field := range fields {
		ops = append(ops, `{"op": "put", "key": "k", `+field+`}`)
	}
	f.expect("txn", `{"then": [`+strings.Join(ops, ",")+`]}`, ``)
	for i, field := range fields {
		changes.expect(fmt.Sprintf(`"type": "put", "key": "k", "version": %d, %s`, i+1, field))
	}
}
