package kubernetes

import (
	"bytes"
	"flag"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/poll"
)

var (
	enabled = flag.Bool("chart", false, "test the Helm chart")
	crds    = flag.String("crds", "verification/kubernetes/testdata/crds.yaml", "file with the CRDs of cert-manager")
)

const (
	examples  = "deploy/helm/examples/"
	upgrade   = "helm upgrade epaxos deploy/helm --reuse-values "
	wait      = " --wait --wait-for-jobs --timeout 4m"
	replicas  = " -l app.kubernetes.io/component=replica"
	uninstall = "helm uninstall epaxos; kubectl delete pod,pvc -l app.kubernetes.io/instance=epaxos --ignore-not-found"
)

// TestChart follows deploy/helm/README.md. Each step needs the previous ones.
func TestChart(t *testing.T) {
	if !*enabled || os.Getpid() != 1 {
		t.Skip(`needs its own namespaces: run "make chart"`)
	}
	c := startControlPlane(t)
	sh(t, "kubectl apply --server-side -f "+*crds+`
		kubectl wait --for condition=established crd --all
		kubectl label namespace default pod-security.kubernetes.io/enforce=restricted`)
	n := startNode(t, c)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"install", n.install}, {"renew a certificate", n.renew}, {"lose a volume", n.loseVolume},
		{"upgrade", n.upgrade}, {"upgrade while a replica is down", n.upgradeDuringFailure},
		{"repair a broken release", n.repair}, {"grow and shrink", n.resize}, {"back up", n.backUp},
		{"delete a user", n.deleteUser}, {"merge the volumes that are left", n.mergeVolumes},
		{"lose all volumes", n.loseAllVolumes}, {"restore", n.restore}, {"three regions without Helm", n.threeRegions},
	} {
		if !t.Run(step.name, step.run) {
			n.printLogs(t)
			return
		}
	}
}

// await repeats a script in the main container of a pod until it succeeds, and returns its output.
func (n *node) await(t *testing.T, prefix, script string) string {
	t.Helper()
	return poll.Within(t, 3*time.Minute, script, func() (string, bool) {
		p := n.latest(prefix)
		if p == nil {
			return "no pod", false
		}
		out, err := p.exec(p.Spec.Containers[0], "sh", "-ec", script)
		if err != nil {
			pause(t.Context())
		}
		return out, err == nil
	})
}

// awaitHealthy waits until the cluster has this many members, and all are voters that work.
func (n *node) awaitHealthy(t *testing.T, admin string, voters int) {
	t.Helper()
	n.await(t, admin, `epaxos member list | tee /tmp/members
		test $(grep -c ':7400 ' /tmp/members) = `+strconv.Itoa(voters)+`
		test $(grep -c ' voter  *ok ' /tmp/members) = `+strconv.Itoa(voters))
}

// checkApplication waits for the next request of the application, and checks that none has failed or was lost.
func (n *node) checkApplication(t *testing.T) {
	t.Helper()
	shop := n.latest("shop")
	before := strings.Count(shop.log(), "\n:")
	log := poll.Until(t, "a request of the application", func() (string, bool) {
		log := shop.log()
		return log, strings.Count(log, "\n:") > before
	})
	require.NotContains(t, log, "\n-")
	require.Contains(t, log, "\n:"+strconv.Itoa(strings.Count(log, "\n:"))+"\r")
}

func (n *node) install(t *testing.T) {
	sh(t, `kubectl create -f - <<<'{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "epaxos-backups"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}'`)
	sh(t, "helm install epaxos deploy/helm -f "+examples+"agent-sidecar.yaml -f "+examples+"nightly-backup.yaml"+wait)
	sh(t, "kubectl apply -f "+examples+"application.yaml; kubectl rollout status deploy/shop --timeout 2m")
	n.awaitHealthy(t, "epaxos-admin", 3)
	n.await(t, "epaxos-admin", "epaxos put colour blue")
	n.checkApplication(t)
	require.NotContains(t, n.latest("epaxos-1").log(), "unknown setting")
	n.await(t, "epaxos-1", `test "$EPAXOS_LIMITS_MEMORY" = 1073741824`)

	keys := n.await(t, "epaxos-2", `find / \( -path /proc -o -path /dev -o -path /data \) -prune -o -name '*.key' -print | xargs cat`)
	own := sh(t, `kubectl get secret epaxos-2-tls -o 'jsonpath={.data.tls\.key}' | base64 -d`)
	require.Contains(t, keys, own)
	require.Empty(t, strings.ReplaceAll(keys, own, ""), "a replica sees other keys")
}

