package consul

import (
	"net/http"
	"testing"

	"github.com/epaxos/epaxos/clients"
)

func TestStatusOfQuotaErrors(t *testing.T) {
	for outcome, want := range map[clients.Outcome]int{
		clients.NotApplied: http.StatusInsufficientStorage,
		clients.Unknown:    http.StatusInternalServerError, // an earlier copy may take effect
	} {
		if got := statusOf(&clients.Error{Code: clients.CodeQuota, Outcome: outcome}); got.Status != want {
			t.Errorf("outcome %v: got status %d, want %d", outcome, got.Status, want)
		}
	}
}
