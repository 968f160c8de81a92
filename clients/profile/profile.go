// Package profile connects to a cluster using a client profile. This is the file client.yaml that `epaxos init` and
// server.Init create, next to the client's certificate and key.
//
//	client, err := profile.Dial(ctx, "cluster/client.yaml")
//
// If your program has its own certificates and endpoints, use clients.Dial instead.
package profile

import (
	"context"

	"github.com/epaxos/epaxos/clients"
)

// Dial is like clients.Dial, but uses the endpoints and the certificate of a profile. The options take precedence
// over the profile.
func Dial(ctx context.Context, file string, opts ...clients.Option) (*clients.Client, error) {
	p, err := Load(file)
	if err != nil {
		return nil, err
	}
	own := []clients.Option{clients.WithTLS(p.TLS), clients.WithCluster(p.Cluster), clients.WithHistory(p.HistoryID)}
	return clients.Dial(ctx, p.Endpoints, append(own, opts...)...)
}