func (n *node) renew(t *testing.T) {
	const expiry = "wget -qO- http://127.0.0.1:7400/metrics | grep ^epaxos_certificate_expiry"
	before := strings.TrimSpace(n.await(t, "epaxos-1", expiry))
	sh(t, "kubectl delete secret epaxos-1-tls")
	n.await(t, "epaxos-1", expiry+" | grep -vF '"+before+"'")
	require.NotContains(t, n.latest("epaxos-1").log(), "has ended")
}

func (n *node) loseVolume(t *testing.T) {
	sh(t, "kubectl delete pvc/data-epaxos-2 pod/epaxos-2")
	n.await(t, "epaxos-2", "wget -qO- http://127.0.0.1:7400/readyz")
	n.awaitHealthy(t, "epaxos-admin", 3)
	n.checkApplication(t)
}

func (n *node) upgrade(t *testing.T) {
	sh(t, upgrade+"--set image=registry.example/epaxos:next --set settings.EPAXOS_LIMITS_QUEUE=1000000"+wait)
	require.Equal(t, 3, strings.Count(sh(t, "kubectl get pods -o jsonpath={..spec.containers[0].image}"+replicas), ":next"))
	n.awaitHealthy(t, "epaxos-admin", 3)
	n.checkApplication(t)
	require.Contains(t, n.latest("epaxos-setup").log(), "was formed before")
}

// cutOff makes the replica with a name unreachable, also in its future pods, until the result is called.
func (n *node) cutOff(t *testing.T, name string) (reconnect func()) {
	n.cutOffPod.Store(&name)
	sh(t, "ip link set "+n.latest(name).ip+" down")
	return func() {
		n.cutOffPod.Store(nil)
		sh(t, "ip link set "+n.latest(name).ip+" up")
	}
}

// checkRolloutWaits checks that the rollout of a release has twice decided not to replace a pod.
func (n *node) checkRolloutWaits(t *testing.T, release string, spared *pod) {
	t.Helper()
	poll.Within(t, 3*time.Minute, "the rollout to wait", func() (string, bool) {
		log := n.latest(release + "-rollout").log()
		return log, strings.Count(log[max(strings.LastIndex(log, "evicted"), 0):], spared.Metadata.Name+" waits") >= 2
	})
	require.Same(t, spared, n.latest(spared.Metadata.Name))
}

// upgradeDuringFailure lets the replica with the lowest number fail after the first one has been replaced.
func (n *node) upgradeDuringFailure(t *testing.T) {
	second, third := n.latest("epaxos-2"), n.latest("epaxos-3")
	sh(t, upgrade+"--set podAnnotations.restart=once")
	poll.Within(t, 3*time.Minute, "a new pod", func() (any, bool) { return nil, n.latest("epaxos-3") != third })
	n.await(t, "epaxos-3", "wget -qO- http://127.0.0.1:7400/readyz")
	first, reconnect := n.latest("epaxos-1"), n.cutOff(t, "epaxos-1")
	poll.Within(t, 3*time.Minute, "the failed pod to be replaced", func() (any, bool) { return nil, n.latest("epaxos-1") != first })
	n.checkRolloutWaits(t, "epaxos", second)
	reconnect()
	sh(t, "kubectl rollout status deploy/epaxos-rollout --timeout 4m")
	require.NotSame(t, second, n.latest("epaxos-2"))
	n.checkApplication(t)
}

