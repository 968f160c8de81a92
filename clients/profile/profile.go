// Package profile connects to a cluster with certificates in files. The addresses and the paths can be in the
// environment, in the program, or in a client profile, such as the file client.yaml that `epaxos init` creates:
//
//	client, err := profile.FromEnv(os.LookupEnv).Dial(ctx)
//	client, err := profile.Source{Endpoints: addrs, CA: "ca.pem", Cert: "cert.pem", Key: "key.pem"}.Dial(ctx)
//	client, err := profile.Dial(ctx, "cluster/client.yaml")
//
// Each new connection reads the certificates and the key again, so they can be replaced while the program runs.
//
// If your program has its own tls.Config, use clients.Dial instead.
package profile

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/certwatch"
)

// Dial is short for Source.Dial with only a file.
func Dial(ctx context.Context, file string, opts ...clients.Option) (*clients.Client, error) {
	return Source{File: file}.Dial(ctx, opts...)
}

// Dial is like clients.Dial, but uses the endpoints and the certificate of the source. The options take precedence.
//
// Until the client is closed, it warns about problems with the certificate, such as an expiry within 30 days or the
// last fifth of its lifetime. It uses the logger of clients.WithLogger, or else the default one of log/slog.
func (s Source) Dial(ctx context.Context, opts ...clients.Option) (*clients.Client, error) {
	p, err := s.Load()
	if err != nil {
		return nil, err
	}
	client, err := clients.Dial(ctx, p.Endpoints, append(p.Options(), opts...)...)
	if err != nil {
		return nil, err
	}
	warn := func(text string) { cmp.Or(client.Logger(), slog.Default()).Warn("epaxos: " + text) }
	for _, warning := range p.Warnings {
		warn(warning)
	}
	go certwatch.WarnUntilDone(client.Done(), p.CheckCertificate, p.Warnings, warn)
	return client, nil
}
