package admin

import "net/http"

// A replica with an empty directory may wait for hours until an administrator forms the cluster. Its health checks must
// answer meanwhile, or an orchestrator would restart it again and again.

// WaitingHandler returns the handler to use instead of Handler until server.Join and server.Open have returned. /livez
// succeeds, because a restart would not help. /readyz and all other paths fail with a reason, which may
// contain the names and addresses of replicas.
func WaitingHandler(reason string) http.Handler {
	mux := http.NewServeMux()
	running := healthCheck{name: "running"}
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, r *http.Request) {
		respondHealth(w, r, []healthCheck{running})
	})
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		respondHealth(w, r, []healthCheck{running, {name: "serving", problem: reason}})
	})
	return mux
}
