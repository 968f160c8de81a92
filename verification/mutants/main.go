package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"
)

// options contains the flags.
type options struct {
	namePattern  *regexp.Regexp
	part         int // negative for all parts
	allDetectors bool
	verbose      bool
	cpuLimit     time.Duration
}

func main() {
	o := options{}
	pattern := flag.String("run", "", "only mutants whose name matches this regular expression")
	flag.IntVar(&o.part, "part", -1, "only the twentieth of the mutants that this number selects")
	flag.BoolVar(&o.allDetectors, "every", false, "run all detectors of a mutant, even after one has found it")
	flag.BoolVar(&o.verbose, "v", false, "print each violation")
	flag.DurationVar(&o.cpuLimit, "budget", 2*time.Minute, "the processor time that one detector may take")
	flag.Parse()
	if err := run(o, *pattern); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(o options, pattern string) (err error) {
	if o.namePattern, err = regexp.Compile(pattern); err != nil {
		return fmt.Errorf("read -run: %w", err)
	}
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	all, err := readCatalogue(filepath.Join(root, "verification", "mutants", "catalogue"))
	if err != nil {
		return err
	}
	c := campaign{options: o, root: root, out: os.Stdout}
	if o.part >= 0 {
		all = selectPart(all, o.part)
	}
	all = slices.DeleteFunc(all, func(m mutant) bool { return !o.namePattern.MatchString(m.name) })
	if len(all) == 0 {
		return fmt.Errorf("no mutant matches %q", pattern)
	}
	if c.combination, err = combine(root, all); err != nil {
		return err
	}
	if c.shared, err = newTestRunner(root, c.combination.changedFiles()); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.shared.close()) }()
	if err := c.runMutants(all); err != nil {
		return err
	}
	if err := c.runControls(); err != nil {
		return err
	}
	c.printTable()
	return c.summarize()
}

// partCount is the number of runs of CI that plant all bugs between them.
const partCount = 20

// selectPart returns one of partCount parts, by any number. Neighbours stay together, because they share the builds of
// their tests.
func selectPart(all []mutant, number int) []mutant {
	part := number % partCount
	return all[part*len(all)/partCount : (part+1)*len(all)/partCount]
}

// moduleRoot returns the next directory above with a go.mod.
func moduleRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return "", errors.New("found no go.mod: run this command inside the module")
		}
		dir = parent
	}
}
