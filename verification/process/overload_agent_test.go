package process

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/process/cluster"
)

// agentAddrs are the addresses of an agent that the heavy and the light user share.
type agentAddrs struct{ Redis, HTTP string }

func secretOf(user string) string { return user + "-0123456789abcdef" }

// startAgent runs an agent until the end of the test.
func startAgent(t *testing.T, c *cluster.Cluster) agentAddrs {
	redis, consul := orExit(net.Listen("tcp", "127.0.0.1:0")), orExit(net.Listen("tcp", "127.0.0.1:0"))
	a := agentAddrs{redis.Addr().String(), consul.Addr().String()}
	require.NoError(t, errors.Join(redis.Close(), consul.Close()))
	args := []string{"agent", "--profile", profilePath(c, "light"), "--redis", a.Redis, "--http", a.HTTP}
	for _, user := range []string{"heavy", "light"} {
		secret := filepath.Join(c.Dir(), user+".secret")
		require.NoError(t, os.WriteFile(secret, []byte(secretOf(user)), 0o600))
		args = append(args, "--user", profilePath(c, user)+"="+secret)
	}
	agent, output := exec.CommandContext(t.Context(), binary, args...), &strings.Builder{}
	agent.Stderr = output
	require.NoError(t, agent.Start())
	t.Cleanup(func() {
		agent.Wait()
		if agent.ProcessState.Exited() {
			t.Errorf("the agent has ended by itself:\n%.6000s", output)
		}
	})
	require.Eventually(t, func() bool {
		return errOf(a.consul(t.Context(), "light", http.MethodGet, lightKey)) == nil
	}, time.Minute, probeInterval, "the agent does not serve")
	return a
}

var agentProbes = map[string]probe{
	"Redis SET": func(ctx context.Context, p *prober) error {
		conn, err := p.agent.dialRedis(ctx, "light")
		if err != nil {
			return err
		}
		defer conn.Close()
		return conn.pipeline("SET " + p.prefix + "redis 1")
	},
	"Consul get": func(ctx context.Context, p *prober) error {
		return errOf(p.agent.consul(ctx, "light", http.MethodGet, lightKey))
	},
	"Consul put": func(ctx context.Context, p *prober) error {
		return errOf(p.agent.consul(ctx, "light", http.MethodPut, fmt.Sprint("light/consul/", p.replica.ID)))
	},
}

type redisConn struct {
	net.Conn
	replies *bufio.Reader
}

func (a agentAddrs) dialRedis(ctx context.Context, user string) (*redisConn, error) {
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", a.Redis)
	if err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	socket.SetDeadline(deadline)
	conn := &redisConn{socket, bufio.NewReader(socket)}
	if err := conn.pipeline("AUTH " + secretOf(user)); err != nil {
		socket.Close()
		return nil, err
	}
	return conn, nil
}

// pipeline sends inline commands at once, and expects OK for each.
func (c *redisConn) pipeline(commands ...string) error {
	if _, err := io.WriteString(c, strings.Join(commands, "\r\n")+"\r\n"); err != nil {
		return err
	}
	for range commands {
		if reply, err := c.replies.ReadString('\n'); reply != "+OK\r\n" {
			return fmt.Errorf("the reply is %q: %v", reply, err)
		}
	}
	return nil
}

// sendPipelines only returns after an error.
func sendPipelines(ctx context.Context, w *worker) error {
	conn, err := w.Agent.dialRedis(ctx, "heavy")
	if err != nil {
		return err
	}
	defer conn.Close()
	for commands := make([]string, 256); ; {
		for i := range commands {
			commands[i] = "SET " + randomKey("heavy/") + " value"
		}
		if err := conn.pipeline(commands...); err != nil {
			return err
		}
		for range commands {
			w.count(nil)
		}
	}
}

var (
	consulClient = http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 2000}}
	errRefused   = errors.New("status 403")
)

// consul sends a request for a key, and returns the index of the response. The key need not exist.
func (a agentAddrs) consul(ctx context.Context, user, method, keyAndQuery string) (index string, err error) {
	request := orExit(http.NewRequestWithContext(ctx, method, "http://"+a.HTTP+"/v1/kv/"+keyAndQuery, nil))
	request.Header.Set("X-Consul-Token", secretOf(user))
	response, err := consulClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	switch body, err := io.ReadAll(response.Body); response.StatusCode {
	case http.StatusOK, http.StatusNotFound:
		return response.Header.Get("X-Consul-Index"), err
	case http.StatusForbidden:
		return "", errRefused
	default:
		return "", fmt.Errorf("status %d: %s", response.StatusCode, body)
	}
}

func randomConsulKey() string { return fmt.Sprint("heavy/consul/", rand.IntN(1000)) }

func putConsulKey(ctx context.Context, w *worker) error {
	return errOf(w.Agent.consul(ctx, "heavy", http.MethodPut, randomConsulKey()))
}

// followConsulKey only returns after an error.
func followConsulKey(ctx context.Context, w *worker) (err error) {
	for key, index := randomConsulKey(), "0"; ; w.count(nil) {
		if index, err = w.Agent.consul(ctx, "heavy", http.MethodGet, key+"?index="+index); err != nil {
			return err
		}
	}
}

func readForbiddenConsulKey(ctx context.Context, w *worker) error {
	time.Sleep(time.Second)
	switch _, err := w.Agent.consul(ctx, "heavy", http.MethodGet, lightKey); err {
	case nil:
		return errLeak
	case errRefused:
		return nil
	default:
		return err
	}
}
