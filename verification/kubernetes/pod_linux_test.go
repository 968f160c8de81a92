package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/epaxos/epaxos/internal/config"
)

// pod contains the fields of a Pod that the chart uses, and runs it as a kubelet would.
type pod struct {
	Metadata metadata
	Spec     struct {
		InitContainers, Containers        []container
		Volumes                           []volume
		RestartPolicy, ServiceAccountName string
		TerminationGracePeriodSeconds     int
		SecurityContext                   struct{ RunAsUser, RunAsGroup, FSGroup int }
	}

	node    *node
	ip, dir string
	stop    context.CancelFunc
}

type container struct {
	Name, Image, RestartPolicy string
	Command, Args              []string
	EnvFrom                    []struct{ ConfigMapRef struct{ Name string } }
	Env                        []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef         struct{ FieldPath string }
			ResourceFieldRef struct{ Resource string }
		}
	}
	Resources       struct{ Requests struct{ Memory string } }
	SecurityContext struct{ RunAsUser int }
	Ports           []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	StartupProbe, LivenessProbe, ReadinessProbe *probe
}

type probe struct {
	Exec    *struct{ Command []string }
	HTTPGet struct{ Path, Port string }
}

// run runs the pod until it is complete or ctx ends, and then deletes it.
func (p *pod) run(ctx context.Context) {
	self := p.Metadata.path("pods", p.Metadata.Name)
	defer p.node.call("DELETE", self, object{"gracePeriodSeconds": 0, "preconditions": object{"uid": p.Metadata.UID}}, nil)
	os.MkdirAll(filepath.Join(p.dir, "root"), 0o755)
	for err := p.syncVolumes(); err != nil; err = p.syncVolumes() {
		p.logf("%v", err)
		if !pause(ctx) {
			return
		}
	}
	err := p.node.call("POST", self+"/binding", object{
		"metadata": object{"name": p.Metadata.Name, "uid": p.Metadata.UID}, "target": object{"name": "node"},
	}, nil)
	if err != nil {
		return // it has been deleted
	}
	if _, err := runScript(fmt.Sprintf(`ip netns add %[1]s; ip link add %[1]s master pods up type veth peer eth0 netns %[1]s
		ip -n %[1]s addr add %[1]s/24 dev eth0; ip -n %[1]s link set eth0 up; ip -n %[1]s link set lo up`, p.ip)); err != nil {
		p.node.t.Error(err)
	}
	if name := p.node.cutOffPod.Load(); name != nil && *name == p.Metadata.Name {
		runScript("ip link set " + p.ip + " down")
	}
	p.setStatus("Pending", false)
	phase := "Failed"
	if p.runContainers(ctx) {
		phase = "Succeeded"
	}
	p.setStatus(phase, false)
	runScript("ip link delete " + p.ip)
	<-ctx.Done()
}

// runContainers reports whether the pod has succeeded. It supports one main container.
func (p *pod) runContainers(ctx context.Context) bool {
	var background sync.WaitGroup
	defer background.Wait()
	sidecarCtx, stopSidecars := context.WithCancel(context.WithoutCancel(ctx))
	defer stopSidecars()
	background.Go(func() {
		for pause(sidecarCtx) {
			p.syncVolumes()
		}
	})
	for _, c := range p.Spec.InitContainers {
		if c.RestartPolicy == "Always" {
			background.Go(func() { p.runContainer(sidecarCtx, c, "Always") })
			for !p.passes(c, c.StartupProbe) && pause(ctx) {
			}
		} else if !p.runContainer(ctx, c, strings.Replace(p.Spec.RestartPolicy, "Always", "OnFailure", 1)) {
			return false
		}
	}
	c := p.Spec.Containers[0]
	p.setStatus("Running", false)
	background.Go(func() {
		for ready := false; pause(sidecarCtx); {
			if now := p.passes(c, c.StartupProbe) && p.passes(c, c.LivenessProbe) && p.passes(c, c.ReadinessProbe); now != ready {
				ready = now
				p.setStatus("Running", ready)
			}
		}
	})
	return p.runContainer(ctx, c, p.Spec.RestartPolicy)
}

