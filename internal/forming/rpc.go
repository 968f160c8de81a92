package forming

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/transport"
)

// Kind is the kind of a Request.
type Kind string

// The kinds of requests.
const (
	KindDescribe Kind = "describe" // only asks for the description
	KindPrepare  Kind = "prepare"  // prepares Request.Plan; its backup follows the request
	KindActivate Kind = "activate" // activates Request.Plan
	KindAnnounce Kind = "announce" // tells a member about Request.Candidate
)

// Request is what an RPC asks of a replica. It is sent as one line of JSON.
type Request struct {
	Kind      Kind       `json:"kind"`
	Plan      *Plan      `json:"plan,omitempty"`
	Candidate *Candidate `json:"candidate,omitempty"`
}

// Response is the response to any request, in JSON.
type Response struct {
	Description Description `json:"description"`       // the replica after the request
	Refusal     string      `json:"refusal,omitempty"` // why the request had no effect, or a candidate is refused
}

// Description is what a replica says about itself.
type Description struct {
	// The caller takes these two fields from the certificate.
	Name     string `json:"-"`
	IssuedAt uint64 `json:"-"` // in seconds since 1970

	Time        time.Time     `json:"time"` // on its clock
	ClockOffset time.Duration `json:"-"`    // how far that is ahead of the caller's

	Incarnation uint64   `json:"incarnation"`
	Advertise   string   `json:"advertise,omitempty"` // its address, if that is configured
	Join        []string `json:"join"`
	FormatMax   uint32   `json:"format_max"`

	Prepared   *Plan   `json:"prepared,omitempty"`   // the plan that a waiting replica has prepared
	Superseded []*Plan `json:"superseded,omitempty"` // earlier prepared plans that may have started without it

	// The remaining fields are zero while the replica waits.
	Replica epaxos.ReplicaID `json:"replica,omitempty"`
	Lineage epaxos.LineageID `json:"history,omitempty"`
	Origin                   // that of the plan, if it is one of the first members
	Started bool             `json:"started,omitempty"` // whether it has opened its store
	// Members are its current members. They are nil until it has a state, and if the caller has no access.
	Members *Members `json:"members,omitempty"`
	// Ready is whether it serves requests. For a learner, this includes that it has caught up.
	Ready bool `json:"ready,omitempty"`
	// SilentFor contains, for each member, how long the replica has been running without hearing from it.
	SilentFor map[epaxos.ReplicaID]time.Duration `json:"silence,omitempty"`
}

// SetRecord sets the fields that follow from the record of the replica.
func (d *Description) SetRecord(r Record) {
	if r.Replica == 0 {
		d.Prepared, d.Superseded = r.Plan, r.Superseded
	} else {
		d.Replica = r.Replica
		d.Lineage = r.Plan.lineage()
		d.Origin = r.Plan.Origin
	}
}

// These limit a request without its backup. Only a plan can be long, and parsing the longest takes ten milliseconds.
const (
	shortRequestBytesMax = 2 << 10
	requestBytesMax      = 128 << 10
)

// ReadRequest reads and validates a request. It also returns what follows it. mayForm is whether the caller may form a
// cluster. The requests of all others must be short.
func ReadRequest(in io.Reader, mayForm bool) (r Request, rest io.Reader, err error) {
	limit := shortRequestBytesMax
	if mayForm {
		limit = requestBytesMax
	}
	buffered := bufio.NewReaderSize(in, limit)
	line, err := buffered.ReadSlice('\n')
	if err == nil {
		err = json.Unmarshal(line, &r)
	}
	switch {
	case errors.Is(err, bufio.ErrBufferFull):
		err = fmt.Errorf("it exceeds %d bytes, the limit for this caller", limit)
	case err != nil:
	case r.Kind == KindPrepare || r.Kind == KindActivate:
		if r.Plan == nil || r.Plan.Members.Epoch != 1 || len(r.Plan.Members.Learners) > 0 {
			err = errors.New("it has no plan for a first epoch")
		}
	case r.Kind == KindAnnounce:
		if r.Candidate == nil || r.Candidate.Incarnation == 0 {
			err = errors.New("it has no candidate")
		}
	case r.Kind != KindDescribe:
		err = fmt.Errorf("this replica does not support the kind %q: upgrade it", r.Kind)
	}
	if err != nil {
		return Request{}, nil, fmt.Errorf("read the request: %w", err)
	}
	return r, buffered, nil
}

