package engine

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
)

// catchPanic calls into Badger, and turns a panic into ErrDamaged, because some kinds of damage cause one.
func catchPanic(action string, call func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %s: %v", storage.ErrDamaged, action, r)
		}
	}()
	return call()
}

// isSystemError reports whether an error comes from the operating system, and not from a damaged directory. We have
// to compare the text, because Badger doesn't preserve wrapped errors.
func isSystemError(err error) bool {
	text := err.Error()
	for _, code := range []unix.Errno{unix.EACCES, unix.EPERM, unix.EROFS, unix.ENOSPC, unix.EDQUOT, unix.EMFILE,
		unix.ENFILE, unix.ENOMEM, unix.EWOULDBLOCK, unix.EIO} {
		if strings.Contains(text, code.Error()) {
			return true
		}
	}
	return false
}
