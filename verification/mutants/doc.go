// Command mutants plants bugs in the code, and checks that the tests find them. If it were possible to omit a rule
// without a failing test, there would be nothing to protect this rule.
//
// The catalogue has a file for each section of the protocol. It describes each bug: the rule that it violates, where it
// has happened, the changed lines, and the tests that must find it (the detectors). We use the -overlay flag of the go
// command to compile the changed code, so there is no need to modify any file. Most bugs share one build, see
// combine.go. Then we run the detectors in their order: random schedules of the core, simulations, exhaustive
// exploration, or scripts. A detector has only found the bug if it reports the violation of a known invariant
// ("violation of"). Panics, timeouts and differences in expected output do not count.
//
// At the end, we run each successful detector on the unchanged code with at least as many seeds, where it must not find
// a violation.
//
//	go run ./verification/mutants                  # all; the exit code is 1 if a fault survives
//	go run ./verification/mutants -run 'R2|W4' -v  # some, with what was found
//	go run ./verification/mutants -part 7          # a twentieth, as in CI
package main
