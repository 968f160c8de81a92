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
	"context"

	"github.com/epaxos/epaxos/clients"
)

// Dial is short for Source.Dial with only a file.
func Dial(ctx context.Context, file string, opts ...clients.Option) (*clients.Client, error) {
	return Source{File: file}.Dial(ctx, opts...)
}

// Dial is like clients.Dial, but uses the endpoints and the certificate of the source. The options take precedence.
func (s Source) Dial(ctx context.Context, opts ...clients.Option) (*clients.Client, error) {
	p, err := s.Load()
	if err != nil {
		return nil, err
	}
	own := []clients.Option{clients.WithTLS(p.TLS), clients.WithCluster(p.Cluster), clients.WithHistory(p.HistoryID)}
	return clients.Dial(ctx, p.Endpoints, append(own, opts...)...)
}
