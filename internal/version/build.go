package version

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"sync"
)

// Build returns KnownBuild, or "unknown".
func Build() string { return cmp.Or(KnownBuild(), "unknown") }

// BuildDigits is the length of a build.
const BuildDigits = 12

// KnownBuild returns the first digits of the SHA-256 of this program's file, or "" if it cannot read that file. Unlike
// the version, it also differs after an edit that was not committed. Call it early: an upgrade may replace the file.
var KnownBuild = sync.OnceValue(func() string {
	hash := sha256.New()
	if err := copyProgram(hash); err != nil {
		return ""
	}
	return fmt.Sprintf("%x", hash.Sum(nil))[:BuildDigits]
})

func copyProgram(w io.Writer) error {
	path, err := os.Executable()
	if err != nil {
		return err
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = io.Copy(w, file)
	return err
}
