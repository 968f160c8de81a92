package waiters

const (
	// PerUserMax is below the number of watches that a replica allows for one user by default.
	PerUserMax = 12_000
	// perClientMax is well below the number of open requests that a replica allows on one connection by default.
	perClientMax = 1500
)
