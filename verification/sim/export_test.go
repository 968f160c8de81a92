package sim

import "flag"

// The tests of packages sim and sim_test share these flags.
var (
	SeedFlag = flag.Uint64("seed", 1, "the first seed")
	RunsFlag = flag.Int("runs", 0, "seeds of TestSeeds, or of each protocol and size in TestBaselines")
)
