//go:build !linux

package wan

func newAlarm() (alarm, error) { return newRuntimeTimer(), nil }
