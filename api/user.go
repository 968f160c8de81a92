package api

import "time"

// User contains the rights of a user. The name is the one in the client's certificate. The right to write includes
// the right to read. A range must be within a single prefix.
type User struct {
	Name  string   `json:"name"`
	Admin bool     `json:"admin"`           // whether the user may do everything, also change members and users
	Read  []string `json:"read,omitempty"`  // prefixes of the keys that the user may read; "" means all keys
	Write []string `json:"write,omitempty"` // prefixes of the keys that the user may write; "" means all keys

	// Calls lets the user call commands on keys that it may not read or write otherwise. It gets their results and the
	// errors that they declare, but no history, watches or snapshots of these keys.
	Calls []CallRight `json:"calls,omitempty"`
	// Backup lets the user save backups, which contain all keys, without being an administrator.
	Backup bool `json:"backup,omitempty"`

	// Quota limits the bytes of all keys and values with a prefix of Write or Calls, see clients.ErrQuota. Writes in
	// flight may exceed it. Zero means no limit. Administrators cannot have one.
	Quota uint64 `json:"quota,omitempty"`

	// NotBefore is the time when a user of this name was last removed, or zero. Certificates that became valid earlier
	// are revoked. SetUser ignores it.
	NotBefore time.Time `json:"not_before,omitzero"`
	// Unconfirmed is set from a restore until ConfirmUsers. The user has no access meanwhile. SetUser ignores it.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

// CallRight lets a user call one command on the keys with a prefix. The prefix is needed because the caller chooses the
// keys. If a command uses keys with several prefixes, the user needs a right for each.
type CallRight struct {
	Command string `json:"command"` // the name that commands.Define got
	Prefix  string `json:"prefix"`  // "" means all keys
}
