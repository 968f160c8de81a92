package product

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// feature is one thing that a tenant does, below a prefix of its own.
type feature interface {
	base() *featureBase
	// step sends a random request, and checks its result.
	step()
	// observe reads the state from the cluster.
	observe() state
	// review checks what the feature holds in memory after a round, and replaces what it has lost. The model then has the
	// state that was observed.
	review()
}

var newFeatures = map[string]func(*featureBase) feature{
	"ttls":        func(b *featureBase) feature { return &ttls{b} },
	"feed":        func(b *featureBase) feature { return &feed{b} },
	"index":       func(b *featureBase) feature { return &index{b} },
	"commands":    func(b *featureBase) feature { return &transfers{b, b.client} },
	"call-right":  func(b *featureBase) feature { return &transfers{b, b.caller} },
	"additions":   func(b *featureBase) feature { return &additions{b} },
	"locks":       newLocks,
	"jobs":        newJobs,
	"idempotency": func(b *featureBase) feature { return &idempotency{featureBase: b} },
	"watches":     newWatches,
	"consul":      func(b *featureBase) feature { return &consulLock{featureBase: b} },
	"redis":       func(b *featureBase) feature { return &redisKeys{b} },
}

// featureBase is what all features have.
type featureBase struct {
	*tenant
	model
	name    string
	rand    *rand.Rand
	values  int // how many it has made up
	answers int // how many requests were acknowledged or refused
}

func (b *featureBase) base() *featureBase { return b }

func (b *featureBase) review() {}

// observe suits the features whose state is just their keys.
func (b *featureBase) observe() state { return b.scan("") }

func (b *featureBase) key(name string) string { return b.prefix + b.name + "/" + name }

// nameOf is the inverse of key.
func (b *featureBase) nameOf(key string) string { return strings.TrimPrefix(key, b.key("")) }

// scan returns the keys of the feature in one of its folders.
func (b *featureBase) scan(folder string, options ...clients.RangeOption) state {
	found := state{}
	for pair, err := range b.client.Scan(b.ctx, clients.Prefix(b.key(folder)), options...) {
		require.NoError(b, err)
		found[b.nameOf(pair.Key)] = string(pair.Value)
	}
	return found
}

// choose returns one of a few names in a folder.
func (b *featureBase) choose(folder string) string { return fmt.Sprint(folder, b.rand.IntN(4)) }

// uniqueValue matches the results of newValue.
var uniqueValue = regexp.MustCompile(`\([a-z]+ [a-z]+ \d+\)`)

// newValue returns a text that can be searched for in a backup.
func (b *featureBase) newValue() string {
	b.values++
	return fmt.Sprintf("(%s %s %d)", b.tenant.name, b.name, b.values)
}

// settle enters a request into the model, and reports whether it was acknowledged. It may only fail for a reason that
// the operator has caused.
func (b *featureBase) settle(r request, err error) bool {
	b.Helper()
	b.answers++
	if err == nil {
		b.apply(r)
		return true
	}
	require.True(b, b.obstacle.Load().explains(r, err),
		"violation of progress: a request of %s, %+v, has failed: %v", b.name, r, err)
	if outcomeOf(err) != clients.NotApplied {
		b.applyPerhaps(r)
	}
	return false
}

// agentError is an error that a client of the agent has got.
type agentError struct {
	text    string
	outcome clients.Outcome
}

func (e agentError) Error() string { return e.text }

func outcomeOf(err error) clients.Outcome {
	if failure, ok := errors.AsType[agentError](err); ok {
		return failure.outcome
	}
	return clients.OutcomeOf(err)
}

// obstacle is a reason for which the requests of a tenant may fail.
type obstacle struct {
	message *regexp.Regexp // must match the error
	spares  func(request) bool
}

func (o *obstacle) explains(r request, err error) bool {
	if o == nil || o.spares != nil && o.spares(r) {
		return false
	}
	return o.message.MatchString(err.Error())
}
