package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/epaxos/epaxos/verification/poll"
)

// tofuResources makes "tofu apply" create the file "applying", and then wait for the file "continue".
const tofuResources = `
resource "terraform_data" "shop" {
  input = "open"
  provisioner "local-exec" { command = "touch applying; while [ -e applying ] && [ ! -e continue ]; do sleep 0.1; done" }
}
output "shop" { value = terraform_data.shop.output }
`

// TestConsulOpenTofu checks that two regions share a state, and that only one can change it at a time. It uses the
// configuration in docs/agent.md.
func TestConsulOpenTofu(t *testing.T) {
	skipUnlessLong(t)
	requireCommand(t, "tofu", "version")
	t.Parallel()
	regions := startConsulRegions(t, "tofu/")
	wantOutput := func(dir, args, want string) {
		tofu := exec.CommandContext(t.Context(), "tofu", strings.Fields(args)...)
		tofu.Dir = dir
		if output, err := tofu.CombinedOutput(); !strings.Contains(string(output), want) {
			t.Errorf("tofu %s: %v\n%s\nwant %q", args, err, output, want)
		}
	}
	dirs := []string{t.TempDir(), t.TempDir()}
	for i, dir := range dirs {
		writeDocumentedConfig(t, filepath.Join(dir, "backend.tf"), "OpenTofu", "127.0.0.1:8500", regions.agents[i].addr)
		check(t, os.WriteFile(filepath.Join(dir, "main.tf"), []byte(tofuResources), 0o644))
		wantOutput(dir, "init", "successfully initialized")
	}
	var applying sync.WaitGroup
	applying.Go(func() { wantOutput(dirs[0], "apply -auto-approve", "1 added") })
	poll.Until(t, "the first region to apply", func() (any, bool) {
		_, err := os.Stat(filepath.Join(dirs[0], "applying"))
		return err, err == nil
	})
	wantOutput(dirs[1], "plan", "Error acquiring the state lock")
	check(t, os.WriteFile(filepath.Join(dirs[0], "continue"), nil, 0o644))
	applying.Wait()
	wantOutput(dirs[1], "output -raw shop", "open")
	wantOutput(dirs[1], "destroy -auto-approve", "1 destroyed")
}
