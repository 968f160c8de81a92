package sandbox

// The compiler can neither be stopped nor charged, so these bound its time, memory and recursion.
const (
	sourceBytesMax = 128 << 10
	syntaxDepthMax = 500
	functionsMax   = 256
	// constantSearchesMax limits the work for constants, because the compiler can search all of them for each node of the
	// syntax tree.
	constantSearchesMax = 20e6
)

// These bound the recursion of a running script.
const (
	jsonDepthMax    = 1000 // as in Redis
	patternBytesMax = 1024
	capturesMax     = 32 // as in Lua
	pcallDepthMax   = 32 // nested calls of pcall
)

const (
	// callResultsMax is Lua's limit for the results of one call.
	callResultsMax = 8000
	// stackValuesMax leaves room for a few such calls at once.
	stackValuesMax = 4 * callResultsMax
	// stringBytesMax is the longest string. With its copies, it still fits into the share of a user.
	stringBytesMax = 32 << 20
)
