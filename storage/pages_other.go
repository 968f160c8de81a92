//go:build !linux

package storage

import "os"

func useSmallPages(*os.File) {}
