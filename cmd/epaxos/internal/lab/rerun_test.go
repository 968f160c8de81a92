package lab

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments"
	"github.com/epaxos/epaxos/experiments/rtt"
	"github.com/epaxos/epaxos/experiments/wan"
)

const recordOfLoss = `{"round_trips": {"sites": ["A"], "rtt_ms": [[0]]}, "command": ["epaxos", "experiment", "loss"`

var invalidRecords = map[string]string{
	`[{"experiment": "loss"}]`:                              "need the run.json",
	`{"experiment": "loss"}`:                                "there is no command",
	`{"experiment": "bench"}`:                               "use epaxos bench",
	recordOfLoss + `, "--warp=9"]}`:                         "unknown flag: --warp",
	recordOfLoss + `, "seed=2"]}`:                           `"seed=2" is not a flag`,
	strings.Replace(recordOfLoss, "loss", "gain", 1) + "]}": `"gain" is unknown`,
	strings.Replace(recordOfLoss, "[0]", "", 1) + "]}":      "round_trips: 0 rows",
}

func TestReadRecordNamesTheCause(t *testing.T) {
	for text, want := range invalidRecords {
		_, _, err := readRunJSON(strings.NewReader(text))
		require.ErrorContains(t, err, want, text)
	}
}

// TestRecordKeepsAllFlags sets random flags of each experiment.
func TestRecordKeepsAllFlags(t *testing.T) {
	for seed := range uint64(100) {
		random, names := rand.New(rand.NewPCG(seed, 0)), experiments.Names()
		name, flags := names[random.IntN(len(names))], pflag.NewFlagSet("", pflag.ContinueOnError)
		want, err := newExperiment(name, flags)
		require.NoError(t, err)
		flags.VisitAll(func(f *pflag.Flag) {
			n := random.IntN(1000)
			values := map[string]string{
				"string": fmt.Sprintf(`-a "b", c=%d`, n), "bool": "true", "duration": fmt.Sprint(n, ".5ms"),
				"float64": fmt.Sprint(float64(n) / 7), "int": fmt.Sprint(n), "uint64": fmt.Sprint(random.Uint64()),
			}
			if n%2 == 0 {
				require.NoError(t, flags.Set(f.Name, values[f.Value.Type()]))
			}
		})
		want.options.RoundTrips = &wan.Profile{Sites: []string{"A", "B"}, RTT: [][]float64{{0, 0.1}, {0.1, 0}}}
		text, err := json.Marshal(experiments.Record{
			Command: commandLine("epaxos experiment "+name, flags), RoundTrips: new(rtt.TableOf(*want.options.RoundTrips)),
		})
		require.NoError(t, err)
		got, _, err := readRunJSON(strings.NewReader("\ufeff" + string(text)))
		require.NoError(t, err, "seed %d", seed)
		require.Equal(t, want.options, got.options, "seed %d", seed)
		require.Equal(t, want.flagTexts, got.flagTexts, "seed %d", seed)
	}
}

func FuzzReadRecord(f *testing.F) {
	f.Add(recordOfLoss + `, "--seed=2"]}`)
	for text := range invalidRecords {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if e, _, err := readRunJSON(strings.NewReader(text)); err == nil {
			require.NoError(t, e.options.RoundTrips.Validate())
		}
	})
}
