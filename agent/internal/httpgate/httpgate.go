// Package httpgate contains what the HTTP APIs of the agent do before and after a request: it finds the user, and
// limits the connections, headers and bodies.
package httpgate

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/internal/httpguard"
)

// fieldOverheadBytes is the memory that we count for a header or query parameter, in addition to its length.
const fieldOverheadBytes = 48

// Error is an error with an HTTP status.
type Error struct {
	Status int
	Text   string
}

func (e *Error) Error() string { return e.Text }

// Errorf returns an *Error.
func Errorf(status int, format string, args ...any) error {
	return &Error{status, fmt.Sprintf(format, args...)}
}

// ShortenErrorText cuts the middle out of a long error message, which is where it repeats its input.
func ShortenErrorText(text string) string {
	if len(text) <= errorBytesMax {
		return text
	}
	return strings.ToValidUTF8(text[:errorBytesMax/2]+" ... "+text[len(text)-errorBytesMax/2:], "")
}

// These errors have no effect on the cluster, like all others of this package.
var (
	ErrUnknownSecret = Errorf(http.StatusForbidden, "Permission denied: the agent does not know this secret")
	ErrOutOfMemory   = Errorf(http.StatusTooManyRequests,
		"This user holds too much of the agent's memory, so nothing was written: try again later")
)

// BearerToken returns the secret in the header Authorization, or "".
func BearerToken(req *http.Request, _ url.Values) string {
	if scheme, secret, _ := strings.Cut(req.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return secret
	}
	return ""
}

// Admit checks the Host, parses the query, finds the user of the request's secret, and counts the connection for this
// user. Without a secret, the agent's own user applies, if the program needs none.
func Admit(
	users *agent.Users, w http.ResponseWriter, req *http.Request, secretOf func(*http.Request, url.Values) string,
) (*agent.User, url.Values, error) {
	if !users.RequiresSecret() && isDNSRebinding(req) { // a web page does not know the secret
		return nil, nil, Errorf(http.StatusForbidden, "Host %q is not allowed on loopback: use localhost or an IP address",
			req.Host)
	}
	if strings.Count(req.URL.RawQuery, "&") >= queryParamsMax {
		return nil, nil, Errorf(http.StatusBadRequest, "Invalid query: more than %d parameters", queryParamsMax)
	}
	query, err := url.ParseQuery(req.URL.RawQuery)
	if err != nil {
		return nil, nil, Errorf(http.StatusBadRequest, "Invalid query: %v", err)
	}
	c, limited := req.Context().Value(connKey{}).(*headerLimitedConn)
	user, known := users.Default(), true
	switch secret := secretOf(req, query); {
	case secret != "" && users.HasSecrets():
		user, known = users.Login(secret)
	case limited:
		err = c.anonymousAccessErr
	default:
		err = users.CheckAnonymous(nil)
	}
	switch {
	case !known:
		return nil, nil, ErrUnknownSecret
	case err != nil:
		return nil, nil, Errorf(http.StatusForbidden, "Permission denied: %v", err)
	case limited && !c.listener.openConns.AssignToUser(c.Conn, user.Name):
		w.Header().Set("Connection", "close")
		return nil, nil, Errorf(http.StatusTooManyRequests,
			"This user has too many connections, so nothing was written: close some")
	}
	return user, query, nil
}

// ReadBody reserves memory for copies of an admitted request, and reads its body of up to limit bytes. A body without a
// declared length counts as it arrives.
func ReadBody(
	w http.ResponseWriter, req *http.Request, query url.Values, reserved *memory.Reservation, limit int64, copies int,
) ([]byte, error) {
	declared := int(min(max(req.ContentLength, 0), limit))
	if !reserved.TryGrow(copies * (declared + len(req.RequestURI) + fieldsSize(req.Header) + fieldsSize(query))) {
		return nil, ErrOutOfMemory
	}
	var in io.Reader = http.MaxBytesReader(w, req.Body, limit)
	if req.ContentLength < 0 {
		in = io.TeeReader(in, reservingWriter{reserved, copies})
	}
	body, err := io.ReadAll(in)
	switch _, large := errors.AsType[*http.MaxBytesError](err); {
	case large:
		return nil, Errorf(http.StatusRequestEntityTooLarge, "Request body too large, max size: %d bytes", limit)
	case errors.Is(err, ErrOutOfMemory):
		return nil, err
	case err != nil:
		return nil, Errorf(http.StatusBadRequest, "Failed to read the body: %v", err)
	}
	if c, limited := req.Context().Value(connKey{}).(*headerLimitedConn); limited {
		c.releaseHeaders() // the user's memory counts them now
	}
	return body, nil
}

// reservingWriter reserves memory for copies of what is written to it.
type reservingWriter struct {
	reservation *memory.Reservation
	copyCount   int
}

func (w reservingWriter) Write(p []byte) (int, error) {
	if !w.reservation.TryGrow(w.copyCount * len(p)) {
		return 0, ErrOutOfMemory
	}
	return len(p), nil
}

// Send sends a response.
func Send(w http.ResponseWriter, status int, contentType string, body []byte) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(TransferTimeout)) // best effort
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // an error only means that the program has gone away
}

// fieldsSize returns the memory for headers or query parameters.
func fieldsSize(fields map[string][]string) (size int) {
	for name, values := range fields {
		for _, value := range values {
			size += len(name) + len(value) + fieldOverheadBytes
		}
	}
	return size
}

// isDNSRebinding reports whether a request reached loopback under a foreign name. A web page can do this with DNS
// rebinding.
func isDNSRebinding(req *http.Request) bool {
	local, ok := req.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return ok && local.IP.IsLoopback() && httpguard.HasForeignHost(req)
}
