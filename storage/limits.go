package storage

// The limits that both stores and their callers share.

const (
	// KeyBytesMax is the maximum size of a key of the applied state. Badger accepts about twice as much.
	KeyBytesMax = 32 << 10
	// ValueBytesMax is the maximum size of a value of the applied state. A value is always read and copied whole.
	ValueBytesMax = 2 << 20
	// SaveBytesMax is the maximum of Batch.Bytes, unless a lower limit is set in the options. A store needs this much
	// memory to save the batch.
	SaveBytesMax = 1 << 30

	// WriteBytesOverhead is added to the size of a batch for each write, and BatchBytesOverhead once. They cover what a
	// store and Badger add.
	WriteBytesOverhead = 128
	BatchBytesOverhead = 256

	// LargeValueBytesMin is the size from which a value is large. Compactions would copy it again and again, so it is
	// stored apart from its key.
	LargeValueBytesMin = 2 << 10
	// HeadBytes is the length of the beginning of a large value that a store keeps next to its key, so that a state
	// machine can read its own header without the value. It belongs to the format of directories.
	HeadBytes = 64

	// MemTableBytesDefault is the default size of Badger's memory tables. Larger ones take more memory, and smaller ones
	// cause more compactions.
	MemTableBytesDefault = 8 << 20

	_ = uint(LargeValueBytesMin - HeadBytes)
	_ = uint(SaveBytesMax - BatchBytesOverhead - WriteBytesOverhead - KeyBytesMax - ValueBytesMax)
)

// BatchBytesMax returns the maximum of Batch.Bytes that can be saved in a single transaction of Badger, given the
// size of its memory tables; 0 means the default. Larger batches are possible, but take some seconds per gigabyte,
// and nothing else can be saved in the meantime.
func BatchBytesMax(memTableBytes int64) int {
	if memTableBytes == 0 {
		memTableBytes = MemTableBytesDefault
	}
	return int(memTableBytes * 15 / 100)
}
