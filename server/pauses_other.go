//go:build !linux

package server

const hasThreadUsage = false

func readThreadUsage() threadUsage { return threadUsage{} }
