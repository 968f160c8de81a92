package engine

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// compactionGuard depends on the texts of Badger's log, and privateFields on its fields. A program that embeds us can
// select another version without running our tests, and could then lose keys in silence.
const (
	badgerModule  = "github.com/dgraph-io/badger/v4"
	badgerVersion = "v4.9.6"
)

var errBadgerVersion = errors.New("storage: this version of Badger is not supported: build the program with " +
	badgerModule + " " + badgerVersion + " and ristretto v2.4.2")

// ReadBuildInfo is replaced by tests.
var ReadBuildInfo = debug.ReadBuildInfo

// CheckVersion returns an error if the program lists another Badger among its modules. Test binaries and
// those of other build tools list none.
func CheckVersion() error {
	info, ok := ReadBuildInfo()
	if !ok {
		return nil
	}
	for _, module := range info.Deps {
		if module.Path != badgerModule {
			continue
		}
		if module.Replace != nil {
			module = module.Replace
		}
		if module.Path != badgerModule || module.Version != badgerVersion {
			return fmt.Errorf("%w, not with %s %s", errBadgerVersion, module.Path, module.Version)
		}
	}
	return nil
}
