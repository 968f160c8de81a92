package clients

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/internal/version"
	"github.com/epaxos/epaxos/internal/wire"
)

// Selection selects changes of the history. A change must meet all fields that are set.
type Selection struct {
	Since, Until time.Time // both are inclusive
	User         string
	Request      string // see Change.Request
	Command      string // see Change.Command
	// Sender is a session (ID), one of its requests (ID/7), several of them (ID/7-60), a request with an idempotency key
	// (ID/key), or a list of these with commas. See Change.Sender and SenderOf. A request with an idempotency key belongs
	// to no session, because any client can repeat it.
	Sender      string
	Build       string // see Change.Build; separate several with commas
	OnlyDeletes bool   // an undo then only takes back requests that have done nothing else
}

// Validate returns an error if Sender or Build is malformed.
func (s *Selection) Validate() error {
	if _, err := parseSenders(s.Sender); err != nil || s.Build == "" {
		return err
	}
	for build := range strings.SplitSeq(s.Build, ",") {
		if len(build) != version.BuildDigits || strings.Trim(build, "0123456789abcdef") != "" {
			return fmt.Errorf("%.60q is no build: write one as the history shows it, like 5f1c09be77a2", build)
		}
	}
	return nil
}

// Has reports whether the selection contains a put, a delete or an add. A change with Undated matches any Since and
// Until.
func (s *Selection) Has(c *Change) bool {
	senders, err := parseSenders(s.Sender)
	return err == nil && s.has(c, senders)
}

// has is Has with the result of parseSenders.
func (s *Selection) has(c *Change, senders []senderRange) bool {
	isInTime := !c.Time.Before(s.Since) && (s.Until.IsZero() || !c.Time.After(s.Until))
	switch {
	case !isInTime && !c.Undated:
	case s.User != "" && c.User != s.User:
	case s.Request != "" && c.Request != s.Request:
	case s.Command != "" && c.Command != s.Command:
	case s.Build != "" && !slices.Contains(strings.Split(s.Build, ","), c.Build):
	case s.OnlyDeletes && c.Type != EventDelete:
	case len(senders) > 0 && !slices.ContainsFunc(senders, func(r senderRange) bool { return r.has(c) }):
	default:
		return true
	}
	return false
}

// checkDecidable returns an error if the history does not tell whether a change is selected.
func (s *Selection) checkDecidable(c *Change, senders []senderRange) error {
	if c.details.Size == 0 && (s.Command != "" || s.Sender != "") {
		known := Selection{Since: s.Since, Until: s.Until, User: s.User, Request: s.Request, OnlyDeletes: s.OnlyDeletes}
		if known.has(c, nil) {
			return fmt.Errorf("%w: request %s is from before the upgrade, and has no command and no sender: "+
				"select it by its time, user or request", ErrHistoryGap, c.Request)
		}
	}
	if s.Build != "" && !c.details.isBuildKnown {
		known := *s
		known.Build = ""
		if known.has(c, senders) {
			return fmt.Errorf("%w: request %s has no build, which is only recorded from format level %d on: "+
				"select it by its time and command", ErrHistoryGap, c.Request, wire.FormatOfBuilds)
		}
	}
	usesTime := !s.Since.IsZero() || !s.Until.IsZero()
	namesIt := s.Request != "" || slices.ContainsFunc(senders, func(r senderRange) bool { return r.namesRequestOf(c) })
	dependsOnTime := usesTime && !namesIt
	if c.Undated && dependsOnTime && s.has(c, senders) {
		return fmt.Errorf("%w: the clocks did not agree at request %s, so its time may be wrong: "+
			"select by request, or by a sender with numbers", ErrHistoryGap, c.Request)
	}
	return nil
}

// senderRange is some requests of one session, or a request with an idempotency key.
type senderRange struct {
	sender      uint64
	first, last uint64
	hasNumbers  bool
}

func (r senderRange) has(c *Change) bool {
	d := c.details
	isOfSender := d != nil && d.sender == r.sender
	return isOfSender && r.first <= d.number && d.number <= r.last
}

// namesRequestOf reports whether the range has the request of a change, and not just its session.
func (r senderRange) namesRequestOf(c *Change) bool {
	return r.has(c) && (r.hasNumbers || c.hasIdempotencyKey())
}

func (c *Change) hasIdempotencyKey() bool { return c.details.number == wire.KeyedRequestNumber }

// parseSenders parses Selection.Sender.
func parseSenders(text string) (ranges []senderRange, err error) {
	if text == "" {
		return nil, nil
	}
	for item := range strings.SplitSeq(text, ",") {
		r, ok := parseSenderRange(item)
		if !ok {
			return nil, fmt.Errorf("%.60q is no sender: write one as the history shows it, like 382aa1ea4a51e413/7, "+
				"or with several numbers (/7-60), with /key, or with only its ID", item)
		}
		ranges = append(ranges, r)
	}
	return ranges, nil
}

const (
	senderDigits = 16
	keyedSuffix  = "key" // instead of a number
)

func parseSenderRange(text string) (r senderRange, ok bool) {
	id, numbers, hasNumbers := strings.Cut(text, "/")
	sender, err := strconv.ParseUint(id, 16, 64)
	if err != nil || len(id) != senderDigits || sender == 0 {
		return r, false
	}
	if !hasNumbers {
		return senderRange{sender: sender, last: math.MaxUint64}, true
	}
	if numbers == keyedSuffix {
		return senderRange{sender, wire.KeyedRequestNumber, wire.KeyedRequestNumber, true}, true
	}
	from, to, isRange := strings.Cut(numbers, "-")
	if !isRange {
		to = from
	}
	first, firstErr := strconv.ParseUint(from, 10, 64)
	last, lastErr := strconv.ParseUint(to, 10, 64)
	return senderRange{sender, first, last, true}, firstErr == nil && lastErr == nil && first <= last
}

// SenderOf returns the Selection.Sender for exactly these requests. Unlike their IDs, it is no secret.
func SenderOf(requests ...RequestID) string {
	var items []string
	for len(requests) > 0 {
		first, n := requests[0], 1
		for n < len(requests) && requests[n] == (RequestID{first.Session, first.Number + uint64(n)}) {
			n++
		}
		if !first.IsZero() {
			items = append(items, formatSender(wire.SenderOf(first.Session), first.Number, requests[n-1].Number))
		}
		requests = requests[n:]
	}
	return strings.Join(items, ",")
}

func formatSender(sender, first, last uint64) string {
	switch {
	case sender == 0:
		return ""
	case first == wire.KeyedRequestNumber:
		return fmt.Sprintf("%0*x/%s", senderDigits, sender, keyedSuffix)
	case first == last:
		return fmt.Sprintf("%0*x/%d", senderDigits, sender, first)
	default:
		return fmt.Sprintf("%0*x/%d-%d", senderDigits, sender, first, last)
	}
}
