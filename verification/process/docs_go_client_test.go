package process

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
)

// examplesMain runs the functions of a page in order. Its argument is their list.
const examplesMain = `func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := profile.Dial(ctx, "cluster/client.yaml")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for i, example := range []func(context.Context, *clients.Client) error{%s} {
		if err := example(ctx, client); err != nil {
			log.Fatalf("example %%d: %%v", i+1, err)
		}
	}
}
`

// TestGoClientPage runs the examples of docs/go-client.md against a cluster. They must print what their comments say:
// "prints: a, b" stands for two lines.
func TestGoClientPage(t *testing.T) {
	longtest.Only(t, "it links a program")
	t.Parallel()
	var functions strings.Builder
	for _, b := range codeBlocks(t, filepath.Join(root, "docs", "go-client.md")) {
		fmt.Fprintf(&functions, "\nfunc(ctx context.Context, client *clients.Client) error {\n%s\nreturn nil\n},",
			strings.Join(b.lines, "\n"))
	}
	var want []string
	for _, match := range regexp.MustCompile(`// prints: (.+)`).FindAllStringSubmatch(functions.String(), -1) {
		want = append(want, strings.Split(match[1], ", ")...)
	}
	require.NotEmpty(t, want)

	program := exec.CommandContext(t.Context(), buildProgram(t, fmt.Sprintf(examplesMain, functions.String())))
	program.Dir = filepath.Dir(startCluster(t, 3).Dir())
	program.Stderr = t.Output()
	out, err := program.Output()
	require.NoError(t, err)
	require.Equal(t, want, strings.Split(strings.TrimSpace(string(out)), "\n"))
}

// buildProgram builds a main package with some declarations, and returns the path of the program.
func buildProgram(t *testing.T, text string) string {
	t.Helper()
	dir := t.TempDir()
	source, overlayFile := filepath.Join(dir, "main.go"), filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(source, []byte(withImports("main", text)), 0o600))
	inModule, err := filepath.Abs("documented/main.go")
	require.NoError(t, err)
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{inModule: source}})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(overlayFile, overlay, 0o600))
	program := filepath.Join(dir, "examples")
	out, err := exec.Command("go", "build", "-overlay", overlayFile, "-o", program, "./documented").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}
