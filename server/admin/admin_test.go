package admin_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/server/admin"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

func get(h http.Handler, path string) (code int, body string) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
	return w.Code, w.Body.String()
}

func TestHandler(t *testing.T) {
	c := servertest.NewCluster(t, 2)
	first := c.Start(0) // it has no quorum without the second one
	h := admin.Handler(first, admin.Options{Details: true})
	if code, body := get(h, "/livez"); code != http.StatusOK || body != "ok\n" {
		t.Errorf("a running replica is not live: %d %s", code, body)
	}
	if code, body := get(h, "/readyz"); code != http.StatusServiceUnavailable ||
		!strings.Contains(body, "[+]running ok") || !strings.Contains(body, "failed: waiting for a quorum") {
		t.Errorf("a replica without a quorum: %d %s", code, body)
	}
	c.Start(1)
	poll.Until(t, "the replica to be ready", func() (string, bool) {
		code, body := get(h, "/readyz")
		return body, code == http.StatusOK
	})
	for path, want := range map[string]string{
		"/readyz?verbose": "[+]serving ok", "/version": first.Status().Version, "/status": `"admitted":true`,
		"/metrics": `epaxos_peer_up{name="n2",peer="2"} 1`, "/": `data-replicas="./"`,
		"/slow": `[]`, "/explain?key=k": `[]`,
	} {
		if code, body := get(h, path); code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("%s returns %d, and not %s:\n%s", path, code, want, body)
		}
	}
	if code, _ := get(h, "/debug/pprof/"); code != http.StatusNotFound {
		t.Errorf("profiles are not enabled, but the status is %d", code)
	}
	require.NoError(t, first.Drain(t.Context()))
	if code, body := get(h, "/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(body, "shutting down") {
		t.Errorf("a replica that shuts down: %d %s", code, body)
	}
}

func TestPage(t *testing.T) {
	if _, body := get(admin.Page("1/", "2/"), "/"); !strings.Contains(body, `data-replicas="1/ 2/"`) {
		t.Errorf("the page does not contain the URLs of the replicas: %.300s", body)
	}
}

func TestDetailsArePrivate(t *testing.T) {
	replica := servertest.NewCluster(t, 2).Start(0)
	public, private := admin.Handler(replica, admin.Options{}), admin.Handler(replica, admin.Options{Details: true})
	for path, detail := range map[string]bool{
		"/": true, "/status": true, "/slow": true, "/keys": true, "/explain?key=k": true,
		"/metrics": false, "/livez": false, "/readyz?verbose": false, "/version": false,
	} {
		request, w := httptest.NewRequest(http.MethodGet, "http://other.example"+path, nil), httptest.NewRecorder()
		private.ServeHTTP(w, request)
		if w.Code != http.StatusForbidden {
			t.Errorf("%s with details and a foreign Host returns %d", path, w.Code)
		}
		w = httptest.NewRecorder()
		public.ServeHTTP(w, request)
		if (w.Code/100 == 4) != detail || strings.Contains(w.Body.String(), "127.0.0.1") {
			t.Errorf("%s without details returns %d: %s", path, w.Code, w.Body)
		}
	}
}
