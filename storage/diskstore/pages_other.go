//go:build !linux

package diskstore

import "os"

func useSmallPages(*os.File) {}
