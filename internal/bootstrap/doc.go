// Package bootstrap creates the directory of a cluster on one machine, whose replicas are members from the start:
//
//	D/authority/           certificate and key of the cluster's authority; do not copy the key to the replicas
//	D/n<ID>/config.yaml    configuration of a replica
//	D/n<ID>/tls/           its certificate, its key, and the authority's certificate
//	D/n<ID>/data/          its data directory; do not use it for any other replica
//	D/client.yaml          client profile with the addresses of all replicas
//	D/admin/               certificate and key of its user, the first administrator
//
// All paths in the files are relative. We use this package in `epaxos init`, `epaxos demo` and server.Init.
//
// If there is an error, nothing is created. Existing files are never changed.
package bootstrap
