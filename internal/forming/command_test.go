package forming

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/dial/dialtest"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

// fakeReplicas are the empty replicas r1, r2 and r3.
type fakeReplicas struct {
	join  []string
	reach func(ip string) (int, error) // returns the number of the replica that responds
	certs [3]*x509.Certificate

	mu           sync.Mutex
	records      [3]Record
	announcement *Candidate
}

// newFakeReplicas returns replicas that respond at 192.0.2.1 to 192.0.2.3.
func newFakeReplicas(t *testing.T, join ...string) *fakeReplicas {
	authority, err := identity.NewAuthority("test", time.Now())
	require.NoError(t, err)
	f := &fakeReplicas{join: join, reach: func(ip string) (n int, _ error) {
		if _, err := fmt.Sscanf(ip, "192.0.2.%d", &n); err != nil || n > 3 {
			return 0, dial.ErrNoResponse
		}
		return n, nil
	}}
	for i := range f.certs {
		credential, err := authority.IssueReplica(fmt.Sprint("r", i+1), time.Now())
		require.NoError(t, err)
		f.certs[i] = credential.Certificate()
	}
	return f
}

func (f *fakeReplicas) send(ctx context.Context, entry string, in io.Reader) (*transport.RPCResponse, error) {
	addrs, err := dial.Lookup(ctx, entry)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, addr := range addrs {
		var n int
		if n, err = f.reach(addr.IP.String()); err == nil {
			return f.serve(n, in)
		}
	}
	return nil, err
}

func (f *fakeReplicas) serve(n int, in io.Reader) (*transport.RPCResponse, error) {
	request, _, err := ReadRequest(in, true)
	record := &f.records[n-1]
	switch request.Kind {
	case KindPrepare:
		*record, err = record.Prepare(uint64(n), request.Plan)
	case KindActivate:
		*record, err = record.Activate(uint64(n), request.Plan)
	case KindAnnounce:
		f.announcement = request.Candidate
	}
	response := Response{Description: Description{Incarnation: uint64(n), Join: f.join, FormatMax: wire.Format, Time: time.Now()}}
	response.Description.SetRecord(*record)
	if record.Replica != 0 {
		response.Description.Started, response.Description.Members = true, &record.Plan.Members
		response.Description.Ready = true
	}
	return &transport.RPCResponse{Body: response.Encode(), Certificate: f.certs[n-1]}, err
}

func (f *fakeReplicas) form(t *testing.T) (Survey, error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := Command{
		Goal:      Goal{F: AutoFaultTolerance, E: AutoFaultTolerance, Now: time.Now, NewLineage: func(_ time.Time, after epaxos.LineageID) epaxos.LineageID { return after + 1 }},
		Endpoints: f.join, Sender: f.send, Progress: func(string) {},
	}
	s, _, err := c.Form(ctx)
	return s, err
}

func TestSharedNameFormsNoSmallerCluster(t *testing.T) {
	for name, c := range map[string]struct {
		ips  []string
		want string
	}{
		"all are up":    {[]string{"192.0.2.1", "192.0.2.2", "192.0.2.3"}, "all:1 leads to several replicas, such as r1 and"},
		"one is up":     {[]string{"192.0.2.1", "192.0.2.9"}, "192.0.2.9:1 (no response; it is an address of all:1"},
		"load balancer": {[]string{"192.0.2.100"}, "all:1 leads to several replicas"},
	} {
		synctest.Test(t, func(t *testing.T) {
			dialtest.SetNames(t, 0, map[string][]string{"all": c.ips})
			f := newFakeReplicas(t, "all:1")
			if calls := 0; name == "load balancer" {
				f.reach = func(string) (int, error) { calls++; return 1 + calls/6%3, nil }
			}
			_, err := f.form(t)
			require.ErrorContains(t, err, c.want, name)
			require.Zero(t, f.records, name)
		})
	}
}

func TestFormToleratesSilentAddresses(t *testing.T) {
	for _, join := range [][]string{{"dual:1"}, {"a:1", "192.0.2.2:1", "192.0.2.3:1"}} {
		synctest.Test(t, func(t *testing.T) {
			dialtest.SetNames(t, 0, map[string][]string{"dual": {"2001:db8::1", "192.0.2.1"}, "a": {"192.0.2.9", "192.0.2.1"}})
			s, err := newFakeReplicas(t, join...).form(t)
			require.NoError(t, err)
			require.Len(t, s, len(join))
		})
	}
}

func TestFormWaitsForASlowClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, validAt := newFakeReplicas(t, "192.0.2.1:1"), time.Now().Add(90*time.Second)
		f.reach = func(string) (int, error) {
			if time.Now().Before(validAt) {
				return 0, dial.ErrCertificateTime
			}
			return 1, nil
		}
		_, err := f.form(t)
		require.ErrorIs(t, err, ErrIncomplete)
		require.ErrorContains(t, err, dial.ErrCertificateTime.Error())
		_, err = f.form(t)
		require.NoError(t, err)
	})
}

func TestCandidateFindsMembersBehindASlowSharedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lookupTime = 10 * time.Second
		dialtest.SetNames(t, lookupTime, map[string][]string{"all": {"192.0.2.3", "192.0.2.1"}})
		f := newFakeReplicas(t, "192.0.2.1:1")
		_, err := f.form(t)
		require.NoError(t, err)
		_, reason := RPCSender(f.send).Announce(t.Context(), []string{"all:1"}, Candidate{Name: "r3", Incarnation: 3})
		require.Contains(t, reason, "epaxos member add r3")
		require.Greater(t, f.announcement.TTL(time.Second), 2*lookupTime+time.Second, "it is forgotten between its rounds")
	})
}

func TestCandidateSaysWhyItReachesNobody(t *testing.T) {
	dialtest.SetNames(t, 0, nil)
	sender := RPCSender(newFakeReplicas(t).send)
	_, reason := sender.Announce(t.Context(), []string{"a:1", "192.0.2.3:1", "192.0.2.9:1"}, Candidate{Incarnation: 3})
	require.Contains(t, reason, "cannot reach 192.0.2.9:1 (no response), a:1 (look up a: no such host)")
	require.NotContains(t, reason, "restore")
}

func TestResponseTimeoutBeginsWithTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lookupTime = 10 * time.Second
		began := time.Now()
		RPCSender(func(ctx context.Context, _ string, request io.Reader) (*transport.RPCResponse, error) {
			time.Sleep(lookupTime)
			io.ReadAll(request)
			<-ctx.Done()
			return nil, ctx.Err()
		}).SendToAll(t.Context(), []string{"a:1"}, &Request{Kind: KindDescribe})
		require.Equal(t, lookupTime+responseTimeout, time.Since(began)) // in virtual time
	})
}
