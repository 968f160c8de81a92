package journal

// The sizes of blocks and buffers, and how much one request may read. None of them is part of the format.

const (
	// blockBytes is the size from which a block ends with its current instance. A page that ends within a block reads it
	// again, and names its instances one by one in the token.
	blockBytes = 64 << 10

	// bufferBytesMax is the largest save whose memory is kept for the next one.
	bufferBytesMax = 2 << 20

	// scanBytesMax limits what one request reads to about 20 ms. It then returns its progress.
	scanBytesMax = 32 << 20
	// blockCostBytes is what the system calls and the marks of a block count towards scanBytesMax.
	blockCostBytes = 4 << 10

	// changeOverheadBytes is about what the numbers of a change add to a page of history.
	changeOverheadBytes = 64

	// entryOverheadBytes is about the memory of a change that waits for a save, without its key and values.
	entryOverheadBytes = 192
)