func (p *pod) runContainer(ctx context.Context, c container, restartPolicy string) (succeeded bool) {
	entrypoint := c.Command
	if entrypoint == nil {
		name, _, _ := strings.Cut(filepath.Base(c.Image), ":")
		entrypoint = []string{name}
	}
	log := must(os.OpenFile(filepath.Join(p.dir, "log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600))
	defer log.Close()
	for {
		cmd, err := p.command(ctx, c, true, append(entrypoint, c.Args...))
		if err == nil {
			cmd.Stdout, cmd.Stderr = log, log
			err = cmd.Run()
		}
		p.logf("container %s has ended: %v", c.Name, err)
		if restartPolicy == "Never" || restartPolicy == "OnFailure" && err == nil || !pause(ctx) {
			return err == nil
		}
	}
}

var variablePattern = regexp.MustCompile(`\$\$|\$\(\w+\)`)

// command prepares a process with the environment, mounts, user and network of a container.
func (p *pod) command(ctx context.Context, c container, expandArgs bool, args []string) (*exec.Cmd, error) {
	env := map[string]string{"PATH": "/bin", "HOME": "/", "KUBERNETES_SERVICE_HOST": nodeIP, "KUBERNETES_SERVICE_PORT": apiPort}
	expand := func(text string) string {
		return variablePattern.ReplaceAllStringFunc(text, func(s string) string {
			if s == "$$" {
				return "$"
			}
			return cmp.Or(env[s[2:len(s)-1]], s)
		})
	}
	for _, from := range c.EnvFrom {
		var configMap struct{ Data map[string]string }
		if err := p.node.call("GET", p.Metadata.path("configmaps", from.ConfigMapRef.Name), nil, &configMap); err != nil {
			return nil, err
		}
		maps.Copy(env, configMap.Data)
	}
	for _, v := range c.Env {
		env[v.Name] = expand(v.Value)
		if v.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			env[v.Name] = p.Metadata.Name
		} else if v.ValueFrom.ResourceFieldRef.Resource == "requests.memory" {
			env[v.Name] = fmt.Sprint(int64(must(config.ParseBytes(c.Resources.Requests.Memory + "B"))))
		}
	}
	script := fmt.Sprintf(`mount -t tmpfs -o mode=755 tmpfs root; mkdir root/bin root/etc root/dev root/proc
		mount --bind -r %[1]s/bin root/bin; mount --bind -r %[1]s/etc root/etc; mount --rbind /dev root/dev
		mount -t proc proc root/proc`, p.node.image)
	for _, m := range c.VolumeMounts {
		mode := map[bool]string{true: "ro", false: "rw"}[m.ReadOnly]
		script += fmt.Sprintf("\nmount --bind --mkdir -o %s volumes/%s root%s", mode, m.Name, m.MountPath)
	}
	user := p.Spec.SecurityContext
	user.RunAsUser = cmp.Or(c.SecurityContext.RunAsUser, user.RunAsUser)
	script += fmt.Sprintf("\nexec chroot --userspec=%d:%d --groups=%d root /bin/env -i \"$@\"", user.RunAsUser, user.RunAsGroup, user.FSGroup)
	cmd := exec.CommandContext(ctx, "nsenter", "--net=/run/netns/"+p.ip, "sh", "-ec", script, "sh")
	for name, value := range env {
		cmd.Args = append(cmd.Args, name+"="+value)
	}
	for _, arg := range args {
		if expandArgs {
			arg = expand(arg)
		}
		cmd.Args = append(cmd.Args, arg)
	}
	cmd.Dir, cmd.SysProcAttr = p.dir, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNS}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = time.Duration(p.Spec.TerminationGracePeriodSeconds) * time.Second
	return cmd, nil
}

// exec is like "kubectl exec".
func (p *pod) exec(c container, args ...string) (string, error) {
	cmd, err := p.command(context.Background(), c, false, args)
	if err != nil {
		return "", err
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %q: %w\n%s", p.Metadata.Name, args, err, out)
	}
	return string(out), err
}

func (p *pod) passes(c container, probe *probe) bool {
	if probe == nil {
		return true
	}
	if probe.Exec != nil {
		_, err := p.exec(c, probe.Exec.Command...)
		return err == nil
	}
	for _, port := range c.Ports {
		if port.Name != probe.HTTPGet.Port {
			continue
		}
		client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
		if response, err := client.Get(fmt.Sprintf("http://%s:%d%s", p.ip, port.ContainerPort, probe.HTTPGet.Path)); err == nil {
			response.Body.Close()
			return response.StatusCode == http.StatusOK
		}
	}
	return false
}

func (p *pod) setStatus(phase string, ready bool) {
	status := map[bool]string{true: "True", false: "False"}[ready]
	err := p.node.call("PATCH", p.Metadata.path("pods", p.Metadata.Name+"/status"), object{
		"metadata": object{"uid": p.Metadata.UID},
		"status": object{"phase": phase, "podIP": p.ip, "podIPs": []object{{"ip": p.ip}}, "conditions": []object{
			{"type": "Ready", "status": status, "lastTransitionTime": time.Now().Format(time.RFC3339)},
		}},
	}, nil)
	if err != nil && !errors.Is(err, errNotFound) {
		p.logf("%v", err)
	}
}

func (p *pod) logf(format string, args ...any) {
	log := must(os.OpenFile(filepath.Join(p.dir, "log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600))
	defer log.Close()
	fmt.Fprintf(log, "kubelet: "+format+"\n", args...)
}

// log returns the output of all containers.
func (p *pod) log() string {
	text, _ := os.ReadFile(filepath.Join(p.dir, "log"))
	return string(text)
}
