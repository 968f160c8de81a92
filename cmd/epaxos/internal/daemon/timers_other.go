//go:build !linux

package daemon

func raiseTimerSlack() {}
