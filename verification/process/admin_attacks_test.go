package process

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"time"
)

// These attacks use the HTTP listener of the first replica, which needs no certificate. By default, it has the address
// of the replica. In their summary, "applied" and "failed" count the health checks of somebody else.

func init() {
	with := func(conns int, run func(*attacker, string)) []flood {
		return []flood{{conns: conns, firstOnly: true, run: run}, {conns: 1, firstOnly: true, run: (*attacker).checkHealth}}
	}
	attacks = append(attacks,
		attack{"admin-pipelines", nil, with(120, pipelineHTTP([]byte("GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n")))},
		attack{"admin-headers", nil, with(120, pipelineHTTP(requestWithManyHeaders("/livez")))},
		attack{"admin-churn", nil, with(512, churnHTTP(requestWithManyHeaders("/livez")))},
		attack{"admin-metrics", nil, with(200, churnHTTP(requestWithManyHeaders("/metrics")))},
		attack{"admin-reconnects", nil, with(400, (*attacker).holdHTTP)},
	)
}

// requestWithManyHeaders has as many different headers as fit into the limit.
func requestWithManyHeaders(path string) []byte {
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789"
	request := []byte("GET " + path + " HTTP/1.1\r\nHost: localhost\r\n")
	for i := 0; len(request) < 20_000; i++ {
		request = fmt.Appendf(request, "%c%c%c:\n", letters[i%36], letters[i/36%36], letters[i/36/36])
	}
	return append(request, "\r\n"...)
}

func dialHTTP(addr string, from net.IP) (net.Conn, error) {
	return (&net.Dialer{LocalAddr: &net.TCPAddr{IP: from}, Timeout: 5 * time.Second}).Dial("tcp", addr)
}

// pipelineHTTP repeats a request without waiting for the responses.
func pipelineHTTP(request []byte) func(*attacker, string) {
	batch := bytes.Repeat(request, 64<<10/len(request))
	return func(a *attacker, addr string) {
		c, err := dialHTTP(addr, attackerIP)
		if err != nil {
			time.Sleep(probeInterval)
			return
		}
		defer c.Close()
		a.connects.Add(1)
		go io.Copy(io.Discard, c)
		for err == nil {
			_, err = c.Write(batch)
		}
	}
}

// churnHTTP sends some requests on a new connection, and waits until the replica closes it.
func churnHTTP(request []byte) func(*attacker, string) {
	batch := bytes.Repeat(request, 3)
	return func(a *attacker, addr string) { a.useHTTPOnce(addr, batch) }
}

// holdHTTP sends nothing, and connects again when the replica closes the connection.
func (a *attacker) holdHTTP(addr string) { a.useHTTPOnce(addr, nil) }

func (a *attacker) useHTTPOnce(addr string, requests []byte) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		time.Sleep(probeInterval)
		return
	}
	defer c.Close()
	a.connects.Add(1)
	c.(*net.TCPConn).SetLinger(0) // or we would run out of ports
	c.Write(requests)
	io.Copy(io.Discard, c)
}

// checkHealth is the liveness probe of the Helm chart, but more frequent. It sends its request at once.
func (a *attacker) checkHealth(addr string) {
	time.Sleep(probeInterval)
	c, err := dialHTTP(addr, victimIP)
	var response []byte
	if err == nil {
		defer c.Close()
		c.SetDeadline(time.Now().Add(5 * time.Second))
		fmt.Fprint(c, "GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
		response, err = io.ReadAll(c)
	}
	if bytes.Contains(response, fmt.Append(nil, " ", http.StatusOK, " ")) {
		a.applied.Add(1)
	} else if a.failed.Add(1) == 1 {
		log.Printf("the first health check has failed: %q, %v", response, err)
	}
}
