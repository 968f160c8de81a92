package demo

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/server/admin"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

// keepDemo runs a demo without a measurement until stop is called or the test ends, and returns the URL of its page.
func keepDemo(t *testing.T, o Options) (url string, stop func()) {
	out, in := io.Pipe()
	o.KeepRunning, o.Duration, o.Out = true, 0, in
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		_, err := Run(ctx, o)
		ended <- err
		in.Close()
	}()
	stop = sync.OnceFunc(func() {
		cancel()
		require.NoError(t, <-ended)
	})
	t.Cleanup(stop)
	for lines := bufio.NewScanner(out); url == "" && lines.Scan(); {
		url = regexp.MustCompile(`http://\S+`).FindString(lines.Text())
	}
	go io.Copy(io.Discard, out)
	require.NotEmpty(t, url)
	return url, stop
}

func TestPageInBrowser(t *testing.T) {
	longtest.Only(t, "starts a browser")
	b, o := startBrowser(t), defaultOptions()
	o.ReplicaCount, o.ClientsPerRegion, o.RTTProfile = 3, 2, writeProfile(t, 3, 40)
	url, stop := keepDemo(t, o)

	// Another site tries to crash C and to frame the page.
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `<html><iframe src="`+url+`" onload="document.body.append('loaded')"></iframe>`)
	}))
	defer other.Close()
	b.open(other.URL)
	b.awaitText("body", "loaded")
	b.eval(`fetch('` + url + `/regions/3/crash', {method: 'POST', mode: 'no-cors'}).then(() => {})`)
	frame := b.call("Page.getFrameTree", object{})["frameTree"].(object)["childFrames"].([]any)[0].(object)["frame"].(object)
	require.Contains(t, frame["url"], "chrome-error:")
	b.open(strings.Replace(url, "127.0.0.1", "rebound.example", 1))
	b.awaitText("body", "Host is not allowed")

	b.call("Emulation.setDeviceMetricsOverride", object{"width": 390, "height": 700, "deviceScaleFactor": 1, "mobile": true})
	b.open(url)
	b.awaitText("#health", "3 of 3 replicas work")
	b.awaitText("main", `(?s)key-value store.*Round trips between.*Crash stops.*Cut off disconnects.*Round trips: B \d`)
	// The slider is dragged back to its start, and then somebody else changes the rate.
	b.eval(`for (const type of ['pointerdown', 'input', 'pointerup'])
		document.querySelector('#conflicts input').dispatchEvent(new Event(type, {bubbles: true}))
		fetch('conflicts/7', {method: 'POST'}).then(() => {})`)
	b.awaitText("#conflict-rate", "^7 %")
	b.awaitText("#region-3", `(?s)running.*\d ms per write.*\d requests/s`)
	b.setConflicts("100")
	b.awaitText("#keys", "hot")
	b.awaitText("#conflict-rate", "100 %")
	b.setConflicts("0")
	b.press("Crash A")
	b.awaitText("#region-1", `(?s)crashed.*through [BC]`)
	b.awaitText("#health", "2 of 3 replicas work")
	b.press("Restart A")
	b.awaitText("#health", "3 of 3 replicas work")
	b.press("Cut off B")
	b.awaitText("#region-2", `(?s)cut off.*requests (are waiting|fail)`)
	b.awaitText("#region-3", `\d requests/s`)
	b.awaitText("#notice", "Cut off: B. .* cannot write")
	require.Equal(t, true, b.eval(`[0, 900].every(y => {
		scrollTo(0, y)
		const box = document.getElementById('notice').getBoundingClientRect()
		return box.top >= 0 && box.bottom <= innerHeight
	})`), "the reason for the outage is on the screen")
	b.press("Reconnect B")
	b.awaitText("#region-2", `(?s)running.*\d requests/s`)
	stop()
	b.awaitText("#notice", "The demo has ended")
	b.awaitText("#regions", `(?s)(stopped.*){3}`)
	require.Empty(t, b.exceptions)
}

func TestReportFitsAPhone(t *testing.T) {
	longtest.Only(t, "starts a browser")
	bars := &report.Bars{Groups: []report.BarGroup{{Name: "California", Bars: []report.Bar{{Value: 80}}}}}
	page := report.Report{Figures: []report.Figure{{Title: strings.Repeat("Long title ", 6), Panels: []report.Panel{bars, bars}}}}
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, page.HTML()) }))
	defer web.Close()
	b := startBrowser(t)
	b.call("Emulation.setDeviceMetricsOverride", object{"width": 390, "height": 700, "deviceScaleFactor": 1, "mobile": true})
	b.open(web.URL)
	b.awaitText("h2", "Method")
	require.Equal(t, true, b.eval(`[...document.querySelectorAll('svg, text')].every(e => e.getBoundingClientRect().right <= 390)`))
}

