package diskstore

import (
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

func TestOtherBadgerIsRefused(t *testing.T) {
	const badgerModule, badgerVersion = "github.com/dgraph-io/badger/v4", "v4.9.6"
	defer func() { engine.ReadBuildInfo = debug.ReadBuildInfo }()
	use := func(version string, replace *debug.Module) {
		engine.ReadBuildInfo = func() (*debug.BuildInfo, bool) {
			return &debug.BuildInfo{Deps: []*debug.Module{{Path: "other"}, {Path: badgerModule, Version: version, Replace: replace}}}, true
		}
	}
	o := Options{Dir: t.TempDir(), Identity: Identity{Replica: 1}, FreeReserveBytes: 1 << 20}
	use(badgerVersion, nil)
	require.NoError(t, Create(o))
	use("v4.99.0", &debug.Module{Path: badgerModule, Version: badgerVersion}) // how a program can select ours
	restart(t, o)

	for version, replace := range map[string]*debug.Module{
		"v4.99.0": nil, badgerVersion: {Path: "../badger"}, "v4.9.5": {Path: "example.com/fork", Version: badgerVersion},
	} {
		use(version, replace)
		_, err := Open(o)
		require.ErrorContains(t, err, "version of Badger")
		_, _, err = Lock(o.Dir)
		require.ErrorContains(t, err, "version of Badger")
		require.ErrorContains(t, Create(Options{Dir: t.TempDir()}), "version of Badger")
	}
}
