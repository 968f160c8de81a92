package httpapi

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
)

// failure is the body of each response whose status is not 200.
type failure struct {
	Text      string `json:"error" doc:"An explanation for humans."`
	Code      string `json:"code" doc:"The reason, for programs."`
	Outcome   string `json:"outcome" enum:"applied,not applied,unknown" doc:"Whether the request has taken effect."`
	Retryable bool   `json:"retryable" doc:"Whether it is safe to repeat the request, and may help."`
	Request   string `json:"request,omitempty" doc:"If the outcome is unknown, pass this to session/settle."`
	Refusal   string `json:"refusal,omitempty" doc:"The declared error that a command has returned."`

	status int
}

// errorMappings lists the status and the code for each error. The first match applies.
var errorMappings = []struct {
	err    error
	status int
	code   string
}{
	{clients.ErrForbidden, http.StatusForbidden, "forbidden"},
	{clients.ErrFailed, http.StatusUnprocessableEntity, "failed"},
	{clients.ErrQuota, http.StatusInsufficientStorage, "quota"},
	{recipes.ErrHeld, http.StatusConflict, "held"},
	{recipes.ErrJobExists, http.StatusConflict, "job_exists"},
	{clients.ErrRequestIDReused, http.StatusConflict, "key_reused"},
	{clients.ErrSessionFull, http.StatusConflict, "session_full"},
	{clients.ErrWrongType, http.StatusConflict, "not_a_number"},
	{clients.ErrLeaseGone, http.StatusGone, "lease_gone"},
	{recipes.ErrLost, http.StatusGone, "lease_gone"},
	{clients.ErrSessionExpired, http.StatusGone, "session_gone"},
	{clients.ErrOutcomeForgotten, http.StatusGone, "forgotten"},
	{clients.ErrResultPurged, http.StatusGone, "result_purged"},
	{clients.ErrSnapshotGone, http.StatusGone, "snapshot_gone"},
	{clients.ErrLineage, http.StatusGone, "other_history"},
	{clients.ErrInvalid, http.StatusBadRequest, "invalid"},
	{clients.ErrLimit, http.StatusBadRequest, "invalid"},
	{recipes.ErrName, http.StatusBadRequest, "invalid"},
	{clients.ErrOverloaded, http.StatusTooManyRequests, "overloaded"},
	{context.DeadlineExceeded, http.StatusGatewayTimeout, "timeout"},
}

// codesOfStatus has the code for the errors of the agent itself.
var codesOfStatus = map[int]string{
	http.StatusBadRequest: "invalid", http.StatusRequestEntityTooLarge: "invalid",
	http.StatusNotFound: "not_found", http.StatusForbidden: "forbidden",
	http.StatusTooManyRequests: "overloaded", http.StatusServiceUnavailable: "unavailable",
}

// failureOf converts an error. One that is not of package clients, and does not wrap one, has had no effect.
func (r *request) failureOf(err error) *failure {
	if own, ok := errors.AsType[*httpgate.Error](err); ok {
		return notAppliedFailure(own.Status, own.Text)
	}
	f := notAppliedFailure(http.StatusServiceUnavailable, strings.TrimPrefix(err.Error(), "epaxos: "))
	for _, reason := range errorMappings {
		if errors.Is(err, reason.err) {
			f = notAppliedFailure(reason.status, f.Text)
			f.Code, f.Retryable = reason.code, f.Retryable || reason.code == "held"
			break
		}
	}
	outcome := clients.NotApplied
	mayPass := isTemporaryStatus(f.status)
	if e, ok := errors.AsType[*clients.Error](err); ok {
		outcome = e.Outcome
		mayPass = !e.IsPermanent()
		f.Retryable, f.Refusal = e.Retryable, e.Refusal
		if e.Outcome == clients.Unknown && !e.Request.IsZero() && !e.Request.IsKeyed() {
			f.Request = e.Request.String()
		}
		if e.Code == clients.CodeSettled {
			f.status, f.Code = http.StatusConflict, "settled"
		}
	}
	switch {
	case !r.mayWrite:
		outcome = clients.NotApplied
	case outcome != clients.Unknown && errors.Is(err, clients.ErrOutcomeUnknown):
		outcome, f.Retryable = clients.Unknown, false
	}
	if r.parameters.Has(idempotencyKey.Name) && mayPass {
		f.Retryable = true // whatever the outcome is
	}
	f.Outcome = strings.TrimPrefix(outcome.String(), "outcome ")
	return f
}

// notAppliedFailure returns the error for a request that has had no effect.
func notAppliedFailure(status int, text string) *failure {
	return &failure{
		status:    status,
		Text:      httpgate.ShortenErrorText(text),
		Code:      codesOfStatus[status],
		Outcome:   clients.NotApplied.String(),
		Retryable: isTemporaryStatus(status),
	}
}

func isTemporaryStatus(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable ||
		status == http.StatusGatewayTimeout
}

func invalidRequest(err error) error { return invalidf("%v", err) }

func invalidf(format string, args ...any) error {
	return httpgate.Errorf(http.StatusBadRequest, format, args...)
}
