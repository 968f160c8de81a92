package server

import (
	"errors"
	"log/slog"

	"github.com/epaxos/epaxos/internal/wire"
)

// The audit trail says who has changed the users or the members, purged history or saved a backup, and whose requests
// were denied. The replica that has received such a request writes one line to its log. No line has a value.
//
// Any user can cause denials, so they go through the limit of Server.log, which counts those that it leaves out. Acts
// need a right, and have no limit, so a flood of denials cannot displace them.

// auditKey is the attribute by which operators filter the log. Its value is auditAct or auditDenial.
const (
	auditKey    = "audit"
	auditAct    = "act"
	auditDenial = "denial"
)

// audit logs a request that has ended, if it was denied, or is an act that has taken effect or may have.
func (s *Server) audit(req *request, kind wire.RequestKind, response *wire.ClientResponse, err error) {
	mayHaveTakenEffect := response.Code == wire.CodeOK || response.Outcome == wire.OutcomeUnknown
	switch {
	case response.Code == wire.CodeForbidden:
		s.auditDenial(req, kind, err)
	case !mayHaveTakenEffect:
	case kind == wire.RequestControl:
		s.auditControl(req, response)
	case kind == wire.RequestPurgeHistory:
		s.auditAct(req, "delete the journal")
	case kind == wire.RequestStaleBackupPart && len(req.Payload) == 0:
		s.auditAct(req, "begin a stale backup")
	}
}

func (s *Server) auditAct(req *request, operation string, details ...any) {
	s.actLog.Info("an act of an administrator", append(auditAttrs(auditAct, req, operation), details...)...)
}

func auditAttrs(kind string, req *request, operation string) []any {
	return []any{auditKey, kind, "user", req.User, "client", req.client, "operation", operation}
}

func (s *Server) auditDenial(req *request, kind wire.RequestKind, err error) {
	operation, details := requestOperations[kind], []any(nil)
	if req.Command != "" {
		operation = "call " + wire.CommandName(req.Command)
	}
	if kind == wire.RequestControl {
		if c, err := wire.DecodeControl(req.Payload); err == nil {
			operation, details = describeControl(&c)
		}
	}
	switch denied, hasKey := errors.AsType[*deniedKeyError](err); {
	case hasKey:
		details = append(details, "key", denied.key)
	case req.poll != nil:
		details = append(details, "key", string(req.poll.Request.From))
	case req.history != nil && kind == wire.RequestHistory:
		details = append(details, "key", string(req.history.Request.From))
	}
	s.log.Warn("a request was denied", append(auditAttrs(auditDenial, req, operation), details...)...)
}

var requestOperations = map[wire.RequestKind]string{
	wire.RequestCommand: "write", wire.RequestRead: "read", wire.RequestWatch: "watch",
	wire.RequestHistory: "read history",
	wire.RequestSession: "use a session or lease", wire.RequestListSessions: "list sessions",
	wire.RequestControl: "administer", wire.RequestExtendSnapshot: "extend a snapshot",
	wire.RequestSnapshotPart: "save a backup", wire.RequestStaleBackupPart: "save a stale backup",
	wire.RequestSlowLog: "read the slow log", wire.RequestInFlight: "list commands in flight",
	wire.RequestPurgeHistory: "delete the journal", wire.RequestConfirmPurge: "confirm a purge",
}

// auditControl logs a control request, unless it only reads, or continues an earlier one.
func (s *Server) auditControl(req *request, response *wire.ClientResponse) {
	c, err := wire.DecodeControl(req.Payload)
	if err != nil {
		return
	}
	listsUsers := c.Kind == wire.ControlUser && c.User == nil
	continuesPurge := c.PurgeStep != nil && len(c.PurgeStep.Next) > 0
	hasOnlyOwnKeys := c.Kind == wire.ControlSnapshot && !s.published.mayBackUp(req.User)
	if listsUsers || continuesPurge || hasOnlyOwnKeys {
		return
	}
	operation, details := describeControl(&c)
	if response.Code != wire.CodeOK {
		details = append(details, "outcome", "unknown")
	} else if reason := refusalOf(&c, response.Result); reason != "" {
		details = append(details, "outcome", "refused", "reason", reason)
	}
	s.auditAct(req, operation, details...)
}

// describeControl returns the operation of a control request, and the attributes that say what it is about.
func describeControl(c *wire.Control) (operation string, details []any) {
	switch {
	case c.User != nil && c.User.HasNoRights():
		return "remove user", []any{"name", c.User.Name}
	case c.User != nil:
		u := c.User
		return "set rights", []any{"name", u.Name, slog.Group("rights",
			"admin", u.Admin, "read", u.Read, "write", u.Write, "calls", u.Calls, "backup", u.Backup, "quota", u.Quota)}
	case c.Kind == wire.ControlUser:
		return "list users", nil
	case c.Kind == wire.ControlConfirmUsers:
		return "confirm restored users", nil
	case c.Purge != nil: // the names themselves may be what must be erased
		return "purge history", []any{"names", len(c.Purge.Names)}
	case c.PurgeStep != nil:
		return "purge history", nil
	case c.Kind == wire.ControlSnapshot:
		return "create snapshot", nil
	case c.Kind == wire.ControlBackup:
		return "record backup", nil
	case c.Members != nil:
		m := c.Members
		return "change members", []any{
			"epoch", m.Epoch, "voters", namesOf(m.Voters), "learners", namesOf(m.Learners), "f", m.F, "e", m.E,
			"format", m.Format, "anchor", m.PreferredAnchor, "local_reads", len(m.LocalReads),
		}
	default:
		return requestOperations[wire.RequestControl], nil
	}
}

func namesOf(members []wire.Member) (names []string) {
	for _, m := range members {
		names = append(names, m.Name)
	}
	return names
}

// refusalOf returns why the cluster has executed a change of the users or members without an effect, or "".
func refusalOf(c *wire.Control, result []byte) string {
	switch {
	case c.User != nil:
		r, _ := wire.DecodeUsersResult(result) // this replica has encoded it
		return r.RefusalReason
	case c.Members != nil:
		r, _ := wire.DecodeControlResult(result)
		return r.RefusalReason
	default:
		return ""
	}
}
