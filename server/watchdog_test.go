package server_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/server/admin"
)

// However long the event loop is held, /livez must only fail if the store makes no progress either.
func TestOnlyWorkWithoutProgressIsAHang(t *testing.T) {
	t.Parallel()
	s := startCluster(t, 1).Servers[0]
	handler := admin.Handler(s, admin.Options{})
	probe := func(path string) int {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
		return response.Code
	}
	s.WhileLoopIsHeld(func(write func() error) {
		assert.Equal(t, api.StateHangs, new(s.Status()).State())
		assert.Equal(t, http.StatusServiceUnavailable, probe("/livez"))

		assert.NoError(t, write())
		assert.Equal(t, http.StatusOK, probe("/livez"))
		assert.Equal(t, http.StatusServiceUnavailable, probe("/readyz"))
		assert.Equal(t, api.StateBusy, new(s.Status()).State())
	})
}
