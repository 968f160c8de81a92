package daemon

import "time"

const (
	// adminConnectionsMax limits the connections for metrics and health checks, which need no certificate.
	adminConnectionsMax = 128
	// httpConnectionsMax limits the connections to Consul's API. Each blocking query takes one.
	httpConnectionsMax = 16 << 10
	// nonGoMemoryBytes is the part of the memory that we leave for what Go does not count: the program and the files
	// that Badger is writing. See gcMemoryLimit for an exception.
	nonGoMemoryBytes = 64 << 20
	// drainTimeout is how long we wait for open requests at a shutdown. Supervisors usually allow ten seconds or more.
	drainTimeout = 5 * time.Second
)
