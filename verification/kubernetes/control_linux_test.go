package kubernetes

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/poll"
)

const (
	nodeIP  = "10.88.0.1"
	apiPort = "6443"
	apiURL  = "https://" + nodeIP + ":" + apiPort
)

var errNotFound = errors.New("not found")

// object contains an object as it is sent to the API server.
type object = map[string]any

type metadata struct {
	Name, Namespace, UID string
	DeletionTimestamp    string
	Labels, Annotations  map[string]string
}

// controlPlane runs the programs of Kubernetes, and is a client of their API.
type controlPlane struct {
	dir       string
	authority keyPair // signs all certificates of the test
	client    *http.Client
}

// startControlPlane also sets KUBECONFIG.
func startControlPlane(t *testing.T) *controlPlane {
	c := &controlPlane{dir: t.TempDir()}
	c.authority = issue(nil, &x509.Certificate{
		Subject: pkix.Name{CommonName: "test"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})
	admin := issue(&c.authority, &x509.Certificate{
		Subject: pkix.Name{CommonName: "admin", Organization: []string{"system:masters"}}, IPAddresses: []net.IP{net.ParseIP(nodeIP)},
	})
	roots := x509.NewCertPool()
	roots.AddCert(c.authority.Leaf)
	c.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{admin.Certificate}}, ForceAttemptHTTP2: true,
	}}
	for name, content := range map[string][]byte{
		"ca.crt": c.authority.certPEM, "tls.crt": admin.certPEM, "tls.key": admin.keyPEM,
		"kubeconfig": []byte(`{apiVersion: v1, kind: Config, current-context: test,
  clusters: [{name: test, cluster: {server: "` + apiURL + `", certificate-authority: ca.crt}}],
  users: [{name: test, user: {client-certificate: tls.crt, client-key: tls.key}}],
  contexts: [{name: test, context: {cluster: test, user: test}}]}`),
	} {
		require.NoError(t, os.WriteFile(filepath.Join(c.dir, name), content, 0o600))
	}
	t.Setenv("KUBECONFIG", filepath.Join(c.dir, "kubeconfig"))
	t.Setenv("KUBECACHEDIR", filepath.Join(c.dir, "cache"))
	sh(t, "ip link set lo up && ip link add pods type bridge && ip addr add "+nodeIP+"/24 dev pods && ip link set pods up")
	c.start(t, "etcd --data-dir=etcd --unsafe-no-fsync")
	c.start(t, `kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=`+nodeIP+` --authorization-mode=RBAC
		--client-ca-file=ca.crt --tls-cert-file=tls.crt --tls-private-key-file=tls.key --service-cluster-ip-range=10.96.0.0/24
		--service-account-issuer=`+apiURL+` --service-account-key-file=tls.crt --service-account-signing-key-file=tls.key`)
	poll.Until(t, "the API server", func() (error, bool) {
		err := c.call("GET", "/readyz", nil, nil)
		return err, err == nil
	})
	c.start(t, "kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --root-ca-file=ca.crt "+
		"--controllers=statefulset,deployment,replicaset,job,cronjob,disruption,endpointslice,garbagecollector,"+
		"serviceaccount,root-ca-cert-publisher,pvc-protection")
	return c
}

func (c *controlPlane) start(t *testing.T, command string) {
	args := strings.Fields(command)
	var log bytes.Buffer
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir, cmd.Stderr = c.dir, &log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Wait()
		if cmd.ProcessState.Exited() {
			t.Errorf("%s has exited:\n%s", args[0], &log)
		}
	})
}

// call sends a request to the API server. in and out may be nil.
func (c *controlPlane) call(method, path string, in, out any) error {
	var body bytes.Buffer
	if in != nil {
		json.NewEncoder(&body).Encode(in)
	}
	request, _ := http.NewRequest(method, apiURL+path, &body)
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := c.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch text, err := io.ReadAll(response.Body); {
	case response.StatusCode == http.StatusNotFound:
		return fmt.Errorf("%s: %w", path, errNotFound)
	case response.StatusCode >= 300:
		return fmt.Errorf("%s %s: %s", method, path, text)
	case err != nil || out == nil:
		return err
	default:
		return json.Unmarshal(text, out)
	}
}

func (m metadata) path(kind, name string) string {
	return "/api/v1/namespaces/" + m.Namespace + "/" + kind + "/" + name
}

// issueCertificates creates the Secret of each Certificate that has none.
func (c *controlPlane) issueCertificates() error {
	var list struct {
		Items []struct {
			Metadata metadata
			Spec     struct {
				SecretName, CommonName string
				URIs, Usages           []string
			}
		}
	}
	err := c.call("GET", "/apis/cert-manager.io/v1/certificates", nil, &list)
	for _, item := range list.Items {
		if len(item.Spec.URIs) != 1 || !errors.Is(c.call("GET", item.Metadata.path("secrets", item.Spec.SecretName), nil, nil), errNotFound) {
			continue
		}
		uri, _ := url.Parse(item.Spec.URIs[0])
		template := &x509.Certificate{Subject: pkix.Name{CommonName: item.Spec.CommonName}, URIs: []*url.URL{uri}}
		for _, usage := range item.Spec.Usages {
			switch usage {
			case "digital signature":
				template.KeyUsage = x509.KeyUsageDigitalSignature
			case "client auth":
				template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
			case "server auth":
				template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
			}
		}
		pair := issue(&c.authority, template)
		err = errors.Join(err, c.call("POST", item.Metadata.path("secrets", ""), object{
			"metadata": object{"name": item.Spec.SecretName},
			"data":     object{"ca.crt": c.authority.certPEM, "tls.crt": pair.certPEM, "tls.key": pair.keyPEM},
		}, nil))
	}
	return err
}

type keyPair struct {
	tls.Certificate
	certPEM, keyPEM []byte
}

// issue creates a key and a certificate for 90 days, or ten years for an authority. Without an issuer, it is self-signed.
func issue(issuer *keyPair, template *x509.Certificate) keyPair {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template.NotBefore, template.NotAfter = time.Now(), time.Now().AddDate(0, 0, 90)
	if issuer == nil {
		template.NotAfter = time.Now().AddDate(10, 0, 0)
		issuer = &keyPair{Leaf: template, PrivateKey: key}
	}
	der := must(x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey))
	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	// This is the default encoding of cert-manager.
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: must(x509.MarshalECPrivateKey(key))})
	return keyPair{must(tls.X509KeyPair(certPEM, keyPEM)), certPEM, keyPEM}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// sh runs a script in the root of the repository, and returns its output.
func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := runScript(script)
	require.NoError(t, err)
	return out
}

func runScript(script string) (string, error) {
	cmd := exec.Command("bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir = "../.."
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return string(out), err
}

// pause waits for the interval of a control loop, and reports whether ctx is still active.
func pause(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(time.Second):
		return true
	}
}
