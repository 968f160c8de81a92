package experiments

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
)

// progressBar shows on the terminal how many runs have finished.
type progressBar struct {
	out       io.Writer
	runCount  int
	doneCount int
	startedAt time.Time
}

func newProgressBar(out io.Writer, total int) *progressBar {
	return &progressBar{out: out, runCount: total, startedAt: time.Now()}
}

const progressWidth = 30

func (p *progressBar) advance(point *measure.Point) {
	p.doneCount++
	if p.out == nil {
		return
	}
	filled := progressWidth * p.doneCount / p.runCount
	fmt.Fprintf(p.out, "\r[%s%s] %d of %d runs, %.0f s  %-32s", strings.Repeat("#", filled),
		strings.Repeat(".", progressWidth-filled), p.doneCount, p.runCount, time.Since(p.startedAt).Seconds(),
		point.Protocol.Title)
}

func (p *progressBar) finish() {
	if p.out != nil {
		fmt.Fprintln(p.out)
	}
}
