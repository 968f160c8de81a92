// Package prompt reads lines for an interactive program, and splits them into words like a shell.
//
// In a terminal, github.com/peterh/liner edits the line and searches the history (decision "The shell"). This package
// adds a private history file that several shells can share, and the quoting of completions.
package prompt
