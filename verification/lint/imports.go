package lint

import (
	"slices"
	"strconv"
	"strings"
)

// packageRule defines which packages of this module a package can import.
type packageRule struct {
	folder  string
	imports []string
	why     string // the reason and the alternative, for error messages
}

const (
	whyCore = "the protocol must not depend on other packages: declare the small interface that it needs, and let " +
		"replica connect the two"
	whyPure    = "it is deterministic: it may only use types of the core and the wire format"
	whyOpaque  = "storage handles bytes, not instances: encode them in internal/wire, and combine both in replica"
	whyNode    = "the node must run in the simulator: use a small interface for I/O that server implements"
	whyShell   = "the transport moves opaque envelopes: server and replica interpret them"
	whyClients = "applications link the client package: replicas use its server part through a small interface"
	whyCommand = "commands only parse and delegate: use server to run a replica"
	whyLeaf    = "several packages use it, so it should not import others: pass what it needs as arguments"
	whyProcess = "each package is one part of the tests with real processes, which verification/process connects"
	whySim     = "the simulator runs the node on fake time: it must not use sockets, disks or processes"
)

// everything matches all packages of the module.
const everything = "..."

// packageRules lists the allowed imports. They should point to the core (decision record 0001).
var packageRules = []packageRule{
	{"epaxos", nil, whyCore},
	{"deps", []string{"epaxos"}, whyPure},
	{"internal/wire", []string{"epaxos"}, whyPure},
	{"execution", []string{"epaxos", "internal/wire"}, whyPure},
	{"storage", []string{"storage/segment"}, whyOpaque},
	{"storage/segment", nil, whyOpaque},
	{"storage/storetest", []string{"storage"}, whyOpaque},
	{"transport", []string{"epaxos", "internal/wire", "internal/identity", "experiments/wan"}, whyShell},
	{"clients", []string{
		"epaxos", "internal/backup", "internal/wire", "internal/identity", "experiments/wan", "internal/clientproto",
	}, whyClients},
	{"internal/gateway", []string{
		"epaxos", "internal/wire", "internal/identity", "experiments/wan", "clients", "internal/clientproto",
		"internal/share",
	}, whyClients},
	{"clients/profile", []string{"clients", "internal/config", "internal/identity"}, whyClients},
	{"agent/redis", []string{
		"agent", "agent/internal/conns", "agent/internal/memory", "agent/redis/internal/sandbox", "clients",
	}, whyClients},
	{"agent/redis/internal/sandbox", nil, whyLeaf},
	{"clients/recipes", []string{"clients"}, whyClients},
	{"agent", []string{"clients", "clients/profile"}, whyClients},
	{"agent/consul", []string{
		"agent", "agent/internal/conns", "agent/internal/memory", "clients", "internal/httpguard",
	}, whyClients},
	{"agent/internal/conns", []string{"internal/share"}, whyLeaf},
	{"agent/internal/memory", []string{"internal/share"}, whyLeaf},
	{"internal/clientproto", []string{"epaxos", "internal/wire"}, whyLeaf},
	{"internal/identity", []string{"epaxos"}, whyLeaf},
	{"experiments/wan", nil, whyLeaf},
	{"internal/config", []string{"epaxos"}, whyLeaf},
	{"internal/backup", []string{"epaxos", "internal/wire"}, whyLeaf},
	{"internal/bootstrap", []string{
		"clients", "epaxos", "storage", "internal/backup", "internal/config", "internal/identity", "internal/wire",
	}, whyLeaf},
	{"verification/history", []string{"epaxos", "execution", "internal/wire"}, whyLeaf},
	{"internal/share", nil, whyPure},
	{"internal/watch", []string{"epaxos", "execution", "internal/share", "internal/wire"}, whyPure},
	{"replica", []string{
		"epaxos", "deps", "execution", "storage", "internal/share", "internal/wire", "internal/watch",
	}, whyNode},
	{"verification/sim", []string{
		"epaxos", "deps", "execution", "storage", "internal/events", "internal/wire", "replica", "verification/history",
	}, whySim},
	{"experiments/paxos", []string{"epaxos", "execution"}, whyPure},
	{"experiments/workload", []string{"internal/wire"}, whyPure},
	{"experiments", []string{
		"epaxos", "deps", "execution", "internal/events", "internal/wire", "experiments/paxos", "experiments/wan",
		"experiments/workload",
	}, whySim},
	{"experiments/bench", []string{"clients", "internal/wire", "experiments/workload", "experiments"}, whyLeaf},
	{"experiments/loopback", []string{
		"epaxos", "clients", "clients/profile", "execution", "server", "internal/bootstrap", "experiments/wan",
	}, whyLeaf},
	{"experiments/live", []string{everything}, whyLeaf},
	{"verification/process", []string{everything}, whyLeaf},
	{"verification/process/cluster", []string{
		"epaxos", "clients", "clients/profile", "storage", "server", "internal/bootstrap", "internal/config",
		"experiments/wan",
	}, whyProcess},
	{"verification/process/traffic", []string{
		"epaxos", "clients", "server", "internal/wire", "verification/history", "verification/process/cluster",
	}, whyProcess},
	{"verification/process/failure", []string{
		"clients", "server", "experiments/wan", "verification/process/cluster", "verification/process/traffic",
	}, whyProcess},
	{"verification/process/validate", []string{"verification/history", "verification/process/cluster"}, whyProcess},
	{"verification/process/report", []string{"internal/wire", "verification/history"}, whyProcess},
	{"experiments/demo", []string{everything}, whyLeaf},
	{"verification/hostile", []string{"epaxos"}, whyLeaf},
	{"verification/longtest", nil, whyLeaf},
	{"verification/ramdisk", nil, whyLeaf},
	{"internal/prompt", nil, whyLeaf},
	{"internal/hooks", nil, whyLeaf},
	{"internal/version", nil, whyLeaf},
	{"internal/events", nil, whyLeaf},
	{"verification/lint", nil, whyLeaf},
	{"verification/mutants", nil, whyLeaf},
	{"server", []string{everything}, whyShell},
	{"server/admin", []string{"server", "internal/httpguard"}, whyLeaf},
	{"internal/httpguard", nil, whyLeaf},
	{"server/servertest", []string{"clients", "clients/profile", "execution", "server"}, whyLeaf},
	{"cmd/epaxos", []string{
		"epaxos", "execution", "server", "server/admin", "clients", "clients/profile", "clients/recipes",
		"internal/backup", "internal/bootstrap", "internal/config", "internal/hooks",
		"internal/identity", "experiments/wan", "verification/history", "internal/wire", "experiments/demo",
		"experiments", "experiments/live", "internal/prompt", "internal/version", "transport",
		"experiments/bench", "experiments/workload", "agent", "agent/consul", "agent/redis", "internal/httpguard",
	}, whyCommand},
}

