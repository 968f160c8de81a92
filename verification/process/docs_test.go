package process

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// codeBlock is a code block in a document.
type codeBlock struct {
	documentPath string
	line         int // line of the opening fence
	language     string
	lines        []string
}

func (b *codeBlock) String() string { return fmt.Sprintf("%s:%d", b.documentPath, b.line) }

// isConsole reports whether the block shows commands after $ with their output.
func (b *codeBlock) isConsole() bool { return len(b.lines) > 0 && strings.HasPrefix(b.lines[0], "$ ") }

const root = "../.."

// documentPaths returns the paths of all documents.
func documentPaths(t *testing.T) []string {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(root, "*.md"))
	require.NoError(t, err)
	for _, pattern := range []string{"docs/*.md", "docs/*/*.md"} {
		more, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil || len(more) == 0 {
			t.Fatalf("%s: %d pages, %v", pattern, len(more), err)
		}
		all = append(all, more...)
	}
	return all
}

func codeBlocks(t *testing.T, page string) (blocks []codeBlock) {
	t.Helper()
	content, err := os.ReadFile(page)
	require.NoError(t, err)
	inside := false
	for i, line := range strings.Split(string(content), "\n") {
		fence, isFence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case isFence && !inside:
			blocks = append(blocks, codeBlock{documentPath: filepath.Base(page), line: i + 1, language: fence})
			inside = true
		case isFence:
			inside = false
		case inside:
			last := &blocks[len(blocks)-1]
			last.lines = append(last.lines, line)
		}
	}
	if inside {
		t.Errorf("%s: a fence is not closed", page)
	}
	return blocks
}

// TestDocumentedCommands checks that all documented command lines of this program use existing commands and flags.
func TestDocumentedCommands(t *testing.T) {
	t.Parallel()
	inline := regexp.MustCompile("`(?:bin/)?epaxos ([^`]+)`")
	checked := map[string]bool{}
	for _, page := range documentPaths(t) {
		for _, b := range codeBlocks(t, page) {
			text := strings.ReplaceAll(strings.Join(b.lines, "\n"), "\\\n", " ")
			for line := range strings.Lines(text) {
				line = strings.TrimPrefix(commentPattern.ReplaceAllString(strings.TrimRight(line, "\n"), ""), "$ ")
				if rest, ours := strings.CutPrefix(strings.TrimSpace(line), "epaxos "); ours {
					checkCommand(t, b.String(), rest, checked)
				}
			}
		}
		content, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, match := range inline.FindAllStringSubmatch(string(content), -1) {
			checkCommand(t, filepath.Base(page), match[1], checked)
		}
	}
	if len(checked) < 20 {
		t.Errorf("only %d commands are documented", len(checked))
	}
}

// checkCommand runs a command line with --help.
func checkCommand(t *testing.T, where, text string, checked map[string]bool) {
	t.Helper()
	text, next, _ := strings.Cut(strings.ReplaceAll(text, `\|`, "|"), " | ") // tables escape a pipe
	if next, ours := strings.CutPrefix(next, "epaxos "); ours {
		checkCommand(t, where, next, checked)
	}
	var words []string
	for word := range strings.FieldsSeq(text) {
		if strings.ContainsAny(word, "…<>") || word == "--" {
			break
		}
		words = append(words, strings.Trim(word, "'\"[]"))
	}
	if key := strings.Join(words, " "); checked[key] {
		return
	} else {
		checked[key] = true
	}
	out, err := exec.Command(binary, append(words, "--help")...).CombinedOutput()
	if err != nil {
		t.Errorf("%s: epaxos %s: %v\n%.300s", where, text, err, out)
		return
	}
	// An unknown subcommand prints the help of its group.
	usage := "epaxos"
	for _, word := range words {
		if strings.HasPrefix(word, "-") || word != strings.ToLower(word) {
			break
		}
		usage += " " + word
	}
	if strings.Contains(string(out), "Available Commands:") && !strings.Contains(string(out), usage+" ") {
		t.Errorf("%s: epaxos %s: the command does not exist", where, text)
	}
}

// TestDocumentedTargets checks that documented make targets and tests exist.
func TestDocumentedTargets(t *testing.T) {
	t.Parallel()
	makefile, err := os.ReadFile(filepath.Join(root, "Makefile"))
	require.NoError(t, err)
	target := regexp.MustCompile("(?m)(?:^|`|\\$ )make ([a-z][a-z -]*[a-z])")
	test := regexp.MustCompile(`go test (\./\S+) .*-run '?(Test\w+)`)
	found := 0
	for _, page := range documentPaths(t) {
		content, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, match := range target.FindAllStringSubmatch(string(content), -1) {
			for name := range strings.FieldsSeq(match[1]) {
				found++
				if !regexp.MustCompile(`(?m)^` + name + `:`).Match(makefile) {
					t.Errorf("%s: make %s: the target does not exist", filepath.Base(page), name)
				}
			}
		}
		for _, match := range test.FindAllStringSubmatch(string(content), -1) {
			found++
			if !hasTest(t, filepath.Join(root, match[1]), match[2]) {
				t.Errorf("%s: %s: no test name begins with %s", filepath.Base(page), match[1], match[2])
			}
		}
	}
	if found < 20 {
		t.Errorf("only %d targets and tests are documented", found)
	}
}

func hasTest(t *testing.T, dir, name string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	require.NoError(t, err)
	return slices.ContainsFunc(files, func(file string) bool {
		content, err := os.ReadFile(file)
		return err == nil && strings.Contains(string(content), "\nfunc "+name)
	})
}

