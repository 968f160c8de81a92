package wire

// The requests that read the files of a journal (rule H13 of docs/internals/protocol).

// HistoryRequest requests the next changes of the keys in [From, End), with their details.
type HistoryRequest struct {
	From, End   []byte
	Token       []byte    // an encoded WatchToken; empty for the first page
	SinceMillis uint64    // the first page begins at or before this time
	Through     ReadToken // the last page includes these instances
	// AllReadable adds the changes of all other keys that the user may read. An undo needs them for a request that has
	// also changed keys outside the range.
	AllReadable bool
}

// HistoryResult is the response to a HistoryRequest.
type HistoryResult struct {
	Changes  []HistoryChange
	Excluded []string // prefixes of keys that have changed, but whose changes are not kept
	Gap      *HistoryGap
	Token    []byte // continues after the changes, and after the gap
	More     bool
}

// HistoryGap is a time of which a replica does not show all changes. FromMillis is 0 if it has no earlier ones.
type HistoryGap struct {
	FromMillis, ToMillis uint64
	// IsHidden is set if the replica has them, but a cutoff hides them (rule H17). No other voter shows them either. Only
	// such a gap can share its page with changes.
	IsHidden bool
}

// HistoryChange is an event with its details.
type HistoryChange struct {
	WatchEvent
	Source
	Part       Part
	IsReadOnly bool          // whether the user who has asked may not write the key
	Details    ValueDetails  // of WatchEvent.Value
	Old        *HistoryValue // nil if the key did not exist, and for WatchAdd
	// For WatchAdd, these are the values before and after it at this replica, if the journal has them. Other replicas may
	// have executed the additions to the key in another order.
	BeforeAdd, AfterAdd *HistoryValue
}

// HistoryValue is a value that a key has had.
type HistoryValue struct {
	Value   []byte
	Version uint64
	Details ValueDetails
	IsLock  bool // whether the key is a lock, see Expiry.IsLock
}

// ValueDetails is what history tells about a value, besides its bytes.
type ValueDetails struct {
	IsGone    bool // whether the bytes are no longer kept
	IsLeased  bool
	ExpiresAt uint64 // end of the TTL in Unix milliseconds; 0 if there is none
}

// AppendHistoryRequest appends a request for history.
func AppendHistoryRequest(dst []byte, v *HistoryRequest) []byte {
	return write(dst, v, (*coder).historyRequest)
}

// DecodeHistoryRequest decodes the output of AppendHistoryRequest. It does not decode the token.
func DecodeHistoryRequest(body []byte) (HistoryRequest, error) {
	return read("HistoryRequest", body, (*coder).historyRequest)
}

func (c *coder) historyRequest(r *HistoryRequest) {
	defer c.endClientTuple(c.begin("request"))
	c.bytes("from", &r.From, KeyBytesMax)
	c.bytes("end", &r.End, KeyBytesMax+1)
	c.bytes("token", &r.Token, WatchTokenBytesMax)
	c.uint("since", &r.SinceMillis)
	c.readToken(&r.Through)
	if c.hasOptional(1, r.AllReadable) {
		c.bool("all readable", &r.AllReadable)
	}
}

// AppendHistoryResult appends a page of history.
func AppendHistoryResult(dst []byte, v *HistoryResult) []byte {
	return write(dst, v, (*coder).historyResult)
}

// DecodeHistoryResult decodes the output of AppendHistoryResult.
func DecodeHistoryResult(body []byte) (HistoryResult, error) {
	return read("HistoryResult", body, (*coder).historyResult)
}

func (c *coder) historyResult(r *HistoryResult) {
	defer c.endSkippingNew(c.begin("result"))
	c.list("changes", &r.Changes, HistoryChangesMax, (*coder).historyChange)
	c.prefixes(&r.Excluded)
	c.pointer("gap", &r.Gap, func(c *coder, g *HistoryGap) {
		defer c.endSkippingNew(c.begin("gap"))
		c.uint("from", &g.FromMillis)
		c.uint("to", &g.ToMillis)
		if c.hasOptional(1, g.IsHidden) {
			c.bool("is hidden", &g.IsHidden)
		}
	})
	c.bytes("token", &r.Token, WatchTokenBytesMax)
	c.bool("more", &r.More)
}

func (c *coder) historyChange(h *HistoryChange) {
	defer c.endSkippingNew(c.begin("change"))
	unixMillis := h.UnixMicros / 1000
	c.watchEvent(&h.WatchEvent)
	c.uint("request", &h.RequestIndex)
	c.uint("time", &unixMillis)
	c.text("user", &h.User, NameBytesMax)
	c.valueDetails(&h.Details)
	c.pointer("old", &h.Old, (*coder).historyValue)
	c.require(c.hasOptional(3, true), "source", "it is missing")
	source := c.begin("source")
	c.sourceDetails(&h.Source)
	c.endSkippingNew(source)
	c.part(&h.Part)
	c.bool("is read-only", &h.IsReadOnly)
	if c.hasOptional(2, h.AfterAdd != nil) {
		c.pointer("before add", &h.BeforeAdd, (*coder).historyValue)
		c.pointer("after add", &h.AfterAdd, (*coder).historyValue)
	}
}

func (c *coder) historyValue(v *HistoryValue) {
	defer c.endSkippingNew(c.begin("value"))
	c.bytes("value", &v.Value, ValueBytesMax)
	c.uint("version", &v.Version)
	c.valueDetails(&v.Details)
	if c.hasOptional(1, v.IsLock) {
		c.bool("is lock", &v.IsLock)
	}
}

func (c *coder) valueDetails(d *ValueDetails) {
	c.bool("is gone", &d.IsGone)
	c.bool("is leased", &d.IsLeased)
	c.uint("expires", &d.ExpiresAt)
}
