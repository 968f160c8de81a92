package daemon

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// listenFlags determine how programs connect to the agent.
type listenFlags struct {
	certFile, keyFile string
	allowPlaintext    bool
	loader            *certificateLoader
}

func (f *listenFlags) add(flags *pflag.FlagSet) {
	flags.StringVar(&f.certFile, "listen-cert", "",
		"require TLS at --http and --redis, with the certificate in this `file`")
	flags.StringVar(&f.keyFile, "listen-key", "", "`file` with the private key of --listen-cert")
	flags.BoolVar(&f.allowPlaintext, "allow-plaintext", false, "allow addresses other than loopback without TLS")
}

// checkAddress returns an error if the agent must not listen at an address. An empty address is not used.
func (f *listenFlags) checkAddress(address string, hasPassword bool) error {
	switch _, _, err := net.SplitHostPort(address); {
	case address == "" || isLoopback(address):
		return nil
	case err != nil:
		return cli.UsageErrorf("cannot listen at %q: %v", address, err)
	case !hasPassword:
		return cli.UsageErrorf("other machines could connect to %s without a password: use 127.0.0.1, or set "+
			"--password-file", address)
	case f.certFile == "" && !f.allowPlaintext:
		return cli.UsageErrorf("passwords and data for %s would cross the network unencrypted: set --listen-cert and "+
			"--listen-key, or --allow-plaintext if the network encrypts them", address)
	}
	return nil
}

// loadCertificate reads the certificate, if there is one. It returns the checks for agent.Monitor.WatchCertificates.
func (f *listenFlags) loadCertificate(log *slog.Logger) (checks []func() (time.Time, []string), err error) {
	if f.certFile == "" {
		return nil, nil
	}
	f.loader = &certificateLoader{certFile: f.certFile, keyFile: f.keyFile, log: log}
	return append(checks, f.loader.check), f.loader.load()
}

// open listens at an address, with TLS if loadCertificate has found a certificate.
func (f *listenFlags) open(address string) (net.Listener, error) {
	if f.certFile == "" {
		return net.Listen("tcp", address)
	}
	// We do not offer HTTP/2, because our limits assume one request at a time on each connection.
	return tls.Listen("tcp", address, &tls.Config{GetCertificate: f.loader.get, MinVersion: tls.VersionTLS12})
}

// certificateMaxAge is how long a certificateLoader uses a certificate before it reads the files again.
const certificateMaxAge = 10 * time.Second

// certificateLoader provides the certificate of a listener, and notices when its files are replaced.
type certificateLoader struct {
	certFile, keyFile string
	log               *slog.Logger

	mu       sync.Mutex
	current  *tls.Certificate
	loadedAt time.Time // time of the last attempt
}

func (l *certificateLoader) load() error {
	l.loadedAt = time.Now()
	pair, err := tls.LoadX509KeyPair(l.certFile, l.keyFile)
	if err != nil {
		return fmt.Errorf("load --listen-cert %s and --listen-key %s: %w", l.certFile, l.keyFile, err)
	}
	l.current = &pair
	return nil
}

// get implements tls.Config.GetCertificate. It is safe for concurrent use.
func (l *certificateLoader) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.loadedAt) >= certificateMaxAge {
		if err := l.load(); err != nil { // perhaps only one of the files has been replaced so far
			l.log.Warn("keeping the previous certificate", "error", err)
		}
	}
	return l.current, nil
}

// check returns the expiry of the certificate, and warns as early as for a certificate of the cluster.
func (l *certificateLoader) check() (expiry time.Time, warnings []string) {
	pair, _ := l.get(nil)
	expiry = pair.Leaf.NotAfter
	if time.Until(expiry) < min(30*24*time.Hour, expiry.Sub(pair.Leaf.NotBefore)/5) {
		warnings = append(warnings, fmt.Sprintf("the certificate %s %s on %s: renew it", l.certFile,
			cli.Choose(time.Now().Before(expiry), "expires", "expired"), expiry.UTC().Format(time.RFC3339)))
	}
	return expiry, warnings
}
