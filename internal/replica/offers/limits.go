package offers

import "time"

const (
	// offerRoundTrips is for how long an offer keeps a key from other polls. By then, the replica knows the command that
	// has chosen the key, even if another replica leads it.
	offerRoundTrips = 2
	// offerTimeMin covers the way to the client and back within one site.
	offerTimeMin = 20 * time.Millisecond
	// offerMemory is for how long after its end an offer still decides who gets the next one.
	offerMemory = time.Second
	// recentBytesMax limits the memory for offers. Beyond it, some keys are offered again too early.
	recentBytesMax     = 4 << 20
	offerOverheadBytes = 128
	// searchKeysMax keeps one search short. The next turn continues.
	searchKeysMax = 1024
	// waitMillisMax is longer than any poll, and keeps a distant time from overflowing a duration.
	waitMillisMax = 60_000
)
