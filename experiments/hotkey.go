package experiments

import (
	"fmt"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/workload"
)

var hotKeyExperiment = experiment{
	name: "hot-key", summary: "All clients use one key: adds, which commute, and puts, with and without batching",
	title: "One hot key",
	method: fmt.Sprintf("Adds commute, so they should be as fast on one key as on separate keys. Puts wait for each "+
		"other. Without homes, two settings matter: how many commands a replica has in flight on a key, and whether it "+
		"combines waiting requests. With at most M commands in flight on each of n replicas, a cycle has at most n × M "+
		"commands. Without a limit, it can grow forever. The open loop has %d requests per second in each region.",
		hotOpenLoopRate),
	defaults: Options{Protocols: "epaxos,multipaxos,epaxos-plain,multipaxos-early", Load: "closed:20"},
	points:   hotKeyPoints, report: hotKeyReport,
}

const (
	hotAddsOwnKeys  = "Adds to own keys"
	hotAdds         = "Adds to one key"
	hotPutsOwnKeys  = "Puts to own keys"
	hotPuts         = "Puts to one key"
	hotPutsOpenLoop = "Puts to one key, open loop"
)

// unlimitedWindow is a value of Tuning.Window, the limit of commands in flight on a key, that no run reaches.
const unlimitedWindow = 1 << 20

// hotTunings vary the number of commands on a key that can be in flight, and whether waiting requests are batched. This
// only matters if several replicas lead commands on the key, so only plain EPaxos runs with them.
var hotTunings = []struct {
	name   string
	tuning measure.Tuning
}{
	{"1 batch in flight", measure.Tuning{Window: 1}},
	{"1 put in flight", measure.Tuning{Window: 1, Gather: 1}},
	{"16 puts in flight", measure.Tuning{Window: 16, Gather: 1}},
	{"no limit", measure.Tuning{Window: unlimitedWindow}},
}

// hotOpenLoopRate is the request rate of each region in the open loop.
const hotOpenLoopRate = 50

func hotKeyPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		load := p.Workload.Load
		for _, w := range []workload.Spec{
			{Name: hotAddsOwnKeys, Load: load, AddPercent: 100},
			{Name: hotAdds, Load: load, AddPercent: 100, ConflictPercent: 100},
			{Name: hotPutsOwnKeys, Load: load, WritePercent: 100},
			{Name: hotPuts, Load: load, WritePercent: 100, ConflictPercent: 100},
			{Name: hotPutsOpenLoop, Load: workload.Load{Rate: hotOpenLoopRate}, WritePercent: 100, ConflictPercent: 100},
		} {
			w.ValueBytes = o.ValueBytes
			p.Workload = w
			points = append(points, p)
			if !p.Protocol.NoHomes || w.Name != hotPuts && w.Name != hotPutsOpenLoop {
				continue
			}
			for _, t := range hotTunings {
				tuned := p
				tuned.Tuning, tuned.Protocol.Title = t.tuning, p.Protocol.Title+", "+t.name
				points = append(points, tuned)
			}
		}
	})
	return points, err
}

func hotKeyReport(c comparison) report.Report {
	page := c.casesReport("hot-key", "Response times on one hot key", workloadName)
	for i := range page.Figures[0].Legend {
		page.Figures[0].Legend[i].Note = "" // the names need the room
	}
	page.Tables = append(page.Tables, c.dependencyTable("case", workloadName))
	return page
}
