package prompt

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/verification/poll"
)

// openPTY opens a pseudoterminal. Use keyboard to type in terminal.
func openPTY(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip("pseudoterminals are not available:", err)
	}
	t.Cleanup(func() { keyboard.Close() })
	fd := int(keyboard.Fd())
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Skip("the terminal cannot be unlocked:", err)
	}
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	require.NoError(t, err)
	require.NoError(t, unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 40}))
	terminal, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip("the terminal cannot be opened:", err)
	}
	t.Cleanup(func() { terminal.Close() })
	return keyboard, terminal
}

var childFlag = flag.Bool("child", false, "run as the child process of TestRealTerminal")

// terminalMode returns the mode of a terminal, and whether it passes Ctrl-C on as a key.
func terminalMode(t *testing.T, terminal *os.File) (mode unix.Termios, raw bool) {
	t.Helper()
	current, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
	require.NoError(t, err)
	return *current, current.Lflag&(unix.ICANON|unix.ISIG|unix.ECHO) == 0
}

// reportLines reads lines from the terminal, and prints each result to standard error. "txn" has a continuation.
func reportLines(t *testing.T) {
	before, _ := terminalMode(t, os.Stdin)
	terminal, err := OpenTerminal(&History{}, testCompleter)
	require.NoError(t, err)
	defer terminal.Close()
	for line := ""; err == nil || errors.Is(err, ErrInterrupted); {
		if line == "txn" {
			line, err = terminal.ReadContinuation("... ")
		} else {
			line, err = terminal.ReadLine("> ")
		}
		if after, _ := terminalMode(t, os.Stdin); after != before {
			err = errors.New("the terminal is not restored")
		}
		if err != nil {
			line = err.Error()
		}
		fmt.Fprintln(os.Stderr, line)
	}
}

// TestRealTerminal types into a terminal of the kernel, which must be in raw mode only while a line is being read.
// The editor only supports standard input, so it runs in a child process.
func TestRealTerminal(t *testing.T) {
	if *childFlag {
		reportLines(t)
		return
	}
	keyboard, terminal := openPTY(t)
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=TestRealTerminal", "-test.timeout=2m", "-child")
	child.Stdin, child.Stdout, child.Env = terminal, terminal, append(os.Environ(), "TERM=xterm")
	stderr, err := child.StderrPipe()
	err = errors.Join(err, child.Start())
	require.NoError(t, err)
	results := bufio.NewScanner(stderr)
	const ctrlC, ctrlD, previous, search = "\x03", "\x04", "\x10", "\x12"
	for _, c := range []struct{ name, typed, want string }{
		{"completion", "ra\ta\r", "range a"},
		{"interrupt", "get" + ctrlC, "interrupted"},
		{"leading space", " secret\r", " secret"},
		{"neither is in the history", previous + "\r", "range a"},
		{"first line", "txn\r", "txn"},
		{"a continuation is not completed", "ra\tx\r", "rax"},
		{"the search does not find it", search + "ra\r", "range a"},
		{"end", ctrlD, "EOF"},
	} {
		poll.Until(t, "raw mode", func() (unix.Termios, bool) { return terminalMode(t, terminal) })
		if _, err := keyboard.WriteString(c.typed); err != nil {
			t.Fatal(err)
		}
		if !results.Scan() || results.Text() != c.want {
			t.Fatalf("%s: %q, want %q", c.name, results.Text(), c.want)
		}
	}
	if err := child.Wait(); err != nil {
		t.Error(err)
	}
}