func (n *node) repair(t *testing.T) {
	first, second, third := n.latest("epaxos-1"), n.latest("epaxos-2"), n.latest("epaxos-3")
	sh(t, upgrade+"--set settings.EPAXOS_LIMITS_QUEUE=none")
	poll.Within(t, 3*time.Minute, "a new pod", func() (any, bool) { return nil, n.latest("epaxos-3") != third })
	n.checkRolloutWaits(t, "epaxos", second)
	sh(t, "helm rollback epaxos"+wait)
	n.awaitHealthy(t, "epaxos-admin", 3)
	require.True(t, first == n.latest("epaxos-1") && second == n.latest("epaxos-2"))
	n.checkApplication(t)
}

func (n *node) deleteUser(t *testing.T) {
	n.await(t, "epaxos-admin", "epaxos access add manual --write manual/")
	sh(t, "helm get values epaxos -o yaml | sed '/^users:/,$d' >"+n.dir+"/values.yaml")
	sh(t, "helm upgrade epaxos deploy/helm -f "+n.dir+"/values.yaml"+wait)
	users := n.await(t, "epaxos-admin", "epaxos access list")
	require.Contains(t, users, `"manual/"`)
	require.NotContains(t, users, `"shop/"`)
}

func (n *node) resize(t *testing.T) {
	sh(t, upgrade+"--set replicas=4")
	// The upgrade also replaces this pod. We do not kill a command in the old one, so it needs a timeout.
	n.await(t, "epaxos-admin", "epaxos member add epaxos-4 --timeout 30s")
	sh(t, "kubectl rollout status deploy/epaxos-rollout --timeout 4m")
	n.awaitHealthy(t, "epaxos-admin", 4)
	n.await(t, "epaxos-admin", "epaxos member remove epaxos-4")
	sh(t, upgrade+"--set replicas=3"+wait+"; kubectl delete pvc/data-epaxos-4 secret/epaxos-4-tls")
	n.awaitHealthy(t, "epaxos-admin", 3)
	n.checkApplication(t)
}

func (n *node) backUp(t *testing.T) {
	sh(t, "kubectl delete deploy/shop; "+upgrade+"--set backup.keep=2")
	for _, job := range []string{"backup-1", "backup-2", "backup-3"} {
		sh(t, "kubectl create job --from cronjob/epaxos-backup "+job+"; kubectl wait --for condition=complete --timeout 2m job/"+job)
	}
	require.Len(t, n.backups(t), 2)
}

func (n *node) backups(t *testing.T) []string {
	return strings.Fields(n.await(t, "backup-3", "cd /backups; ls *.snapshot"))
}

// checkNotFormed checks that the newest Job of a release does not form a cluster, although its replicas are waiting.
func (n *node) checkNotFormed(t *testing.T, release string, oldJob *pod) {
	t.Helper()
	poll.Until(t, "the Job", func() (string, bool) {
		job := n.latest(release + "-setup")
		return job.log(), job != oldJob && strings.Contains(job.log(), "container form has ended")
	})
	require.Contains(t, n.latest(release+"-setup").log(), "was formed before")
	n.await(t, release+"-1", "wget -qO- http://127.0.0.1:7400/livez; ! wget -qO- http://127.0.0.1:7400/readyz")
}

// pipe runs a script in the main container of a pod, like "kubectl exec -i", and returns its standard output.
func (n *node) pipe(t *testing.T, prefix string, input []byte, script string) []byte {
	t.Helper()
	p := n.latest(prefix)
	cmd, err := p.command(t.Context(), p.Spec.Containers[0], false, []string{"sh", "-ec", script})
	require.NoError(t, err)
	var errs strings.Builder
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &errs
	output, err := cmd.Output()
	require.NoError(t, err, "%s: %s", script, &errs)
	return output
}

