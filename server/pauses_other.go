//go:build !linux

package server

// On other systems, we do not measure the time of a thread, so pauses.go finds no pauses.

const hasThreadUsage = false

func readThreadUsage() threadUsage { return threadUsage{} }
