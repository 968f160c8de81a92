package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"
)

// visitor is a browser. It keeps the cookie of its first response.
type visitor struct {
	name   string
	mu     sync.Mutex
	cookie *http.Cookie
}

// visit requests the page of testdata/node/express.js, and returns the visitor's count of the rate limiter.
func (v *visitor) visit(t *testing.T, web *http.Client, addr string) (count int, err error) {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr, nil)
	if err != nil {
		return 0, err
	}
	request.Header.Set("Visitor", v.name)
	v.mu.Lock()
	if v.cookie != nil {
		request.AddCookie(v.cookie)
	}
	v.mu.Unlock()
	response, err := web.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body) // the last byte is sent when the session has been saved
	if err != nil || response.StatusCode != http.StatusOK {
		return 0, errors.Join(err, fmt.Errorf("status %d: %.300s", response.StatusCode, body))
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if cookies := response.Cookies(); len(cookies) > 0 && v.cookie == nil {
		v.cookie = cookies[0]
	}
	return count, json.Unmarshal(body, &count)
}

// visitAtRate starts requests at a fixed rate per second, whether or not earlier ones have ended. Latencies count from
// the time at which a request was due.
func visitAtRate(t *testing.T, addr string, visitors []*visitor, rate, seconds int) (counts []int, took []time.Duration) {
	web := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1000}}
	defer web.CloseIdleConnections()
	counts, took = make([]int, rate*seconds), make([]time.Duration, rate*seconds)
	var requests sync.WaitGroup
	began := time.Now()
	for i := range counts {
		due := began.Add(time.Duration(i) * time.Second / time.Duration(rate))
		time.Sleep(time.Until(due))
		requests.Go(func() {
			var err error
			if counts[i], err = visitors[i%len(visitors)].visit(t, web, addr); err != nil {
				t.Error(err)
			}
			took[i] = time.Since(due)
		})
	}
	requests.Wait()
	return counts, took
}

func logLatencies(t *testing.T, name string, took []time.Duration) {
	trips := func(p int) float64 { return float64(percentile(took, p)) / float64(roundTrip) }
	t.Logf("%s: %d requests, p50 %.1f, p99 %.1f, max %.1f round trips of %v", name, len(took), trips(50), trips(99), trips(100), roundTrip)
}

// TestRedisExpress is a benchmark of Express with rate-limit-redis and connect-redis in three regions. It checks the
// counts and logs the latencies, which depend on the machine.
func TestRedisExpress(t *testing.T) {
	skipUnlessLong(t)
	requireCommand(t, "npm", "--prefix", "testdata/node", "ls")
	var apps []string
	for _, a := range startRedisRegions(t, startRegions(t)) {
		addr := freeAddr(t)
		apps = append(apps, startProcess(t, addr, "node", "testdata/node/express.js", portOf(a.addr), portOf(addr)).addr)
	}
	t.Run("many visitors", func(t *testing.T) {
		const rate, visits = 300, 5
		visitors := make([]*visitor, 2*rate)
		for i := range visitors {
			visitors[i] = &visitor{name: fmt.Sprint(i)}
		}
		visitAtRate(t, apps[0], visitors, rate, 2) // creates the sessions
		counts, took := visitAtRate(t, apps[0], visitors, rate, 2*visits)
		logLatencies(t, "300 per second", took)
		if most := slices.Max(counts); most != 1+visits {
			t.Errorf("the highest count is %d, want %d", most, 1+visits)
		}
	})
	t.Run("one visitor", func(t *testing.T) {
		visitors, counts := []*visitor{{name: "everywhere"}}, make([][]int, len(apps))
		var regions sync.WaitGroup
		for i, addr := range apps {
			regions.Go(func() {
				var took []time.Duration
				counts[i], took = visitAtRate(t, addr, visitors, 50, 10)
				logLatencies(t, fmt.Sprint("50 per second in region ", i+1), took)
			})
		}
		regions.Wait()
		for i, count := range slices.Sorted(slices.Values(slices.Concat(counts...))) {
			if count != i+1 {
				t.Fatalf("request %d has the count %d", i+1, count)
			}
		}
	})
}
