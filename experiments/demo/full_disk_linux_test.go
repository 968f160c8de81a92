package demo

import (
	"context"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/admin"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

// smallDisk is a file system of 320 MiB at the data directory of a replica.
type smallDisk struct {
	t   *testing.T
	dir string
}

// mountSmallDisk moves a data directory to a new disk, or skips the test if that is not permitted.
func mountSmallDisk(t *testing.T, dir string) smallDisk {
	content := t.TempDir()
	require.NoError(t, os.CopyFS(content, os.DirFS(dir)))
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=320m,mode=700"); err != nil {
		t.Skipf("requires permission to mount a file system: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	require.NoError(t, os.CopyFS(dir, os.DirFS(content)))
	return smallDisk{t, dir}
}

// fill occupies this much space with a file, instead of what it has occupied before.
func (d smallDisk) fill(mib int64) {
	file, err := os.OpenFile(filepath.Join(d.dir, "ballast"), os.O_CREATE|os.O_WRONLY, 0o600)
	require.NoError(d.t, err)
	defer file.Close()
	require.NoError(d.t, file.Truncate(mib<<20))
	require.NoError(d.t, unix.Fallocate(int(file.Fd()), 0, 0, mib<<20))
}

func TestReplicaPageSaysThatWritesAreRefused(t *testing.T) {
	longtest.Only(t, "starts a browser")
	b, c := startBrowser(t), servertest.NewCluster(t, 3)
	c.Configure = func(config *server.Config) { config.FreeReserveBytes = 128 << 20 }
	var disks []smallDisk
	for i := range c.Servers {
		disks = append(disks, mountSmallDisk(t, c.Config(i).Dir))
	}
	c.StartAll()
	for i := range c.Servers {
		defer c.Stop(i) // before its disk is unmounted
	}
	web := httptest.NewServer(admin.Handler(c.Servers[0], admin.Options{Details: true}))
	defer web.Close()

	ctx, cancel := context.WithCancel(t.Context())
	target := bench.ClientTarget(c.Dial(ctx, clients.WithTimeout(time.Second)), bench.Routing{Replica: 1})
	var load sync.WaitGroup
	defer load.Wait()
	defer cancel()
	load.Go(func() {
		for ctx.Err() == nil {
			target.Start(ctx, &wire.Op{Kind: wire.OpPut, Key: []byte("key")}, func(bench.Answer) {})
			time.Sleep(50 * time.Millisecond)
		}
	})
	b.resize(1280, 720)
	b.open(web.URL)
	b.awaitText("#latency", `^[\d.]+ ms`)

	disks[1].fill(100)
	b.awaitText("#refusals", `(?s)refused at n2 for lack of disk space.*n2: its disk is too full`)
	b.awaitText("#health", "^2 of 3 replicas work")
	disks[2].fill(100)
	b.awaitText("#refusals", `(?s)refused at n1, n2 and n3 .*n1: it has no quorum without`)
	disks[2].fill(1)
	disks[0].fill(100)
	b.awaitText("#refusals", `(?s)refused at n1, n2 and n3 .*n1: 2[01]\d MiB are free, and it needs 25\d MiB\. `+
		`Free at least [345]\d MiB more.*n3: it has no quorum without.*storage\.reserve_bytes`)
	require.True(t, b.isVisible("#refusals"))
	b.awaitText("#health", "^0 of 3 replicas work.*writes are blocked")
	b.awaitText("#rate", `\d errors per second`)
	b.awaitText("#latency", "^–")
	b.awaitText("#fast", "^–")
	disks[0].fill(220) // less than the reserve is left
	b.awaitText("#refusals", `n1: (9\d|100) MiB are free, and it needs 25\d MiB`)

	disks[0].fill(1)
	disks[1].fill(1)
	b.awaitText("#health", "^3 of 3 replicas work")
	b.awaitText("#latency", `^[\d.]+ ms`)
	require.Equal(t, true, b.eval(`document.getElementById('refusals').hidden`))
	require.Empty(t, b.exceptions)
}
