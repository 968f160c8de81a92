package process

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// inNamespace calls f in a network namespace.
func inNamespace(path string, f func() error) error {
	namespace, err := os.Open(path)
	if err != nil {
		return err
	}
	defer namespace.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		own := orExit(os.Open("/proc/thread-self/ns/net"))
		defer own.Close()
		err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			err = f()
		}
		if unix.Setns(int(own.Fd()), unix.CLONE_NEWNET) == nil { // otherwise, the thread ends with this goroutine
			runtime.UnlockOSThread()
		}
		done <- err
	}()
	return <-done
}
