package rtt

const (
	// fileBytesMax is enough for a matrix of 400 sites.
	fileBytesMax = 1 << 20
	// columnsMax is more than such a matrix needs. It limits the time to compare rows with the header.
	columnsMax = 1 << 10
	// nameRunesMax keeps tables and plots legible.
	nameRunesMax = 64
	// The directions of a round trip may differ by the larger of these. More is probably a typing error.
	asymmetryPercentMax = 20
	asymmetryMillisMax  = 5
)
