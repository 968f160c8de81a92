package segment

const (
	// MaxBodyBytes limits the body of one record, whose length must fit into the 32 bits of its header.
	MaxBodyBytes = 1 << 30
	// bufferBytes is the size of a read. It holds many short records, and stays in the cache of the processor.
	bufferBytes = 64 << 10
	// bodyBufferBytes is the size up to which copying a part of a body is cheaper than another system call.
	bodyBufferBytes = 64 << 10
	// pageBytes is the smallest size of a page. The kernel only interrupts the write of a killed process between pages.
	pageBytes = 4 << 10
	// queuedRemovalsMax limits the files that wait for their removal, so that a slow disk cannot fall behind for good.
	queuedRemovalsMax = 256
	// reusableSegmentsMax is the number of old segments to be kept for reuse. If several segments are dropped at once, as
	// many new ones are needed soon.
	reusableSegmentsMax = 4
	// idleFilesMax is the number of files that stay open between calls of ReadAt. Opening a file takes several times as
	// long as reading a page from it.
	idleFilesMax = 64
)
