package rtt

const (
	// fileBytesMax is far more than a table with wan.SitesMax sites needs.
	fileBytesMax = 1 << 20
	// nameRunesMax keeps tables and plots legible.
	nameRunesMax = 64
	// The directions of a round trip may differ by the larger of these. More is probably a typing error.
	asymmetryPercentMax = 20
	asymmetryMillisMax  = 5
)
