package process

import (
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// scenarioTimeout limits each scenario. Only a scenario that hangs reaches it.
const scenarioTimeout = 3 * time.Minute

// binary is the path of the production binary.
var binary string

func init() {
	flag.StringVar(&binary, "program", "", "test the program at this absolute path instead of building it")
}

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == heavyCommand {
		heavyMain(os.Args[2])
		os.Exit(0)
	}
	os.Exit(testMain(m))
}

func testMain(m *testing.M) int {
	// If the tests run under nohup, the processes that we start would otherwise ignore SIGHUP.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	flag.Parse()
	_ = flag.Set("test.parallel", "4") // the tests mostly wait
	if binary != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "epaxos-process-*")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "epaxos")
	args := []string{"build", "-o", binary}
	if raceDetector { // build with -race too, so that the race detector also checks the replicas
		args = append(args, "-race")
	}
	build := exec.Command("go", append(args, "github.com/epaxos/epaxos/cmd/epaxos")...)
	if output, err := build.CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "build the binary: %v\n%s", err, output)
		return 1
	}
	return m.Run()
}

// orExit ends the process after an error that no test expects.
func orExit[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
