package bootstrap

import (
	"os"
	"path/filepath"
)

// AuthorityDir returns the directory of the authority in the directory of a cluster, or in one that "epaxos certificate
// authority" has created.
func AuthorityDir(dir string) string { return filepath.Join(dir, authorityDir) }

// IsClusterDir reports whether Init has created a directory, and it still contains what NewUser needs.
func IsClusterDir(dir string) bool {
	_, noAuthority := os.Stat(AuthorityDir(dir))
	_, noProfile := os.Stat(filepath.Join(dir, profileFile))
	return noAuthority == nil && noProfile == nil
}