// library defines where a third-party library can be imported.
type library struct {
	path  string
	homes []string
	tests []string // additional folders, only for tests
	why   string
}

// libraries lists all third-party libraries that are allowed.
var libraries = []library{
	{"github.com/quic-go/quic-go",
		[]string{"transport", "clients", "internal/gateway", "internal/clientproto"}, []string{"experiments/wan"},
		"its interface changes with each minor release: use transport or clients"},
	{"github.com/vmihailenco/msgpack", []string{"internal/wire", "experiments/paxos"}, nil,
		"its reflection allocates as much as a peer requests: write an encoder and a checked decoder in internal/wire"},
	{"github.com/dgraph-io/badger", []string{"storage"}, nil,
		"use storage.Store, so that it can be replaced"},
	{"google.golang.org/protobuf", []string{"storage"}, nil, "it is only for Badger's manifest: use internal/wire"},
	{"github.com/cespare/xxhash", []string{"storage"}, nil, "use storage.Store.Checksum"},
	{"github.com/spf13/viper", []string{"internal/config"}, nil,
		"use a typed value of config.Config, which is validated"},
	{"github.com/go-viper/mapstructure", []string{"internal/config"}, nil, "use a typed value of config.Config"},
	{"go.yaml.in/yaml", []string{"internal/config"}, nil, "use a typed value of config.Config"},
	{"github.com/spf13/pflag", []string{"internal/config", "cmd/epaxos"}, nil, "only commands have flags: pass arguments"},
	{"github.com/spf13/cobra", []string{"cmd/epaxos"}, nil, "only cmd defines commands: pass arguments"},
	{"github.com/prometheus/client_golang", []string{"server", "server/admin"}, nil,
		"add metrics to server/metrics.go"},
	{"github.com/anishathalye/porcupine", []string{"verification/history"}, nil,
		"use verification/history to record and check operations"},
	{"github.com/HdrHistogram/hdrhistogram-go", []string{"experiments/bench"}, nil,
		"use experiments/bench to measure, or return the durations"},
	{"golang.org/x/sys",
		[]string{"storage", "storage/segment", "transport", "experiments/wan", "cmd/epaxos"}, []string{"internal/prompt"},
		"system calls are only allowed at the edge"},
	{"golang.org/x/net", []string{"transport"}, nil, "only the transport needs more than package net"},
	{"github.com/yuin/gopher-lua", []string{"agent/redis", "agent/redis/internal/sandbox"}, nil,
		"it has no limits of its own: only run the scripts of Redis clients with it, in the sandbox"},
	{"golang.org/x/term", []string{"internal/prompt"}, nil,
		"use internal/prompt, which also works without a terminal"},
	{"github.com/cockroachdb/datadriven", nil, []string{"epaxos", "execution"},
		"it is only for golden scripts of the pure packages"},
	{"pgregory.net/rapid", nil, []string{everything}, "it is only for tests"},
	{"go.uber.org/goleak", nil, []string{everything}, "it is only for tests"},
}