// TestBashCompletes checks that the completion script works in bash. The script below defines the functions of
// bash-completion that it needs.
func TestBashCompletes(t *testing.T) {
	t.Parallel()
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("bash is not installed")
	}
	const script = `
_get_comp_words_by_ref() {
	words=("${COMP_WORDS[@]}"); cword=$COMP_CWORD; cur=${words[cword]}; prev=${words[cword-1]}
}
compopt() { :; }
source <("$0" completion bash)
COMP_WORDS=("$0" "$@"); COMP_CWORD=$#; COMP_LINE="${COMP_WORDS[*]}"; COMP_POINT=${#COMP_LINE}; COMP_TYPE=9
__start_epaxos
printf '%s\n' "${COMPREPLY[@]}"`
	for _, c := range []struct{ words, want string }{
		{"sess", "session"}, {"session cl", "close"}, {"experiment fam", "family"}, {"get k --consistency st", "stale"},
		{"get k --consi", "--consistency"},
	} {
		out, err := exec.Command(bash, append([]string{"-c", script, binary}, strings.Fields(c.words)...)...).Output()
		if got := strings.TrimSpace(string(out)); err != nil || got != c.want {
			t.Errorf("epaxos %s: completed to %q, %v, want %s", c.words, got, err, c.want)
		}
	}
}

// TestEveryPackageIsExplained checks that docs/internals/architecture.md says what each package is for.
func TestEveryPackageIsExplained(t *testing.T) {
	t.Parallel()
	content, err := os.ReadFile(filepath.Join(root, "docs", "internals", "architecture.md"))
	require.NoError(t, err)
	for _, pattern := range []string{"*", "internal/*", "experiments/*", "verification/*"} {
		files, err := filepath.Glob(filepath.Join(root, pattern, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s: %d files, %v", pattern, len(files), err)
		}
		for _, file := range files {
			name, err := filepath.Rel(root, filepath.Dir(file))
			require.NoError(t, err)
			if !bytes.Contains(content, []byte("`"+filepath.ToSlash(name)+"`")) {
				t.Errorf("docs/internals/architecture.md does not say what %s is for", name)
			}
		}
	}
}

// TestDocumentedExitCodes checks that operations.md and the program's help describe the exit codes in the same words.
func TestDocumentedExitCodes(t *testing.T) {
	t.Parallel()
	help, err := exec.Command(binary, "--help").Output()
	require.NoError(t, err)
	page, err := os.ReadFile(filepath.Join(root, "docs", "operations.md"))
	require.NoError(t, err)
	codes := regexp.MustCompile(`(?m)^  (\d+)  (.+)$`).FindAllStringSubmatch(string(help), -1)
	if len(codes) < 6 {
		t.Fatalf("only %d exit codes in\n%s", len(codes), help)
	}
	for _, code := range codes {
		if row := fmt.Sprintf("| %s | %s |\n", code[1], code[2]); !strings.Contains(string(page), row) {
			t.Errorf("docs/operations.md does not contain %s", row)
		}
	}
}

// implicitImports are those that Go code in documents may use without an import.
var implicitImports = map[string]string{
	"context": "context", "errors": "errors", "expvar": "expvar", "fmt": "fmt", "log": "log", "slog": "log/slog",
	"time":    "time",
	"clients": "clients", "profile": "clients/profile", "recipes": "clients/recipes", "server": "server",
	"execution": "execution", "epaxos": "epaxos",
}

// TestDocumentedGo compiles the Go code in all documents. Blocks without a package clause become the body of a function
// that has a ctx and a client, and returns an error. Those of one document that have a package clause form one package.
func TestDocumentedGo(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	replace := map[string]string{}
	var places, packages []string
	for pageNumber, page := range documentPaths(t) {
		for _, b := range codeBlocks(t, page) {
			if b.language != "go" {
				continue
			}
			file := filepath.Join(dir, fmt.Sprintf("%d.go", len(places)))
			require.NoError(t, os.WriteFile(file, []byte(wrapInProgram(strings.Join(b.lines, "\n"))), 0o600))
			name := fmt.Sprint("./documented/", len(places))
			if strings.HasPrefix(b.lines[0], "package ") {
				name = fmt.Sprint("./documented/page", pageNumber)
			}
			packageDir, err := filepath.Abs(name)
			require.NoError(t, err)
			replace[filepath.Join(packageDir, filepath.Base(file))] = file
			places, packages = append(places, fmt.Sprintf("%s is %v", filepath.Base(file), &b)), append(packages, name)
		}
	}
	if len(places) == 0 {
		t.Fatal("no page has any Go code")
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	file := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(file, overlay, 0o600))
	args := append([]string{"build", "-overlay", file}, packages...)
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		t.Errorf("%v: %s\n%s", err, out, strings.Join(places, "\n"))
	}
}

// wrapInProgram returns a complete Go file for a block.
func wrapInProgram(text string) string {
	if strings.HasPrefix(text, "package ") {
		return text
	}
	text = "func block(ctx context.Context, client *clients.Client) error {\n" + text + "\nreturn nil\n}\n"
	return withImports("documented", text)
}

// withImports returns a Go file with some declarations, and the implicit imports that they use.
func withImports(packageName, text string) string {
	var imports []string
	for name, path := range implicitImports {
		if !regexp.MustCompile(`\b` + name + `\.`).MatchString(text) {
			continue
		}
		if _, err := os.Stat(filepath.Join(root, path)); err == nil {
			path = "github.com/epaxos/epaxos/" + path
		}
		imports = append(imports, fmt.Sprintf("%q", path))
	}
	slices.Sort(imports)
	return fmt.Sprintf("package %s\n\nimport (\n%s\n)\n\n%s", packageName, strings.Join(imports, "\n"), text)
}
