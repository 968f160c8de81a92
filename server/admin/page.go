package admin

import (
	_ "embed"
	"fmt"
	"net/http"
	"strings"
)

// Serves the page that shows replicas in a browser. Its style and scripts are embedded in the program and sent as one
// document, so that it needs no other server, and works wherever its handler is mounted.

// The parts of the page.
var (
	//go:embed live.html
	liveHTML string
	//go:embed live.css
	liveCSS string
	//go:embed live_map.js
	liveMapJS string
	//go:embed live.js
	liveJS string
)

// Page serves a page that shows replicas in a browser. The arguments are the URLs at which their handlers are mounted,
// relative to the page. They end with a slash.
func Page(replicas ...string) http.Handler {
	page := strings.NewReplacer(
		`data-replicas="./"`, `data-replicas="`+strings.Join(replicas, " ")+`"`,
		"<style></style>", "<style>"+liveCSS+"</style>",
		"<script></script>", "<script>"+liveMapJS+liveJS+"</script>",
	).Replace(liveHTML)
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Content-Security-Policy",
			"default-src 'self' 'unsafe-inline'; img-src data:; frame-ancestors 'none'")
		fmt.Fprint(w, page)
	})
}
