package admin

import (
	_ "embed"
	"fmt"
	"net/http"
	"strings"
)

//go:embed live.html
var livePageHTML string

// Page serves a page that shows replicas in a browser. The arguments are the URLs at which their handlers are mounted,
// relative to the page. They end with a slash.
func Page(replicas ...string) http.Handler {
	page := strings.Replace(livePageHTML, `data-replicas="./"`, `data-replicas="`+strings.Join(replicas, " ")+`"`, 1)
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Content-Security-Policy",
			"default-src 'self' 'unsafe-inline'; img-src data:; frame-ancestors 'none'")
		fmt.Fprint(w, page)
	})
}
