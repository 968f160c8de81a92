// Package progress tells people how far a long task has come, and how long it still needs. A task that ends within the
// first interval reports nothing.
package progress

import (
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"
)

// Interval is the time between two reports.
const Interval = 2 * time.Second

// Meter counts the work of one task. Only one goroutine may call Add and WorkDone.
type Meter struct {
	report   func(line string)
	describe func(done int64, perSecond float64) string

	workDone          int64
	began, reportedAt time.Time

	total     atomic.Int64 // 0 while it is unknown
	inputFile atomic.Pointer[inputFile]
}

// NewKeyMeter returns a meter that counts keys.
func NewKeyMeter(report func(line string)) *Meter {
	return newMeter(report, func(done int64, perSecond float64) string {
		return fmt.Sprintf("%d keys so far, %.0f per second", done, perSecond)
	})
}

// NewByteMeter returns a meter that counts bytes. Its lines begin with a task, such as "checking the backup".
func NewByteMeter(task string, report func(line string)) *Meter {
	return newMeter(report, func(done int64, perSecond float64) string {
		return fmt.Sprintf("%s: %d MiB so far, %.1f MiB per second", task, done>>20, perSecond/(1<<20))
	})
}

func newMeter(report func(string), describe func(int64, float64) string) *Meter {
	now := time.Now()
	return &Meter{report: report, describe: describe, began: now, reportedAt: now}
}

// LinePrinter returns a function that reports to a writer.
func LinePrinter(out io.Writer) func(line string) {
	return func(line string) { fmt.Fprintln(out, line) }
}

// SetTotal sets an estimate of WorkDone at the end. Any goroutine may call it.
func (m *Meter) SetTotal(total int64) { m.total.Store(total) }

// WorkDone returns the sum of all calls of Add.
func (m *Meter) WorkDone() int64 { return m.workDone }

// Add counts work, and reports if that is due.
func (m *Meter) Add(work int) {
	m.workDone += int64(work)
	now := time.Now()
	if now.Sub(m.reportedAt) < Interval {
		return
	}
	m.reportedAt = now
	took := now.Sub(m.began)
	line := m.describe(m.workDone, float64(m.workDone)/took.Seconds())
	if part := m.finishedFraction(); part > 0 && part < 1 {
		left := time.Duration(float64(took) * (1 - part) / part)
		line += fmt.Sprintf(", about %v left", max(left.Round(time.Second), time.Second))
	}
	m.report(line)
}

// finishedFraction returns the fraction of the task that is done, from 0 to 1, or 0 if that is unknown.
func (m *Meter) finishedFraction() float64 {
	if in := m.inputFile.Load(); in != nil {
		return float64(in.readBytes.Load()) / float64(in.fileBytes)
	}
	if total := m.total.Load(); total > 0 {
		return float64(m.workDone) / float64(total)
	}
	return 0
}

// inputFile is a file that a task reads from its beginning to its end.
type inputFile struct {
	io.Reader
	fileBytes int64
	readBytes atomic.Int64
}

func (in *inputFile) Read(p []byte) (int, error) {
	n, err := in.Reader.Read(p)
	in.readBytes.Add(int64(n))
	return n, err
}

// TrackReader returns a reader that replaces in. If that is a regular file, the part that has been read tells the meter
// how much is left. Any goroutine may read.
func (m *Meter) TrackReader(in io.Reader) io.Reader {
	file, ok := in.(*os.File)
	if !ok {
		return in
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return in
	}
	followed := &inputFile{Reader: in, fileBytes: info.Size()}
	m.inputFile.Store(followed)
	return followed
}

// Write counts bytes, so that a meter can be a part of io.MultiWriter.
func (m *Meter) Write(p []byte) (int, error) {
	m.Add(len(p))
	return len(p), nil
}

// Reader returns a reader that reports the progress of a task which reads all of in.
func Reader(in io.Reader, task string, report func(line string)) io.Reader {
	m := NewByteMeter(task, report)
	return io.TeeReader(m.TrackReader(in), m)
}
