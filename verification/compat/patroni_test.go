package compat

import (
	"context"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/epaxos/epaxos/verification/poll"
)

// patroniHost is a host with an agent, Patroni and PostgreSQL.
type patroniHost struct {
	t                         *testing.T
	dir, binDir, config, addr string
	patroni                   *exec.Cmd
}

func newPatroniHost(t *testing.T, agent *consulAgent, name string) *patroniHost {
	bins, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(bins) == 0 {
		t.Fatal("install the Debian packages postgresql, patroni and python3-consul")
	}
	dir, err := os.MkdirTemp("", "patroni") // another user could not reach t.TempDir
	check(t, err)
	check(t, os.Chmod(dir, 0o777))
	d := &patroniHost{t: t, dir: dir, binDir: bins[0], addr: freeAddr(t)}
	d.config = writeDocumentedConfig(t, filepath.Join(dir, "patroni.yml"), "Patroni",
		"127.0.0.1:8500", agent.addr, "db1.example:8008", freeAddr(t), "db1.example:5432", d.addr, "db1", name,
		"/var/lib/postgresql", dir, "/usr/lib/postgresql/15/bin", d.binDir,
		"  pgpass:", "  parameters: {unix_socket_directories: "+dir+"}\n  pgpass:")
	d.start()
	t.Cleanup(func() {
		d.crash()
		if log, _ := os.ReadFile(filepath.Join(dir, "log")); t.Failed() {
			t.Logf("%s:\n%s", name, log)
		}
		check(t, os.RemoveAll(dir))
	})
	return d
}

// command runs a program as the user postgres if we are root, because PostgreSQL refuses to run as root.
func (h *patroniHost) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = h.dir, []string{"HOME=" + h.dir, "PATH=/usr/bin:/bin"}
	if postgres, err := user.Lookup("postgres"); err == nil && os.Geteuid() == 0 {
		uid, _ := strconv.Atoi(postgres.Uid)
		gid, _ := strconv.Atoi(postgres.Gid)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	}
	return cmd
}

func (h *patroniHost) start() {
	log, err := os.OpenFile(filepath.Join(h.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	check(h.t, err)
	defer log.Close()
	h.patroni = h.command("patroni", h.config)
	h.patroni.Stderr = log
	check(h.t, h.patroni.Start())
}

func (h *patroniHost) crash() {
	process{Cmd: h.patroni}.kill()
	_ = h.command(h.binDir+"/pg_ctl", "stop", "-m", "immediate", "-D", h.dir+"/shop").Run() // it may not be running
}

func (h *patroniHost) sql(statement string) (output string, ok bool) {
	out, err := exec.Command(h.binDir+"/psql", "-Atc", statement,
		"postgres://postgres:change-me@"+h.addr+"/postgres?connect_timeout=2").Output()
	return strings.TrimSpace(string(out)), err == nil
}

func (h *patroniHost) writable() bool {
	_, ok := h.sql("create table if not exists notes (note text); insert into notes values ('')")
	return ok
}

func (h *patroniHost) awaitWritable(what string) {
	h.t.Helper()
	poll.Until(h.t, what, func() (string, bool) { return "not writable", h.writable() })
}

// awaitReplicationTo waits until this host is the primary, and then until the standby has a new row.
func (h *patroniHost) awaitReplicationTo(standby *patroniHost, note string) {
	h.awaitWritable(note + ": a primary")
	h.sql("insert into notes values ('" + note + "')")
	poll.Until(h.t, note+": replication", func() (any, bool) {
		got, _ := standby.sql("select pg_is_in_recovery() from notes where note = '" + note + "'")
		return got, got == "t"
	})
}

// TestConsulPatroni checks that Patroni fails over after a crash and after a partition, and never has two writable
// primaries. It uses the configuration in docs/agent.md.
func TestConsulPatroni(t *testing.T) {
	skipUnlessLong(t)
	requireCommand(t, "patroni", "--version")
	t.Parallel()
	regions := startConsulRegions(t, "service/")
	a := newPatroniHost(t, regions.agents[0], "a")
	a.awaitWritable("the bootstrap")
	b := newPatroniHost(t, regions.agents[1], "b")
	a.awaitReplicationTo(b, "bootstrap")

	ctx, stop := context.WithCancel(t.Context())
	var monitor sync.WaitGroup
	defer monitor.Wait()
	defer stop()
	monitor.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if a.writable() && b.writable() && a.writable() {
				t.Error("there are two writable primaries")
			}
		}
	})

	began := time.Now()
	check(t, regions.Kill(1))
	a.crash()
	b.awaitWritable("a failover after the crash")
	t.Logf("new primary %v after the primary and a replica of the store have crashed", time.Since(began))
	a.start()
	b.awaitReplicationTo(a, "rejoin")

	began = time.Now()
	check(t, regions.Emulator.SetDown(regions.agents[1].site, true))
	a.awaitWritable("a failover after the partition")
	t.Logf("new primary %v after the primary has lost the store", time.Since(began))
	check(t, regions.Emulator.SetDown(regions.agents[1].site, false))
	a.awaitReplicationTo(b, "partition")
}
