package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/epaxos/epaxos/internal/bootstrap"
)

// DevDir returns the default directory of "epaxos serve --dev", or "" if the user has no home directory.
func (env *Env) DevDir() string {
	if data, _ := env.LookupEnv("XDG_DATA_HOME"); filepath.IsAbs(data) {
		return filepath.Join(data, "epaxos", "dev")
	}
	if home, _ := env.LookupEnv("HOME"); home != "" {
		return filepath.Join(home, ".local", "share", "epaxos", "dev")
	}
	return ""
}

// devProfile returns the profile in DevDir, or "" if there is none.
func (env *Env) devProfile() string {
	dir := env.DevDir()
	if dir == "" {
		return ""
	}
	_, profile := bootstrap.DevFiles(dir)
	if _, err := os.Stat(profile); err != nil {
		return ""
	}
	return profile
}

const devNotice = "using the development replica"

// fallBackToDev returns the profile of "epaxos serve --dev" for a command that names no cluster, if there is one.
func (c *ClientFlags) fallBackToDev() (string, error) {
	if unknown := c.Env.UnknownVariables(); len(unknown) > 0 {
		return "", UsageErrorf("no cluster is named, and the variable %s is unknown: correct it to %s or %s, or unset it",
			Sanitize(unknown[0]), ProfileEnv, EndpointsEnv)
	}
	file := c.Env.devProfile()
	if file != "" && c.Log != nil {
		c.Log.Warn(devNotice)
	} else if file != "" {
		fmt.Fprintln(c.Env.Stderr, "epaxos:", devNotice)
	}
	return file, nil
}

// explainDevProfile extends an error of Dial if the command has used the profile of "epaxos serve --dev", because the
// user may have meant another cluster.
func (c *ClientFlags) explainDevProfile(err error) error {
	if failed, ok := errors.AsType[*ExitError](err); ok && c.Profile != "" && c.Profile == c.Env.devProfile() {
		return &ExitError{Code: failed.Code, Err: fmt.Errorf("%w\nThis is the replica of \"epaxos serve --dev\". "+
			"Start it, or choose another cluster with --profile or %s", failed.Err, ProfileEnv)}
	}
	return err
}
