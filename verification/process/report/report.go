// Package report saves the results of a failed scenario: the problem, the history of the clients, and a page that
// shows where the history is invalid. They are stored next to the logs and data directories of the replicas.
package report

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/lincheck"
	"github.com/epaxos/epaxos/internal/wire"
)

// Report describes one run. Only Dir and Problem are required.
type Report struct {
	Dir     string // directory of the cluster
	Command string // command that runs the scenario again
	Summary string
	Problem error
	History []lincheck.Operation
	Verdict lincheck.Report
}

const (
	readmeFile  = "README.txt"
	historyFile = "history.jsonl"
	pageFile    = "history.html"
)

// visualizeTimeout limits the search for the orders in the HTML page.
const visualizeTimeout = 20 * time.Second

// Write writes the report to its directory.
func (r Report) Write() error {
	text := fmt.Sprintf("%v\n\n%s\n\nTo reproduce it (repeat this, because the scheduling differs in each run):\n  %s\n\n"+
		"%s: one line for each operation, ordered by its call; times are in nanoseconds\n"+
		"%s: the operations without a valid order, if there are any\n"+
		"replica-*.log, cluster/, copies/: output of the replicas, their directories, and copies of these\n",
		r.Problem, r.Summary, r.Command, historyFile, pageFile)
	return errors.Join(
		os.WriteFile(filepath.Join(r.Dir, readmeFile), []byte(text), 0o600),
		r.writeHistory(),
		r.Verdict.Visualize(filepath.Join(r.Dir, pageFile), visualizeTimeout),
	)
}

// operationJSON is an operation in the history file, as text and in the encodings of internal/wire.
type operationJSON struct {
	Client  int           `json:"client"`
	Call    time.Duration `json:"call"`
	Return  time.Duration `json:"return"`
	Unknown bool          `json:"unknown,omitempty"`
	Text    string        `json:"text"`
	Op      []byte        `json:"op"`
	Result  []byte        `json:"result,omitempty"`
}

func (r Report) writeHistory() error {
	file, err := os.Create(filepath.Join(r.Dir, historyFile))
	if err != nil {
		return fmt.Errorf("write the history: %w", err)
	}
	out := bufio.NewWriter(file)
	encoder := json.NewEncoder(out)
	ordered := slices.Clone(r.History)
	slices.SortStableFunc(ordered, func(a, b lincheck.Operation) int { return cmp.Compare(a.Call, b.Call) })
	for i := range ordered {
		o := &ordered[i]
		l := operationJSON{
			Client: o.Client, Call: o.Call, Return: o.Return, Text: o.String(), Op: wire.AppendOp(nil, &o.Op),
			Unknown: o.Outcome == wire.OutcomeUnknown,
		}
		if !l.Unknown {
			l.Result = wire.AppendResult(nil, &o.Result)
		}
		if err := encoder.Encode(l); err != nil {
			return errors.Join(fmt.Errorf("write the history: %w", err), file.Close())
		}
	}
	return errors.Join(out.Flush(), file.Close())
}
