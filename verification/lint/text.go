package lint

import (
	"path"
	"regexp"
	"strings"
)

// The words are split, so that this file does not violate its own rule.
var (
	futureWorkPattern  = regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X)\b`)
	conflictPattern    = regexp.MustCompile(`^(<<<<<<<|>>>>>>>) `)
	machinePathPattern = regexp.MustCompile(`(^|[^\w.$}])/(ro` + `ot|home/\w+|Users/\w+|wo` + `rk)/|C:\\` + `Users`)
	// The protocol defines a rule by a bold ID at the start of a paragraph or list entry.
	ruleDefinition = regexp.MustCompile(`(?m)^(?:[-*] )?\*\*([A-Z][0-9]+)\b`)
	ruleCitation   = regexp.MustCompile(
		`\b[Rr]ules?\s+([A-Z][0-9]+(?:(?:,\s*|\s+and\s+|\s+to\s+|,\s+and\s+)[A-Z][0-9]+)*)`)
	ruleID = regexp.MustCompile(`[A-Z][0-9]+`)
)

// protocolDir has the pages that define the rules that code cites.
const protocolDir = "docs/internals/protocol"

func (c *checker) checkText(source Source) {
	for i, line := range strings.Split(source.Text, "\n") {
		if conflictPattern.MatchString(line) {
			c.addFinding(source.Name, i+1, "conflict", "a merge conflict was committed: resolve it")
		}
		if word := futureWorkPattern.FindString(line); word != "" {
			c.addFinding(source.Name, i+1, "leftover",
				"%s: do it now, or list it as missing in the README", word)
		}
		if machinePathPattern.MatchString(line) {
			c.addFinding(source.Name, i+1, "machine path",
				"the path only exists on one machine: use a relative path or a setting")
		}
	}
}

// definedRules returns the IDs of the rules in the protocol's pages, or nil if there are none.
func definedRules(sources []Source) map[string]bool {
	var rules map[string]bool
	for _, source := range sources {
		if path.Dir(source.Name) != protocolDir {
			continue
		}
		if rules == nil {
			rules = map[string]bool{}
		}
		for _, match := range ruleDefinition.FindAllStringSubmatch(source.Text, -1) {
			rules[match[1]] = true
		}
	}
	return rules
}

// checkCitations checks that cited rules exist.
func (c *checker) checkCitations(f goFile) {
	if c.ruleIDs == nil {
		return
	}
	for _, group := range f.syntax.Comments {
		for _, match := range ruleCitation.FindAllStringSubmatch(group.Text(), -1) {
			for _, id := range ruleID.FindAllString(match[1], -1) {
				if !c.ruleIDs[id] {
					c.addFindingAt(f, group, "citation",
						"rule %s is not in %s: cite an existing rule, or add it there", id, protocolDir)
				}
			}
		}
	}
}
