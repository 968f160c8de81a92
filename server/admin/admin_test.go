package admin_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/admin"
)

// start starts the first of two replicas. It is unable to serve requests without the second one.
func start(t *testing.T) (first *server.Server, second server.Config) {
	t.Helper()
	conns, addrs := make([]net.PacketConn, 2), make([]string, 2)
	for i := range conns {
		conn, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() }) //nolint:errcheck // usually its replica has closed it
		conns[i], addrs[i] = conn, conn.LocalAddr().String()
	}
	files, err := server.Init(filepath.Join(t.TempDir(), "cluster"), addrs...)
	if err != nil {
		t.Fatal(err)
	}
	var configs [2]server.Config
	for i, file := range files {
		if configs[i], err = server.Load(file); err != nil {
			t.Fatal(err)
		}
		configs[i].Conn = conns[i]
	}
	return open(t, configs[0]), configs[1]
}

func open(t *testing.T, config server.Config) *server.Server {
	t.Helper()
	replica, err := server.Open(config, kv.Machine{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { replica.Close() }) //nolint:errcheck // the test has ended
	return replica
}

func get(h http.Handler, path string) (code int, body string) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
	return w.Code, w.Body.String()
}

func TestHandler(t *testing.T) {
	first, second := start(t)
	h := admin.Handler(first, admin.Options{Details: true})
	if code, body := get(h, "/livez"); code != http.StatusOK || body != "ok\n" {
		t.Errorf("a running replica is not live: %d %s", code, body)
	}
	if code, body := get(h, "/readyz"); code != http.StatusServiceUnavailable ||
		!strings.Contains(body, "[+]running ok") || !strings.Contains(body, "failed: waiting for a quorum") {
		t.Errorf("a replica without a quorum: %d %s", code, body)
	}
	open(t, second)
	for code := 0; code != http.StatusOK; time.Sleep(10 * time.Millisecond) {
		if t.Context().Err() != nil {
			t.Fatal("the replica never gets ready")
		}
		code, _ = get(h, "/readyz")
	}
	for path, want := range map[string]string{
		"/readyz?verbose": "[+]serving ok", "/version": first.Status().Version, "/status": `"admitted":true`,
		"/metrics": `epaxos_peer_up{name="",peer="2"} 1`, "/": `data-replicas="./"`,
		"/slow": `[]`, "/explain?key=k": `[]`,
	} {
		if code, body := get(h, path); code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("%s returns %d, and not %s:\n%s", path, code, want, body)
		}
	}
	if code, _ := get(h, "/debug/pprof/"); code != http.StatusNotFound {
		t.Errorf("profiles are not enabled, but the status is %d", code)
	}
	if err := first.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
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
	replica, _ := start(t)
	public, private := admin.Handler(replica, admin.Options{}), admin.Handler(replica, admin.Options{Details: true})
	for path, detail := range map[string]bool{
		"/": true, "/status": true, "/slow": true, "/keys": true, "/explain?key=k": true,
		"/metrics": false, "/livez": false, "/readyz?verbose": false, "/version": false,
	} {
		request, w := httptest.NewRequest(http.MethodGet, "http://other.example"+path, nil), httptest.NewRecorder()
		if private.ServeHTTP(w, request); w.Code != http.StatusForbidden {
			t.Errorf("%s with details and a foreign Host returns %d", path, w.Code)
		}
		w = httptest.NewRecorder()
		if public.ServeHTTP(w, request); (w.Code/100 == 4) != detail || strings.Contains(w.Body.String(), "127.0.0.1") {
			t.Errorf("%s without details returns %d: %s", path, w.Code, w.Body)
		}
	}
}
