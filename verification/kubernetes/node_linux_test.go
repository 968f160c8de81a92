package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// node runs all pods, and keeps their hosts file and certificates up to date.
type node struct {
	*controlPlane
	t     *testing.T
	image string // the root directory of all containers

	cutOffPod atomic.Pointer[string] // the name of a pod that starts without a network

	mu   sync.Mutex
	pods []*pod // all that have ever existed, oldest first
}

func startNode(t *testing.T, c *controlPlane) *node {
	n := &node{controlPlane: c, t: t, image: filepath.Join(c.dir, "image")}
	sh(t, `mount -t tmpfs tmpfs /run # for the names of network namespaces; only this test sees it
		mkdir -p `+n.image+`/{bin,etc,proc,dev}
		CGO_ENABLED=0 go build -trimpath -o `+n.image+`/bin ./cmd/epaxos
		cd `+n.image+`
		cp "$(command -v busybox)" "$(command -v kubectl)" bin
		busybox --install bin`)
	t.Setenv("PATH", os.Getenv("PATH")+":"+n.image+"/bin")
	require.NoError(t, c.call("POST", "/api/v1/nodes", object{"metadata": object{"name": "node"}}, nil))
	var running sync.WaitGroup
	running.Go(func() {
		for pause(t.Context()) {
			if err := errors.Join(n.writeHosts(), n.syncPods(&running), n.issueCertificates()); err != nil {
				t.Log(err)
			}
		}
	})
	t.Cleanup(running.Wait)
	return n
}

// syncPods starts new pods, and stops those that have been deleted.
func (n *node) syncPods(running *sync.WaitGroup) error {
	var list struct{ Items []*pod }
	if err := n.call("GET", "/api/v1/pods", nil, &list); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	wanted := map[string]bool{}
	for _, p := range list.Items {
		wanted[p.Metadata.UID] = p.Metadata.DeletionTimestamp == ""
	}
	for _, p := range n.pods {
		if !wanted[p.Metadata.UID] {
			p.stop()
		}
		delete(wanted, p.Metadata.UID)
	}
	for _, p := range list.Items {
		if !wanted[p.Metadata.UID] {
			continue
		}
		var ctx context.Context
		ctx, p.stop = context.WithCancel(n.t.Context())
		p.node, p.ip, p.dir = n, fmt.Sprint("10.88.0.", len(n.pods)+2), filepath.Join(n.dir, p.Metadata.UID)
		n.pods = append(n.pods, p)
		running.Go(func() { p.run(ctx) })
	}
	return nil
}

// writeHosts publishes the endpoints of all Services. It keeps the file, because containers have mounted it.
func (n *node) writeHosts() error {
	var list struct {
		Items []struct {
			Metadata  metadata
			Endpoints []struct {
				Hostname   string
				Addresses  []string
				Conditions struct{ Ready bool }
			}
		}
	}
	if err := n.call("GET", "/apis/discovery.k8s.io/v1/endpointslices", nil, &list); err != nil {
		return err
	}
	hosts := "127.0.0.1 localhost\n"
	for _, slice := range list.Items {
		var service struct{ Metadata metadata }
		if n.call("GET", slice.Metadata.path("services", slice.Metadata.Labels["kubernetes.io/service-name"]), nil, &service) != nil {
			continue
		}
		m := service.Metadata
		domain := cmp.Or(m.Annotations["external-dns.alpha.kubernetes.io/hostname"], m.Name+"."+m.Namespace+".svc.cluster.local")
		for _, e := range slice.Endpoints {
			if e.Conditions.Ready && e.Hostname != "" {
				hosts += fmt.Sprintf("%s %s.%s\n", e.Addresses[0], e.Hostname, domain)
			}
		}
	}
	file := filepath.Join(n.image, "etc", "hosts")
	if old, _ := os.ReadFile(file); string(old) == hosts {
		return nil
	}
	return os.WriteFile(file, []byte(hosts), 0o644)
}

// latest returns the newest pod whose name begins with prefix, or nil.
func (n *node) latest(prefix string) (found *pod) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.pods {
		if strings.HasPrefix(p.Metadata.Name, prefix) {
			found = p
		}
	}
	return found
}

// printLogs prints the end of the output of each pod.
func (n *node) printLogs(t *testing.T) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.pods {
		log := p.log()
		t.Logf("%s at %s:\n%s", p.Metadata.Name, p.ip, log[max(0, len(log)-3000):])
	}
}
