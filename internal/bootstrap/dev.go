package bootstrap

import "path/filepath"

// DevFiles returns the paths of the configuration and the client profile that Init creates in dir for a cluster of one
// replica.
func DevFiles(dir string) (config, profile string) {
	return filepath.Join(dir, replicaDir(1), configFile), filepath.Join(dir, profileFile)
}
