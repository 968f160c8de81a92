package httpgate

import "time"

// TransferTimeout limits how long a program may take to send a request or to read a response, which hold memory.
const TransferTimeout = 30 * time.Second

// errorBytesMax limits the text of an error, because its memory counts for no user. Our longest messages fit.
const errorBytesMax = 1000

// Headers and parameters are parsed before we know the user. Short lines take far more memory than their bytes suggest.
// So we limit the lines, and the connections with long headers that no user's memory counts yet.
const (
	queryParamsMax = 32
	headerLinesMax = 128
	// linesPerReadMax limits the lines in one read. net/http reads ahead, so this many can count for the wrong request.
	linesPerReadMax     = 32
	shortHeaderBytesMax = 4 << 10
	longHeaderConnsMax  = 512
)
