package server

import (
	"log/slog"

	"github.com/epaxos/epaxos/internal/wire"
)

// Operators must be able to find out who has changed the users or the members, who has purged history, and whose
// requests were denied. The replica that has received such a request logs it, with the user and the client.

// audit logs a request that was denied, and one to change users or members, to purge history, or to record a backup.
// control is its payload if it is a control request. A change that is logged may still have been refused by the
// cluster.
func audit(log *slog.Logger, user, client string, kind wire.RequestKind, control []byte, code wire.Code) {
	if code == wire.CodeForbidden {
		log.Warn("a request was denied", "user", user, "client", client)
	}
	if code == wire.CodeOK && kind == wire.RequestPurgeHistory {
		log.Info("the journal was deleted", "user", user, "client", client)
	}
	if code != wire.CodeOK || control == nil {
		return
	}
	switch c, err := wire.DecodeControl(control); {
	case err != nil:
	case c.User != nil:
		log.Info("a request to change the rights of a user", "changed", c.User.Name, "user", user, "client", client)
	case c.Kind == wire.ControlConfirmUsers:
		log.Info("a request to confirm the restored users", "user", user, "client", client)
	case c.Purge != nil, c.PurgeStep != nil && len(c.PurgeStep.Next) == 0: // without the names, which may be secrets
		log.Info("a request to purge history", "user", user, "client", client)
	case c.Kind == wire.ControlBackup:
		log.Info("a client has stored a complete backup", "user", user, "client", client)
	case c.Members != nil:
		log.Info("a request to change the members", "epoch", c.Members.Epoch, "user", user, "client", client)
	}
}