// Encode returns the JSON form of the response.
func (r *Response) Encode() []byte {
	body, _ := json.Marshal(r) // all fields can be encoded
	return body
}

// RPCSender sends a request to the replica at an address, and returns its response. It must be safe for concurrent use.
type RPCSender func(ctx context.Context, addr string, request io.Reader) (*transport.RPCResponse, error)

// NewRPCSender returns an RPCSender that uses a new socket for each RPC, with the TLS configuration of a client or
// replica.
func NewRPCSender(config *tls.Config) RPCSender {
	return func(ctx context.Context, addr string, request io.Reader) (*transport.RPCResponse, error) {
		return transport.SendRPC(ctx, config, addr, request)
	}
}

// responseTimeout is how long a replica has to respond to a request without a backup, once it is connected.
const responseTimeout = 3 * time.Second

// callbackReader is an empty reader that calls a function.
type callbackReader func()

func (f callbackReader) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// send sends a request, followed by backup unless that is nil.
func (c RPCSender) send(ctx context.Context, addr string, r *Request, backup io.Reader) (*Response, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if backup == nil { // the time begins when the request is sent, because the lookup alone may take longer
		backup = callbackReader(func() { time.AfterFunc(responseTimeout, cancel) })
	}
	line, _ := json.Marshal(r) // all fields can be encoded
	request := io.MultiReader(bytes.NewReader(append(line, '\n')), backup)
	received, err := c(ctx, addr, request)
	if err != nil {
		return nil, err
	}
	var response Response
	if err := json.Unmarshal(received.Body, &response); err != nil {
		return nil, fmt.Errorf("read the response: %w", err)
	}
	name, _ := identity.NameOf(received.Certificate) // TLS has read it
	response.Description.Name, response.Description.IssuedAt = name.Replica, identity.IssuedAt(received.Certificate)
	response.Description.ClockOffset = time.Until(response.Description.Time)
	return &response, nil
}

// Survey contains the descriptions of the replicas that have responded, by address.
type Survey map[string]*Description

// addrs returns the addresses in ascending order.
func (s Survey) addrs() []string { return slices.Sorted(maps.Keys(s)) }

// Results contains the results of a request to several replicas, by address.
type Results struct {
	Survey   Survey
	Refusals map[string]string
	Errors   map[string]error // for the replicas that have not responded
}

// failure describes why the replica at an address has not responded.
func (r *Results) failure(addr string) string {
	return fmt.Sprintf("%s (%s)", addr, strings.TrimPrefix(r.Errors[addr].Error(), addr+": "))
}

// SendToAll sends a request to several addresses at the same time, and waits until each has responded or failed.
func (c RPCSender) SendToAll(ctx context.Context, addrs []string, r *Request) Results {
	return sendToEach(addrs, func(addr string) (*Response, error) { return c.send(ctx, addr, r, nil) })
}

func sendToEach(addrs []string, send func(addr string) (*Response, error)) Results {
	results := Results{Survey: Survey{}, Refusals: map[string]string{}, Errors: map[string]error{}}
	var mu sync.Mutex
	var rpcs sync.WaitGroup
	for _, addr := range sortedSet(addrs) {
		rpcs.Go(func() {
			response, err := send(addr)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				results.Errors[addr] = err
				return
			}
			results.Survey[addr] = &response.Description
			if response.Refusal != "" {
				results.Refusals[addr] = response.Refusal
			}
		})
	}
	rpcs.Wait()
	results.dropRevoked()
	return results
}

var errRevoked = errors.New("its certificate is revoked")

// dropRevoked turns a response into an error if the members in any response revoke its certificate (rule M18).
func (r *Results) dropRevoked() {
	for addr, d := range r.Survey {
		for _, by := range r.Survey.addrs() {
			if m := r.Survey[by].Members; m != nil && d.IssuedAt < m.NotBefore(d.Name) {
				r.Errors[addr] = fmt.Errorf("%w, according to %s", errRevoked, by)
			}
		}
	}
	for addr := range r.Errors {
		delete(r.Survey, addr)
		delete(r.Refusals, addr)
	}
}

// sortedSet returns the distinct texts of some lists in ascending order.
func sortedSet(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}
