package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/identity"
)

// checkMachine checks the certificate, disk, socket buffers and address of a replica, and whether its peers respond.
// The replica may be running.
func checkMachine(ctx context.Context, settings config.Config) []finding {
	credential, certificate := checkCertificate(settings)
	all := []finding{certificate, checkDiskSyncTime(settings), checkSocketBuffers(), checkListenAddress(settings.Listen)}
	if credential == nil {
		return all
	}
	sender := forming.NewRPCSender(credential.ClientConfig())
	results := sender.SendToAll(ctx, settings.Join, &forming.Request{Kind: forming.KindDescribe})
	for _, addr := range settings.Join {
		all = append(all, checkJoinAddress(addr, &results))
	}
	return all
}

func checkCertificate(settings config.Config) (*identity.Credential, finding) {
	f := finding{subject: "certificate", detail: settings.TLS.Cert}
	credential, err := identity.LoadFiles(identity.Files{
		CA: settings.TLS.CA, Cert: settings.TLS.Cert, Key: settings.TLS.Key,
	})
	if err != nil {
		f.advice = err.Error()
		return nil, f
	}
	f.detail = "valid until " + credential.Expiry().Format(time.DateOnly)
	f.advice = strings.Join(credential.Warnings(time.Now()), "; ")
	return credential, f
}

const (
	syncSampleCount = 50
	// slowSyncThreshold is the duration of a sync from which we report a problem, because each write waits for several of
	// them.
	slowSyncThreshold = 10 * time.Millisecond
)

// checkDiskSyncTime measures how long a small write to the data directory takes until it is durable.
func checkDiskSyncTime(settings config.Config) finding {
	f := finding{subject: "disk", detail: settings.Dir}
	file, err := os.CreateTemp(settings.Dir, "check-*")
	if errors.Is(err, fs.ErrNotExist) {
		f.advice = "the data directory does not exist: mount its disk, create it, or correct dir"
		return f
	}
	if err != nil {
		f.advice = err.Error()
		return f
	}
	defer file.Close()           // the file is only scratch space, so an error does not matter
	err = os.Remove(file.Name()) // now it disappears with this process, however that ends
	took := make([]time.Duration, syncSampleCount)
	for i := range took {
		start := time.Now()
		_, writeErr := file.Write(make([]byte, 4096))
		err = errors.Join(err, writeErr, file.Sync())
		took[i] = time.Since(start)
	}
	if err != nil {
		f.advice = err.Error()
		return f
	}
	slices.Sort(took)
	median, slow := took[syncSampleCount/2], took[syncSampleCount*95/100]
	f.detail = fmt.Sprintf("a sync takes %s, 5 %% of them more than %s", cli.FormatMillis(median), cli.FormatMillis(slow))
	if slow > slowSyncThreshold {
		f.advice = "each write waits for several syncs: use a faster disk, if possible with power-loss protection, or " +
			"stop other programs that write to it"
	}
	return f
}

// socketBufferBytesMin is the size of the socket buffers that quic-go requests.
const socketBufferBytesMin = 7 << 20

// checkSocketBuffers checks the limits for socket buffers on Linux. There are no such files on other systems.
func checkSocketBuffers() finding {
	f := finding{subject: "socket buffers", detail: "large enough"}
	for _, name := range []string{"rmem_max", "wmem_max"} {
		text, err := os.ReadFile("/proc/sys/net/core/" + name)
		if err != nil {
			f.detail = "unknown"
			continue
		}
		if limit, _ := strconv.Atoi(strings.TrimSpace(string(text))); limit < socketBufferBytesMin {
			f.detail = fmt.Sprintf("%s is %s", name, formatBytes(uint64(limit)))
			f.advice = "the kernel drops packets under load: run \"sysctl -w net.core.rmem_max=7500000 " +
				"net.core.wmem_max=7500000\", and make it permanent in /etc/sysctl.d"
		}
	}
	return f
}

// checkListenAddress reports whether the replica can use the address. If the replica is running, it is already using
// it.
func checkListenAddress(address string) finding {
	f := finding{subject: "address", detail: address + " is free"}
	conn, err := net.ListenPacket("udp", address)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		f.detail = address + " is in use, so the replica seems to be running"
	case err != nil:
		f.advice = err.Error() + ": correct listen"
	default:
		conn.Close() // nothing was sent
	}
	return f
}

// checkJoinAddress reports what has responded at an address of the setting join.
func checkJoinAddress(addr string, results *forming.Results) finding {
	f := finding{subject: addr}
	switch d, err := results.Survey[addr], results.Errors[addr]; {
	case errors.Is(err, dial.ErrCertificateTime):
		f.detail, f.advice = "a clock is wrong, or a certificate has expired", err.Error()
	case errors.Is(err, dial.ErrUntrusted):
		f.detail = "belongs to another cluster or authority"
		f.advice = fmt.Sprintf("correct join, or the certificates. The error was: %v", err)
	case err != nil:
		f.detail = "cannot be reached"
		f.advice = fmt.Sprintf("start its replica, or allow UDP to it in both directions. If the replica was removed, "+
			"delete the address from join. The error was: %v", err)
	default:
		f.detail = cli.Sanitize(d.Name) + cli.Choose(d.Replica == 0, " is empty, and waits", " is a member")
		if refusal := results.Refusals[addr]; refusal != "" {
			f.advice = cli.Sanitize(refusal)
		}
	}
	return f
}
