package lint

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestMakeTargetFailsIfAllTestsSkip checks that a make target fails if it skips all the tests that it selects.
func TestMakeTargetFailsIfAllTestsSkip(t *testing.T) {
	makefile, err := os.ReadFile("../../Makefile")
	require.NoError(t, err)
	for line := range strings.Lines(string(makefile)) {
		selects := strings.Contains(line, " test ") && strings.Contains(line, " -run ") && !strings.Contains(line, "-bench")
		if selects && !strings.Contains(line, ".ci/must-test") {
			t.Errorf("use .ci/must-test and -v in this line of the Makefile:\n%s", line)
		}
	}
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("bash is not installed")
	}
	for command, passes := range map[string]bool{
		"echo PASS":                              false,
		"echo --- SKIP: A":                       false,
		"echo --- PASS: A; exit 1":               false,
		"echo --- PASS: A; echo --- SKIP: A/b/c": false,
		"echo --- PASS: A; echo --- PASS: A/b":   true,
		"echo --- PASS: A; echo --- SKIP: B":     true,
	} {
		if err := exec.Command("bash", "../../.ci/must-test", "bash", "-c", command).Run(); (err == nil) != passes {
			t.Errorf("%s: %v", command, err)
		}
	}
}
