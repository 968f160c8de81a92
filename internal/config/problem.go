package config

import (
	"strings"
)

// Problem is an error in one setting.
type Problem struct {
	Location string // file, flag, environment variable or "default"; empty if there is no value
	Key      string
	Text     string
}

// String returns one line: location, key and reason.
func (p Problem) String() string {
	if p.Location == "" {
		return p.Key + ": " + p.Text
	}
	return p.Location + ": " + p.Key + ": " + p.Text
}

// Error contains all problems of a configuration.
type Error struct{ Problems []Problem }

// Error returns one line per problem.
func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, problem := range e.Problems {
		lines[i] = problem.String()
	}
	return strings.Join(lines, "\n")
}
