package replica

import (
	"cmp"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/internal/replica/offers"
	"github.com/epaxos/epaxos/internal/wire"
)

// Some requests leave keys to the leader of their instance, and their clients wait for an offer before they send one.
// The chooser of the state machine knows which keys are ready. The node knows which of them are free, and how much room
// a command has (section I of docs/internals/protocol).

// completeDraft returns the command of a new instance. The choices come first, because the calls must foresee them.
func (n *Node) completeDraft(d epaxos.Draft) *epaxos.Command {
	if d.Command.HasChoice() {
		began := n.readStopwatch()
		d.Command = d.Command.WithChoices(n.chooseKeys(&d))
		n.chargeUsers(d.Command, n.readStopwatch()-began)
	}
	return n.addEffects(d)
}

// chooseKeys returns a choice for each request of a draft that has one.
func (n *Node) chooseKeys(d *epaxos.Draft) []epaxos.Choice {
	var payloads [][]byte
	for i := range d.Command.Requests {
		if request := &d.Command.Requests[i]; request.Choice != nil {
			payloads = append(payloads, request.Payload)
		}
	}
	choices := make([]epaxos.Choice, len(payloads))
	for i, found := range n.runChooser(d, payloads) {
		choices[i] = epaxos.Choice{Keys: found.Keys, Next: found.Next, Bytes: found.Bytes}
		if len(found.Keys) > 0 && n.hasOverdueKey(found.Keys) {
			choices[i] = epaxos.Choice{Next: found.Keys[0]} // the client asks again
		}
	}
	for i := range choices {
		if len(choices[i].Keys) == 0 {
			n.emptyChoices++
		}
	}
	n.choices += uint64(len(choices))
	return choices
}

// runChooser returns the choices for some requests of a draft, or nil if the chooser has failed.
func (n *Node) runChooser(d *epaxos.Draft, payloads [][]byte) (found []execution.Choice) {
	own := d.Command.Footprint
	if n.chooser == nil || len(own) == 0 {
		return nil
	}
	prefix := own[0].Key
	inUse := n.epaxos.OpenChoices(prefix)
	for i := range own {
		inUse[own[i].Key] = true
	}
	spareBytes := wire.CommandBytesMax - d.Command.Size() - len(payloads)*wire.KeyBytesMax // for Choice.Next
	room := execution.ChoiceRoom{
		Keys:     wire.FootprintAccessesMax - len(own),
		KeyBytes: min(spareBytes/2, chosenKeyBytesMax), // a key is in the choice, and in the footprint
		Bytes:    d.ChoiceBytes,
	}
	ok, err := n.state.Search(n.config.Machine, prefix, func(view execution.View) (err error) {
		found, err = n.chooser.Choose(view, prefix, payloads, room, func(key string) bool {
			return !inUse[key] && !n.isHeldForCall(key)
		})
		return err
	})
	n.fatalErr = cmp.Or(n.fatalErr, err)
	if !ok {
		return nil
	}
	return found
}

// isHeldForCall reports whether a new write of a key would have to wait for a call (rule Y7).
func (n *Node) isHeldForCall(key string) bool {
	if !n.calls.HasPlaces() {
		return false
	}
	write := epaxos.Footprint{{Mode: epaxos.Write, Key: key}}
	return n.calls.MustWait(calls.Request{Footprint: write, Progress: new(n.calls.NewProgress())})
}

// hasOverdueKey reports whether the TTL of one of the keys has ended, and has such keys deleted (rule E8).
func (n *Node) hasOverdueKey(keys []string) bool {
	writes := make(epaxos.Footprint, len(keys))
	for i, key := range keys {
		writes[i] = epaxos.Access{Mode: epaxos.Write, Key: key}
	}
	return n.awaitsExpiry(writes, &expiryWait{arrivedAt: n.now})
}

// openOfferPoll lets a poll wait for an offer. Its user must be allowed to use the keys, because an offer keeps them
// from other polls for a while.
func (n *Node) openOfferPoll(p *Poll, canBegin func() bool) error {
	prefix := string(p.Request.From)
	feature := wire.TakeOfJobs
	if err := n.checkFormatLevel(&execution.Description{Feature: feature.Name, FormatLevel: feature.Level}); err != nil {
		return err
	}
	u, err := n.state.User(p.User)
	if err != nil {
		n.fatalErr = err
		return err
	}
	isDenied, _ := n.state.DeniesFootprint(u, epaxos.Footprint{{Mode: epaxos.Write, Key: prefix}}) // it reads no lease
	switch {
	case n.chooser == nil || canBegin == nil || string(p.Request.End) != wire.PrefixEnd(prefix):
		return fmt.Errorf("%w: an offer needs the key-value store and a prefix, and has no token", ErrInvalidWatch)
	case isDenied:
		return state.Forbidden
	case n.offers.OpenPolls() >= cmp.Or(n.config.Watches.PollsMax, pollsMaxDefault):
		return ErrTooManyPolls
	}
	n.offers.Open(n.now, offers.Poll{
		ID: p.Proposal, User: p.User, Prefix: prefix, OfferRequest: *p.Request.Offer, CanBegin: canBegin,
	})
	return nil
}

// serveOffers responds to the polls for which keys have become ready.
func (n *Node) serveOffers(answers []Answer) []Answer {
	if !n.offers.HasWork(n.now) {
		return answers
	}
	budget := n.newBudget()
	search := func(p *offers.Poll, limit int, nowMillis uint64, isWanted func(string) bool) (execution.ReadyKeys, bool) {
		defer func() { n.charge(p.User, budget.subtractElapsed()) }()
		return n.findReadyKeys(p.Prefix, limit, nowMillis, isWanted)
	}
	for _, offer := range n.offers.Serve(n.now, n.epaxos.RoundTripTime(), search, budget.exhausted) {
		answers = append(answers, Answer{Proposal: offer.Poll, Result: encodeOffer(offer.Keys)})
	}
	n.workLeft = n.workLeft || n.offers.HasWork(n.now)
	return answers
}

func encodeOffer(keys int) []byte {
	return wire.AppendWatchResult(nil, &wire.WatchResult{Offered: uint64(keys)})
}

// findReadyKeys returns what an offers.Search does.
func (n *Node) findReadyKeys(
	prefix string, limit int, nowMillis uint64, isWanted func(key string) bool,
) (ready execution.ReadyKeys, hasBusyKeys bool) {
	inUse := n.epaxos.OpenChoices(prefix)
	isFree := func(key string) bool {
		isBusy := inUse[key] || n.isHeldForCall(key)
		hasBusyKeys = hasBusyKeys || isBusy
		return !isBusy && isWanted(key)
	}
	ok, err := n.state.Search(n.config.Machine, prefix, func(view execution.View) (err error) {
		ready, err = n.chooser.FindReady(view, prefix, limit, nowMillis, isFree)
		return err
	})
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return ready, hasBusyKeys || !ok
}
