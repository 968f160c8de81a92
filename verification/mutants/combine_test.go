package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCombinationOnlyHasTheSelectedBug(t *testing.T) {
	const program = `package main

const start = 1

func sum(_ bool, all ...int) (total int) {
	total = start
	for _, n := range all {
		total += n
	}
	return
}

func main() {
	print(sum(true, 2, 3))
}
`
	root := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(root, "main.go"), []byte(program), 0o600))
	c, err := combine(root, []mutant{
		{name: "subtracts", edits: []edit{{"main.go", "\t\ttotal += n\n", "\t\ttotal -= n\n"}}},
		{name: "two functions", edits: []edit{
			{"main.go", "\ttotal = start\n", ""}, {"main.go", "\tprint(sum(true, 2, 3))\n", "\tprint(sum(true, 20))\n"},
		}},
		{name: "constant", edits: []edit{{"main.go", "const start = 1\n", "const start = 2\n"}}},
	})
	require.NoError(t, err)
	require.Equal(t, map[string]bool{"subtracts": true, "two functions": true}, c.contains)

	binary := filepath.Join(root, "program")
	arguments := []string{"build", "-o", binary}
	for path, text := range c.changedFiles() {
		require.NoError(t, os.WriteFile(path, text, 0o600))
		arguments = append(arguments, path)
	}
	output, err := exec.Command("go", arguments...).CombinedOutput()
	require.NoError(t, err, "%s", output)
	for name, want := range map[string]string{"": "6", "subtracts": "-4", "two functions": "20"} {
		run := exec.Command(binary)
		run.Env = []string{selectorVariable + "=" + name}
		output, err := run.CombinedOutput()
		require.NoError(t, err)
		require.Equal(t, want, strings.TrimSpace(string(output)), name)
	}
}
