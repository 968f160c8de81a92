// Package hooks contains functions of package server that only this module uses. They are set when package server is
// initialized. The type must be any. Otherwise, this package and the public API of package server would have to mention
// each other's types.
package hooks

var (
	// ServerConfig is a func(config.Config) server.Config. It converts validated settings.
	ServerConfig any
	// NodeSettings is a func(*server.Config) replica.Config. It returns the limits and periods that a server gives its
	// node, so that experiments in virtual time use the same ones.
	NodeSettings any
	// SetNodeConfigAdapter is a func(*server.Config, func(*replica.Config)). The function can change the configuration of
	// the replica, which is required for experiments with other protocols (decision "Other protocols on the same
	// replica").
	SetNodeConfigAdapter any
)
