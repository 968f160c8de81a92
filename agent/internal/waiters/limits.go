package waiters

const (
	// WatchesPerUserMax is below the number of watches that a replica allows for one user by default.
	WatchesPerUserMax = 12_000
	// watchesPerClientMax is well below the number of open requests that a replica allows on one connection by default.
	watchesPerClientMax = 1500
)
