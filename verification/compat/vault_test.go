package compat

import (
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/verification/poll"
)

// vaultServer is a process of Vault, with the configuration in docs/agent.md but without TLS.
type vaultServer struct {
	process
	t     *testing.T
	token string
}

func startVault(t *testing.T, agent *consulAgent) *vaultServer {
	addr := freeAddr(t)
	config := writeDocumentedConfig(t, filepath.Join(t.TempDir(), "vault.hcl"), "Vault",
		"127.0.0.1:8500", agent.addr, "vault1.example:8200", addr, "https:", "http:",
		"tls_cert_file", "tls_disable = true #", "tls_key_file", `cluster_address = "`+freeAddr(t)+`" #`)
	return &vaultServer{process: startProcess(t, addr, "vault", "server", "-config", config, "-log-level", "warn"), t: t}
}

// call returns the status and the body of a response.
func (v *vaultServer) call(method, path, body string) (int, string) {
	request, err := http.NewRequestWithContext(v.t.Context(), method, "http://"+v.addr+"/v1/"+path, strings.NewReader(body))
	check(v.t, err)
	request.Header.Set("X-Vault-Token", v.token)
	response, err := http.DefaultClient.Do(request)
	check(v.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	check(v.t, err)
	return response.StatusCode, string(text)
}

func (v *vaultServer) mustCall(method, path, body string) string {
	v.t.Helper()
	status, text := v.call(method, path, body)
	if status >= http.StatusMultipleChoices {
		v.t.Fatalf("%s %s: status %d: %s", method, path, status, text)
	}
	return text
}

func (v *vaultServer) awaitActive() {
	poll.Within(v.t, 3*time.Minute, "Vault to become active", func() (string, bool) {
		status, text := v.call("GET", "sys/health", "")
		return text, status == http.StatusOK
	})
}

// TestConsulVault kills the active server. A standby in another region must take over, with its secrets and leases.
func TestConsulVault(t *testing.T) {
	skipUnlessLong(t)
	requireCommand(t, "vault", "version")
	t.Parallel()
	regions := startConsulRegions(t, "vault/")
	first, second := startVault(t, regions.agents[0]), startVault(t, regions.agents[1])
	var initialized struct {
		Keys      []string
		RootToken string `json:"root_token"`
	}
	check(t, json.Unmarshal([]byte(first.mustCall("PUT", "sys/init", `{"secret_shares": 1, "secret_threshold": 1}`)), &initialized))
	first.token, second.token = initialized.RootToken, initialized.RootToken
	unseal := `{"key": "` + initialized.Keys[0] + `"}`
	first.mustCall("PUT", "sys/unseal", unseal)
	first.awaitActive()
	second.mustCall("PUT", "sys/unseal", unseal)
	first.mustCall("POST", "sys/mounts/secret", `{"type": "kv"}`)
	first.mustCall("POST", "secret/shop/door", `{"code": "sesame"}`)
	first.mustCall("POST", "auth/token/create", `{"ttl": "1h"}`)
	if status, text := second.call("GET", "sys/health", ""); status != http.StatusTooManyRequests {
		t.Fatalf("the second server is no standby: status %d: %s", status, text)
	}

	began := time.Now()
	first.kill()
	check(t, regions.Kill(1))
	second.awaitActive()
	t.Logf("new active server %v after the old one and the replica of its region have crashed", time.Since(began))
	for path, want := range map[string]string{
		"secret/shop/door": "sesame", "secret/?list=true": `["shop/"]`, "sys/leases/lookup/auth/token/?list=true": `["create/"]`,
	} {
		if got := second.mustCall("GET", path, ""); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}
