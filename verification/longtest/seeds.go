package longtest

import (
	"cmp"
	"flag"
)

// SeedFlags defines the flags -seed and -runs. The function that it returns lists the seeds of a random test. Without
// -runs, there are short of them, or long if LONG is set.
func SeedFlags() func(short, long int) []uint64 {
	first := flag.Uint64("seed", 0, "first seed of the random tests")
	runs := flag.Int("runs", 0, "number of seeds of each random test")
	return func(short, long int) []uint64 {
		seeds := make([]uint64, cmp.Or(*runs, Pick(short, long)))
		for i := range seeds {
			seeds[i] = *first + uint64(i)
		}
		return seeds
	}
}