func (c *checker) imports(f goFile) {
	rule, known := ruleOf(f.folder)
	if !known {
		c.add(f.Name, 1, "unknown package",
			"add %s to the import table in verification/lint, with a reason", f.folder)
		return
	}
	for _, spec := range f.syntax.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			continue // the parser has already reported it
		}
		inside, ours := strings.CutPrefix(imported, Module+"/")
		switch {
		case ours:
			// Tests may import any package.
			if !f.test && inside != f.folder && !permits(rule.imports, inside) {
				c.at(f, spec, "import", "%s must not import %s: %s", f.folder, inside, rule.why)
			}
		case strings.Contains(strings.Split(imported, "/")[0], "."):
			if why := misplaced(f, imported); why != "" {
				c.at(f, spec, "library", "%s must not import %s: %s", f.folder, imported, why)
			}
		}
	}
}

// ruleOf returns the rule of a folder. It also applies to packages below a command.
func ruleOf(folder string) (packageRule, bool) {
	for _, rule := range packageRules {
		if folder == rule.folder || strings.HasPrefix(rule.folder, "cmd/") && strings.HasPrefix(folder, rule.folder+"/") {
			return rule, true
		}
	}
	return packageRule{}, false
}

func permits(folders []string, folder string) bool {
	return slices.Contains(folders, folder) || slices.Contains(folders, everything)
}

// misplaced returns the reason if a file is not allowed to import a library, or an empty string.
func misplaced(f goFile, imported string) string {
	rule, known := ruleOf(f.folder)
	for _, lib := range libraries {
		if imported != lib.path && !strings.HasPrefix(imported, lib.path+"/") {
			continue
		}
		if known && permits(lib.homes, rule.folder) || f.test && permits(lib.tests, f.folder) {
			return ""
		}
		return lib.why
	}
	return "it is not an approved library: use the standard library, or propose it in a decision record"
}
