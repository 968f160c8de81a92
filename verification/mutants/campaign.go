package main

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// campaign runs the detectors of the selected mutants, and collects the results.
type campaign struct {
	options            options
	root               string
	out                io.Writer
	combination        *combination
	shared             *testRunner // builds the combination
	mu                 sync.Mutex  // protects out, results and passedControlCount
	results            []result
	passedControlCount int // detectors that found nothing in the unchanged code
}

// result is the outcome of a planted bug, by one detector.
type result struct {
	mutant    mutant
	detector  detector
	violation *violation // nil if no detector found the bug
	cpuTime   time.Duration
	notes     []string // failures of detectors that are not violations of an invariant
}

// forEachInParallel calls run for all items, with one on each processor at a time.
func forEachInParallel[T any](items []T, run func(T) error) error {
	var wg sync.WaitGroup
	errs, running := make([]error, len(items)), make(chan struct{}, runtime.GOMAXPROCS(0))
	for i, item := range items {
		running <- struct{}{}
		wg.Go(func() {
			errs[i] = run(item)
			<-running
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// runMutants runs the mutants, and sorts the results by name.
func (c *campaign) runMutants(all []mutant) error {
	err := forEachInParallel(all, c.runMutant)
	slices.SortStableFunc(c.results, func(a, b result) int { return strings.Compare(a.mutant.name, b.mutant.name) })
	return err
}

// runMutant plants a bug, and runs its detectors until it has been found.
func (c *campaign) runMutant(m mutant) (err error) {
	runner := c.shared
	if !c.combination.contains[m.name] {
		var changed map[string][]byte
		if changed, err = m.apply(c.root); err != nil {
			return err
		}
		if runner, err = newTestRunner(c.root, changed); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, runner.close()) }()
	}
	r := result{mutant: m}
	killed := false
	for _, d := range m.detectors {
		o, err := runner.run(d, m.name, c.options.cpuLimit)
		if err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
		r.cpuTime += o.cpuTime
		if o.failure != "" {
			r.notes = append(r.notes, fmt.Sprintf("%s failed, but reported no violation: %s", d, o.failure))
		}
		if o.violation == nil {
			continue
		}
		killed = true
		r.detector, r.violation = d, o.violation
		c.addResult(r)
		if !c.options.allDetectors {
			return nil
		}
		r = result{mutant: m}
	}
	if !killed {
		c.addResult(r)
	}
	return nil
}

func (c *campaign) addResult(r result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.results = append(c.results, r)
	line := "survived " + strings.Join(r.notes, "; ")
	if r.violation != nil {
		line = fmt.Sprintf("%s by %s %s", r.violation.invariant, r.detector, r.violation.searchLength())
		if c.options.verbose {
			line += ": " + r.violation.message
		}
	}
	fmt.Fprintf(c.out, "%-32s %6.2f s  %s\n", r.mutant.name, r.cpuTime.Seconds(), line)
}

// runControls runs each successful detector without a bug, with at least as many seeds as were needed to find one.
// If it also fails there, its violation is meaningless.
func (c *campaign) runControls() error {
	longest := map[string]detector{}
	var names []string
	for _, r := range c.results {
		if r.violation == nil {
			continue
		}
		d := r.detector
		if r.violation.seedCount > 0 && d.runCount > 0 {
			d.runCount = r.violation.seedCount
		}
		before, known := longest[d.String()]
		if !known {
			names = append(names, d.String())
		}
		if !known || before.runCount < d.runCount {
			longest[d.String()] = d
		}
	}
	slices.Sort(names)
	return forEachInParallel(names, func(name string) error { return c.runControl(longest[name]) })
}

func (c *campaign) runControl(d detector) error {
	o, err := c.shared.run(d, "", 10*c.options.cpuLimit)
	switch {
	case err != nil:
		return err
	case o.violation != nil:
		return fmt.Errorf("control: %s fails on the product as it is: violation of %s: %s",
			d, o.violation.invariant, o.violation.message)
	case o.failure != "":
		return fmt.Errorf("control: %s fails on the product as it is: %s", d, o.failure)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.passedControlCount++
	fmt.Fprintf(c.out, "%-32s %6.2f s  silent on %d runs of %s\n", "(control)", o.cpuTime.Seconds(), d.runCount, d)
	return nil
}

// printTable prints which detector found each bug, as an aligned Markdown table.
func (c *campaign) printTable() {
	rows := [][]string{
		{"mutant", "rule", "what is left out", "killed by", "checker", "after", "seconds"},
	}
	for _, r := range c.results {
		row := []string{r.mutant.name, r.mutant.rule, r.mutant.description, "none", "", "", ""}
		if r.violation != nil {
			row[3] = r.detector.String()
			row[4] = r.violation.invariant
			row[5] = r.violation.searchLength()
		}
		row[6] = fmt.Sprintf("%.2f", r.cpuTime.Seconds())
		rows = append(rows, row)
	}
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	rule := make([]string, len(widths))
	for i, width := range widths {
		rule[i] = strings.Repeat("-", width)
	}
	fmt.Fprintln(c.out)
	for _, row := range slices.Insert(rows, 1, rule) {
		for i, cell := range row {
			fmt.Fprintf(c.out, "| %s%s ", cell, strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)))
		}
		fmt.Fprintln(c.out, "|")
	}
}

// summarize prints the totals. It returns an error that lists the bugs that no detector found.
func (c *campaign) summarize() error {
	var spent []time.Duration
	var survivors []string
	killed := map[string]bool{}
	for _, r := range c.results {
		if r.violation == nil {
			survivors = append(survivors, r.mutant.name)
			continue
		}
		killed[r.mutant.name] = true
		spent = append(spent, r.cpuTime)
	}
	if len(spent) > 0 {
		slices.Sort(spent)
		fmt.Fprintf(c.out, "\n%d killed, half of them within %.2f s of processor time, all within %.1f s; "+
			"%d controls silent\n",
			len(killed), spent[len(spent)/2].Seconds(), spent[len(spent)-1].Seconds(), c.passedControlCount)
	}
	if len(survivors) > 0 {
		return fmt.Errorf("no detector has found: %s", strings.Join(survivors, ", "))
	}
	return nil
}