// The page of a single replica shares its code with that of the demo.
func TestReplicaPageOnlyShowsWhatItKnows(t *testing.T) {
	longtest.Only(t, "starts a browser")
	b, c := startBrowser(t), servertest.NewCluster(t, 3)
	c.StartAll()
	status := c.Servers[0].Status
	real := admin.Handler(c.Servers[0], admin.Options{Details: true})
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch s := status(); r.URL.Path {
		case "/status":
			s.Warnings = []string{"the disk is <b>almost</b> full"}
			json.NewEncoder(w).Encode(s)
		case "/slow":
			votes := map[clients.Phase]int64{clients.PhaseVotes: 9e6}
			json.NewEncoder(w).Encode([]clients.CommandInfo{
				{Leader: 1, Micros: 9e6, Phases: votes, Phase: clients.PhaseVotes, RecoveredBy: 1, MissingVotes: []clients.ReplicaID{2}},
				{Leader: 1, Micros: 9e6, Phases: votes, Disputed: true, LastVote: 3},
			})
		default:
			real.ServeHTTP(w, r)
		}
	}))
	defer web.Close()
	b.open(web.URL)
	b.awaitText("#replicas", `(?s)n1\s+warning.*n2\s+connected.*n3\s+connected`)
	b.awaitText("#warnings", "n1: the disk is <b>almost</b> full")
	b.awaitText("#slow", `(?s)none yet from n2\n.*the last from n3, in a second round because a voter knew other commands`)
	c.Stop(0)
	b.awaitText("#replicas", `(?s)n1\s+unreachable.*n2\s+unknown.*n3\s+unknown`)
	require.Empty(t, b.exceptions)
}

func TestControlsRefuseRequests(t *testing.T) {
	cluster, err := loopback.New(loopback.Options{ReplicaCount: 1})
	require.NoError(t, err)
	defer cluster.Close()
	p := newPage(cluster, &Options{ReplicaCount: 1}, func() time.Duration { return 0 })
	post := func(url string, header ...string) int {
		request, w := httptest.NewRequest(http.MethodPost, url, nil), httptest.NewRecorder()
		if len(header) > 0 {
			request.Header.Set(header[0], header[1])
		}
		p.handler().ServeHTTP(w, request)
		return w.Code
	}
	const crash = "http://127.0.0.1:80/regions/1/crash"
	require.Equal(t, http.StatusConflict, post(crash), "during a measurement")
	p.controlsEnabled.Store(true)
	require.Equal(t, http.StatusForbidden, post(crash, "Sec-Fetch-Site", "cross-site"))
	require.Equal(t, http.StatusForbidden, post(crash, "Sec-Fetch-Site", "same-site"), "from another port")
	require.Equal(t, http.StatusForbidden, post(crash, "Origin", "http://other.example"), "from an old browser")
	require.Equal(t, http.StatusForbidden, post("http://rebound.example/regions/1/crash", "Sec-Fetch-Site", "same-origin"))
	for _, path := range []string{"regions/0/crash", "regions/2/crash", "regions/1/burn", "regions/1/cut-off", "conflicts/NaN"} {
		require.Equal(t, http.StatusBadRequest, post("http://localhost/"+path), path)
	}
	require.Len(t, cluster.Alive(), 1)
	for _, step := range []struct {
		action string
		alive  int
	}{{"crash", 0}, {"crash", 0}, {"restart", 1}, {"restart", 1}} {
		require.Equal(t, http.StatusOK, post("http://localhost/regions/1/"+step.action, "Sec-Fetch-Site", "same-origin"))
		require.Len(t, cluster.Alive(), step.alive)
	}
}

func TestTimelineKeepsTheLastSeconds(t *testing.T) {
	var now time.Duration
	line := timeline{clock: func() time.Duration { return now }}
	now = time.Minute
	require.Empty(t, line.seconds(), "the start must not look like an outage")
	for i, a := range []bench.Answer{
		{IsCommand: true, FastPath: true}, {IsCommand: true}, {IsCommand: true, FastPath: true, Forwarded: true},
		{Replica: 2}, {FailureCause: "timeout"},
	} {
		line.record(&a, time.Duration(i+1)*time.Millisecond)
	}
	now += timelineSeconds * time.Second
	require.Equal(t, secondSummary{Answers: 4, Errors: 1, Replica: 2, Fast: 1, Slow: 1, Forwarded: 1, MedianMS: 2, MaxMS: 3}, line.seconds()[0])
	now += time.Second
	require.Equal(t, make([]secondSummary, timelineSeconds), line.seconds())
}
