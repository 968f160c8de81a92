package consul

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/timeslice"
	"github.com/epaxos/epaxos/server/servertest"
)

func TestConsulRequestsUseATimeSlice(t *testing.T) {
	users, err := agent.Connect(t.Context(), profile.Source{File: servertest.StartCluster(t, 1)}, nil)
	require.NoError(t, err)
	defer users.Close()
	h, yields := NewHandler(users), 0
	defer h.Close()
	h.timeSlices.Store(users.Default(), timeslice.New(func() { yields++ }))
	for _, method := range []string{http.MethodPut, http.MethodGet} {
		body, w := "", httptest.NewRecorder()
		if yields = 0; method == http.MethodPut {
			body = strings.Repeat("x", valueBytesMax)
		}
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, "/v1/kv/key", strings.NewReader(body)))
		require.Equal(t, http.StatusOK, w.Code)
		require.NotZero(t, yields, method)
	}

	h.timeSlices.Store((*agent.User)(nil), timeslice.New(func() { yields++ }))
	refused := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/kv/key?token=wrong", http.NoBody)
	refused.Header["A"], yields = make([]string, 5000), 0
	h.ServeHTTP(httptest.NewRecorder(), refused)
	require.NotZero(t, yields, "the headers of strangers take no time")
}