func (n *node) mergeVolumes(t *testing.T) {
	sh(t, "kubectl scale statefulset epaxos --replicas=0; kubectl wait --for=delete pod --timeout=5m"+replicas)
	for _, name := range []string{"epaxos-1", "epaxos-3"} {
		sh(t, "sed s/REPLICA/"+name+"/ "+examples+"read-volume.yaml | kubectl apply -f -")
		sh(t, "kubectl wait --for=condition=ready --timeout=5m pod/read-"+name)
		files := n.pipe(t, "read-"+name, nil, "tar -c -C /data/replica .")
		n.pipe(t, "epaxos-admin", files, "mkdir /tmp/"+name+" && tar -x -C /tmp/"+name)
		sh(t, "kubectl delete pod read-"+name)
	}
	backup := n.pipe(t, "epaxos-admin", nil, "epaxos snapshot save - --dir /tmp/epaxos-1 --dir /tmp/epaxos-3")
	n.pipe(t, "epaxos-admin", backup, "epaxos snapshot verify -")

	sh(t, "kubectl delete pvc"+replicas+"; kubectl scale statefulset epaxos --replicas=3")
	n.pipe(t, "epaxos-admin", backup, "epaxos form --restore -")
	n.pipe(t, "epaxos-admin", nil, "epaxos access confirm")
	sh(t, "kubectl rollout restart deploy/epaxos-admin; kubectl rollout status deploy/epaxos-admin --timeout 2m")
	n.awaitHealthy(t, "epaxos-admin", 3)
	require.Equal(t, "blue", n.await(t, "epaxos-admin", "epaxos get colour -o raw 2>/dev/null"))
}

func (n *node) loseAllVolumes(t *testing.T) {
	job := n.latest("epaxos-setup")
	sh(t, "helm get values epaxos -o yaml >"+n.dir+"/values.yaml; "+uninstall)
	sh(t, "helm install epaxos deploy/helm -f "+n.dir+"/values.yaml")
	n.checkNotFormed(t, "epaxos", job)
}

func (n *node) restore(t *testing.T) {
	sh(t, "kubectl delete statefulset,pvc --cascade=foreground"+replicas+"; kubectl delete configmap epaxos-formed")
	sh(t, upgrade+"--set form.confirmUsers=true --set form.restore="+n.backups(t)[1]+wait)
	require.Equal(t, "blue", n.await(t, "epaxos-admin", "epaxos get colour -o raw 2>/dev/null"))
	sh(t, upgrade+"--set form.restore="+wait+"; kubectl get configmap epaxos-formed")
	sh(t, uninstall)
}

// threeRegions only uses "helm template", like Argo CD, and Secrets from the authority of epaxos.
func (n *node) threeRegions(t *testing.T) {
	const apply = `for region in paris tokyo lima; do
		helm template $region deploy/helm -f ` + examples + `three-regions.yaml --set tls.certManager=false \
			--set tls.caConfigMap=authorities --set form.enabled=$([ $region = paris ] && echo true || echo false)
		done | kubectl apply -f -`
	sh(t, "cd "+n.dir+`
		epaxos certificate authority --dir pki --cluster prod
		epaxos certificate issue --dir pki --user admin
		kubectl create configmap authorities --from-file=ca.crt=pki/admin/ca.pem
		for region in paris tokyo lima; do
			epaxos certificate issue --dir pki --replica $region-1
			kubectl create secret tls $region-1-tls --cert pki/$region-1/cert.pem --key pki/$region-1/key.pem
			kubectl create secret tls $region-user-admin --cert pki/admin/cert.pem --key pki/admin/key.pem
		done`)
	sh(t, apply+"; kubectl wait --for condition=complete --timeout 3m job -l app.kubernetes.io/instance=paris")
	n.awaitHealthy(t, "lima-admin", 3)
	n.await(t, "tokyo-admin", "epaxos put colour blue")

	paris, reconnect := n.latest("paris-1"), n.cutOff(t, "lima-1")
	sh(t, "kubectl rollout restart statefulset/paris")
	n.checkRolloutWaits(t, "paris", paris)
	reconnect()
	poll.Within(t, 3*time.Minute, "a new pod", func() (any, bool) { return nil, n.latest("paris-1") != paris })

	job := n.latest("paris-setup")
	sh(t, "kubectl delete job --all; kubectl delete statefulset,pvc --cascade=foreground"+replicas+"; "+apply)
	n.checkNotFormed(t, "paris", job)
}
