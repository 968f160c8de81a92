package wan

import (
	"errors"
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

func newNamespace() (*namespace, error) {
	ns, created := &namespace{calls: make(chan func())}, make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so no other goroutine ever runs in the namespace
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			ns.device, err = openDevice()
		}
		created <- err
		if err == nil {
			for call := range ns.calls {
				call()
			}
		}
	}()
	if err := <-created; err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoNamespaces, err)
	}
	return ns, nil
}

// openDevice creates a TUN device in the namespace of the calling thread.
func openDevice() (*os.File, error) {
	request, err := unix.NewIfreq(deviceName)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("create a TUN device: %w", err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), deviceName), nil
}
