package erasure

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent/httpapi"
)

// Each kind of request and each HTTP path must meet a purge. We take both from the product, so a new one fails here.

const moduleRoot = "../../../.."

// kindsWithoutProbe are the requests that no step or probe sends, with the reason.
var kindsWithoutProbe = map[string]string{
	"ControlPurge":             "it is the purge",
	"RequestConfirmPurge":      "it is a part of the purge",
	"RequestPurgeHistory":      "it is a part of the purge of all keys, and has no result",
	"ControlPurgeStep":         "it is the purge of an older client, and has no result",
	"RequestPing":              "it has no result",
	"ControlReconfigure":       "its result is the members, which the status has, too",
	"ControlRaiseFloor":        "only replicas send it",
	"ControlCollectTombstones": "only replicas send it",
	"ControlExpire":            "only replicas send it",
	"ControlProgram":           "only replicas send it",
	"ControlSweep":             "only replicas send it",
	"OpTakeJob":                "only workers for format level 4 send it; it moves a job like OpMoveJob",
	"SessionExpire":            "only replicas send it",
}

func TestEachKindOfRequestHasAProbe(t *testing.T) {
	covered := append(slices.Collect(maps.Keys(kindsWithoutProbe)), "SessionSettle") // see settleRequests
	for _, s := range steps {
		covered = append(covered, strings.Fields(s.kinds)...)
	}
	for _, p := range probes {
		covered = append(covered, strings.Fields(p.kinds)...)
	}
	slices.Sort(covered)
	require.ElementsMatch(t, constantsOf(t, "RequestKind", "ControlKind", "SessionOpKind", "OpKind"), slices.Compact(covered),
		"add a step or a probe that sends each new kind of request, and name the kind there")
}

// constantsOf returns the constants of some enumerations in package wire.
func constantsOf(t *testing.T, types ...string) (names []string) {
	for _, path := range must(filepath.Glob(moduleRoot + "/internal/wire/*.go"))(t) {
		for _, declaration := range must(parser.ParseFile(token.NewFileSet(), path, nil, 0))(t).Decls {
			block, ok := declaration.(*ast.GenDecl)
			if !ok || block.Tok != token.CONST {
				continue
			}
			isWanted := false
			for _, spec := range block.Specs {
				constant := spec.(*ast.ValueSpec)
				if len(constant.Values) > 0 { // otherwise, it continues the enumeration
					name, _ := constant.Type.(*ast.Ident)
					isWanted = name != nil && slices.Contains(types, name.Name)
				}
				if isWanted {
					names = append(names, constant.Names[0].Name)
				}
			}
		}
	}
	return names
}

// checkPathsAreUsed fails unless the twin has sent a request to each path of the agent.
func (w *twin) checkPathsAreUsed() {
	response := w.beginHTTP(w.Context(), adminUser, http.MethodGet, httpapi.Prefix+"v1/openapi.json", "", "")
	defer response.Body.Close()
	var document struct{ Paths map[string]json.RawMessage }
	require.NoError(w, json.NewDecoder(response.Body).Decode(&document))
	paths, consulPaths := slices.Collect(maps.Keys(document.Paths)), pathsIn("agent/consul/consul.go", `, "(/v1/[^"]*)", `)
	require.NotEmpty(w, paths)
	require.NotEmpty(w, consulPaths)
	for _, path := range append(paths, consulPaths...) {
		isUsed := w.usedPaths[path]
		for used := range w.usedPaths {
			isUsed = isUsed || strings.HasSuffix(path, "/") && strings.HasPrefix(used, path)
		}
		require.True(w, isUsed, "add a step or a probe that uses the path %s", path)
	}
}

// replicaPaths returns the paths of a replica's own HTTP server, except for profiles.
var replicaPaths = sync.OnceValue(func() []string {
	return pathsIn("server/admin/admin.go", `(?:serve\("|"GET )(/[a-z]+)", `)
})

func TestPathsOfAReplicaAreFound(t *testing.T) {
	require.Subset(t, replicaPaths(), []string{"/metrics", "/slow", "/keys"})
}

// pathsIn returns what the group of a pattern matches in a source file.
func pathsIn(file, pattern string) (paths []string) {
	source, _ := os.ReadFile(filepath.Join(moduleRoot, file)) // the callers fail without paths
	for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(source, -1) {
		paths = append(paths, string(match[1]))
	}
	return paths
}
