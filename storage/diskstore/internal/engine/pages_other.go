//go:build !linux

package engine

import "os"

func useSmallPages(*os.File) {}
