package calls

import (
	"fmt"
	"time"
)

// The limits for functions and places. They bound how long one slow function of an application can delay the event
// loop, its own client, and the other writers of its keys (rules Y7 and Y8).

const (
	// EventLoopWaitMax is how long the event loop waits for a function, and after how much waiting a turn begins no
	// further one. It is above the usual pauses of a busy machine, and far below the time after which peers suspect a
	// replica.
	EventLoopWaitMax = 50 * time.Millisecond
	// RunTimeMax is the time after which a call fails. It leaves a client with the default timeout time to hear why.
	RunTimeMax = 3 * time.Second
	// SlowRunsMax is how many functions of one command may run beside the event loop. Each may keep a processor and a
	// pinned state. With two, one call that hangs does not stop the others.
	SlowRunsMax = 2
	// placeTimeMax is how long the oldest place lasts without an attempt: one run, and the round trips of the next.
	placeTimeMax = RunTimeMax + time.Second
	// smallEffectsBytesMax is the size of effects without steps, which each call of a command has room for.
	smallEffectsBytesMax = 2 << 10
)

// The reasons why a function fails without having returned.
var (
	OverdueText = fmt.Sprintf("its function has not ended after %v", RunTimeMax)
	StuckText   = fmt.Sprintf("%d earlier calls still run at this replica: see its log, and restart it", SlowRunsMax)
	ExitedText  = "its function has called runtime.Goexit"
)
