//go:build !unix

package loopback

import "time"

// CPUTime returns 0, because the processor time is not available on this system.
func CPUTime() time.Duration { return 0 }
