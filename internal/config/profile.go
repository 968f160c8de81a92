package config

import (
	"fmt"
	"path/filepath"
	"reflect"

	"github.com/epaxos/epaxos/epaxos"
)

// Profile contains what a client requires to connect to a cluster. Paths are absolute, or relative to the working
// directory.
type Profile struct {
	LineageID epaxos.LineageID `mapstructure:"history"`   // earliest lineage that the client accepts; 0 accepts all
	Endpoints []string         `mapstructure:"endpoints"` // host:port of replicas, nearest first
	CA        string           `mapstructure:"ca"`
	Cert      string           `mapstructure:"cert"`
	Key       string           `mapstructure:"key"`
}

// LoadProfile reads a client profile. It is as strict as Load.
func LoadProfile(path string) (Profile, error) {
	return loadAs[Profile](Source{File: path}, profileKeys)
}

// WriteProfile creates a commented file that LoadProfile can read. Like Write, it does not overwrite files.
func WriteProfile(path string, p Profile) error {
	if err := p.Validate(); err != nil {
		return fmt.Errorf("write profile: %w", err)
	}
	w := writer{dir: filepath.Dir(path), value: reflect.ValueOf(p)}
	w.writeLine("# Client profile: how to connect to the cluster.")
	w.writeKeys(profileKeys)
	return w.createFile(path)
}

// Validate returns all problems as an *Error, or nil.
func (p Profile) Validate() error {
	if problems := p.problems(); len(problems) > 0 {
		return &Error{Problems: problems}
	}
	return nil
}

func (p Profile) problems() []Problem {
	ch := &checker{}
	ch.require(len(p.Endpoints) > 0, "endpoints", "is empty: list at least one replica")
	for _, endpoint := range p.Endpoints {
		ch.requireDialableSyntax("endpoints", endpoint)
	}
	for _, path := range []struct{ key, value string }{{"ca", p.CA}, {"cert", p.Cert}, {"key", p.Key}} {
		ch.requirePath(path.key, path.value)
	}
	return ch.problems
}
