package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Stdio is the file name that stands for standard input or output.
const Stdio = "-"

// Open opens a file for reading, or standard input for Stdio.
func (env *Env) Open(name string) (io.ReadCloser, error) {
	if name == Stdio {
		return io.NopCloser(env.Stdin), nil
	}
	return os.Open(name)
}

// DecodeByBOM decodes a text that begins with a byte order mark, as programs on Windows write it. Other bytes are
// unchanged.
func DecodeByBOM(in io.Reader) io.Reader {
	return transform.NewReader(in, unicode.BOMOverride(transform.Nop))
}

// TTLFlag is the value of a flag --ttl. It refuses a time outside of its limits.
type TTLFlag struct{ TTL, Min, Max time.Duration }

// Type implements pflag.Value.
func (f *TTLFlag) Type() string { return "duration" }

func (f *TTLFlag) String() string { return Choose(f.TTL == 0, "", f.TTL.String()) }

// Set implements pflag.Value.
func (f *TTLFlag) Set(text string) error {
	ttl, err := time.ParseDuration(text)
	if err != nil || ttl < f.Min || ttl > f.Max {
		return fmt.Errorf("must be at least %v and at most %s, with a unit, such as 30s or 10m", f.Min,
			strings.TrimSuffix(f.Max.String(), "0m0s"))
	}
	f.TTL = ttl
	return nil
}

// OneArg accepts one argument that check accepts, so that a wrong one is refused before the command connects.
func OneArg(check func(string) error) cobra.PositionalArgs {
	return cobra.MatchAll(cobra.ExactArgs(1), func(_ *cobra.Command, args []string) error { return check(args[0]) })
}

// WarnAboutPrefix prints a warning if a prefix looks like a pattern or a list. Both are valid prefixes.
func (c *ClientFlags) WarnAboutPrefix(prefix string) {
	switch {
	case strings.Contains(prefix, "*"):
		c.Warn(fmt.Sprintf("the prefix %q is no pattern: it only matches keys that contain this *", prefix))
	case strings.Contains(prefix, ","):
		c.Warn(fmt.Sprintf("the prefix %q is no list: it only matches keys that contain this comma", prefix))
	}
}
