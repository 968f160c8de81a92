package admin

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// The output of "epaxos check", as a table or as JSON.

// finding is the result of one check.
type finding struct {
	subject string // the checked component, such as "disk"
	detail  string
	advice  string // what to do; empty if nothing is wrong
}

// Findings with these subjects only warn, because each step of an upgrade waits for "epaxos check" to succeed. A low
// format level must not push the operator into raising it, which cannot be undone. A failing function may be just what
// the upgrade fixes. And a busy cluster may always have a short journal. A missing backup is no fault of a replica.
const (
	formatSubject  = "format"
	commandSubject = "command"
	journalSubject = "journal"
	backupSubject  = "backup"
)

// The results of a finding.
const (
	resultOK      = "ok"
	resultWarning = "warning"
	resultFix     = "fix"
)

func (f *finding) result() string {
	switch {
	case f.advice == "":
		return resultOK
	case slices.Contains([]string{formatSubject, commandSubject, journalSubject, backupSubject}, f.subject):
		return resultWarning
	default:
		return resultFix
	}
}

// report is all that the command has found.
type report struct {
	findings  []finding
	diagnosis *api.Diagnosis // nil if no cluster was examined
}

// reportJSON is the JSON output of "epaxos check".
type reportJSON struct {
	OK        bool           `json:"ok"` // whether there is nothing to fix
	Diagnosis *api.Diagnosis `json:"diagnosis,omitempty"`
	Checks    []findingJSON  `json:"checks"`
}

type findingJSON struct {
	Check  string `json:"check"`
	Result string `json:"result"`
	Detail string `json:"detail"`
	Advice string `json:"advice,omitempty"`
}

// print prints the report. It returns an error if there is something to fix.
func (r *report) print(c *cli.ClientFlags) (err error) {
	out := reportJSON{Diagnosis: r.diagnosis}
	problems := 0
	for _, f := range r.findings {
		out.Checks = append(out.Checks, findingJSON{Check: f.subject, Result: f.result(), Detail: f.detail, Advice: f.advice})
		if f.result() == resultFix {
			problems++
		}
	}
	out.OK = problems == 0
	if c.Output == cli.FormatJSON {
		err = cli.PrintJSON(c.Env.Stdout, out)
	} else {
		err = printFindings(c.Env.Stdout, r.findings)
	}
	if err != nil || out.OK {
		return err
	}
	return fmt.Errorf("%d of %d checks found a problem", problems, len(r.findings))
}

// printUnreachable returns the error because of which the cluster could not be examined. If that is no mistake in the
// command line, it first prints the report with a finding for it, so that programs always get their JSON.
func (r *report) printUnreachable(c *cli.ClientFlags, cause error) error {
	if _, isUsage := errors.AsType[*cli.UsageError](cause); isUsage {
		return cause
	}
	r.diagnosis = new(api.Diagnose())
	r.findings = append(r.findings, finding{"cluster", "cannot be examined from here", cli.Sanitize(cause.Error())})
	if c.Output == cli.FormatJSON {
		_ = r.print(c) // the cause is the better error
	} else if machine := r.findings[:len(r.findings)-1]; len(machine) > 0 {
		_ = printFindings(c.Env.Stdout, machine)
	}
	return cause
}

// printFindings prints a table of the findings, and then the advice for each problem.
func printFindings(out io.Writer, all []finding) error {
	t := cli.NewTable(out, "CHECK", "RESULT", "")
	for _, f := range all {
		t.AddRow(f.subject, cli.Choose(f.result() == resultFix, "FIX", f.result()), f.detail)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	separator := "\n"
	for _, f := range all {
		if f.advice != "" {
			fmt.Fprintf(out, "%s%s: %s\n", separator, f.subject, f.advice)
			separator = ""
		}
	}
	return nil
}
