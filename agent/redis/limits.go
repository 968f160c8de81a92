package redis

import (
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// Limits of the cluster.
const (
	valueBytesMax = wire.ValueBytesMax
	// txnOpsMax applies to the conditions of a transaction, and to its operations.
	txnOpsMax = wire.OpsMax
	// txnKeyBytesMax applies to all keys of a transaction.
	txnKeyBytesMax = 512 << 10
	// ttlMax replaces longer times to live. Redis accepts millions of years.
	ttlMax = wire.TTLMillisMax * time.Millisecond
	// The cluster omits values if a result gets too large, and refuses to copy too much for changes of the expiry. So the
	// remote operations of a transaction divide these bytes between them.
	txnReturnedBytesMax = 768 << 10
	expiryCopyBytesMax  = wire.GrowthBytesMax
)

// Limits of a command.
const (
	// commandBytesMax applies to one command, and to those between MULTI and EXEC. Each becomes one request.
	commandBytesMax = clients.PayloadMax
	// argumentsMax bounds the memory for short arguments, which their bytes do not show.
	argumentsMax = 64 << 10
	// lineBytesMax is the limit of Redis for an inline command. Its arguments are all allocated at once.
	lineBytesMax       = 64 << 10
	inlineArgumentsMax = 1 << 10
	// databaseCount is the default of Redis.
	databaseCount = 16
	// patternBytesMax bounds the time for matching one key.
	patternBytesMax = 1024
	// We check the length of a number before we copy or parse a value, because a script can repeat this.
	intBytesMax   = 64      // as in the cluster
	floatBytesMax = 5 << 10 // as in Redis
	// invocationBudgetBytes limits what an invocation can allocate on a view, including the work of its scripts.
	invocationBudgetBytes = 64 << 20
	// replyDepthMax limits the recursion for the reply of a script.
	replyDepthMax = 100
	// shebangBytesMax limits the first line of a script. The compiler does not see it, so its limit does not apply.
	shebangBytesMax = 1 << 10
)

// Limits of a batch.
const (
	// pendingBytesMax limits the commands of a pipeline that we collect before we execute them.
	pendingBytesMax = 512 << 10
	// sharedBatchKeysMax is the number of keys or invocations up to which a batch takes further jobs from a queue.
	sharedBatchKeysMax = 1024
	// queuedJobInputBytesMax limits the commands of a job in a queue, because others wait while they are sent.
	queuedJobInputBytesMax = 512 << 10
	// sharedWorkBytesMax limits the work of a job that others wait for, in the unit of budgetBytes. It also limits the
	// values that several invocations read together.
	sharedWorkBytesMax = 8 << 20
	// returnedValueBytesMax limits a value that a remote operation returns, because we reserve memory for it in advance.
	returnedValueBytesMax = 32 << 10
)

// Limits of a connection.
const (
	// unsentBytesMax limits the replies that a client has not read. Beyond that, it must read before we continue.
	unsentBytesMax = 32 << 20
	// sendTimeout is how long we keep them for a client that has stopped reading.
	sendTimeout = 30 * time.Second
	// These limit all that a client may send before it has logged in, if it needs a secret. So it cannot take the
	// memory of a user, and has few guesses for each connection.
	unauthenticatedBytesMax    = 4 << 10
	unauthenticatedCommandsMax = 32 // a command of two bytes takes far more memory for its invocation and its reply
)

// Limits of a user.
const (
	// interpretersMax limits the scripts that are compiled or run at the same time, each with a stack of its own.
	interpretersMax = 16
	// shortScriptBytesMax is the length above which one script is compiled at a time, see userState.newScript.
	shortScriptBytesMax = 4 << 10
	// cacheBytesMax bounds the memory for compiled scripts, and again for the cursors of SCAN.
	cacheBytesMax = 32 << 20
)
