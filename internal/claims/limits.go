package claims

const (
	// ignoredClaimsMax is how often a writer loses a key to writers without a claim before it stops relying on its own.
	ignoredClaimsMax = 5
	// claimTimeoutDivisor divides the timeout of a writer into the time that it waits for one claim. So it still has time
	// to commit after the owner of a claim has crashed.
	claimTimeoutDivisor = 5
)
