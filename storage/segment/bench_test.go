package segment_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/epaxos/epaxos/storage/segment"
)

// BenchmarkAppend measures the log in the long run, when old segments are being reused. It is compared with the
// minimum that any log requires: a write to an existing part of a file, and fdatasync. We alternate between both,
// because the speed of a disk varies.
func BenchmarkAppend(b *testing.B) {
	for _, size := range []int{100, 4 << 10, 100 << 10} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			dir := b.TempDir()
			l := create(b, segment.Options{Dir: filepath.Join(dir, "log")})
			defer closeLog(b, l)
			write := rawFileWriter(b, filepath.Join(dir, "raw"))
			body := make([]byte, size)
			var appended, raw []time.Duration
			for b.Loop() {
				start := time.Now()
				n, err := l.Append(0, body)
				if err == nil {
					err = l.Drop(n - min(n, 10))
				}
				if err != nil {
					b.Fatal(err)
				}
				between := time.Now()
				write(body)
				appended, raw = append(appended, between.Sub(start)), append(raw, time.Since(between))
			}
			for _, part := range []float64{0.5, 0.99} {
				a, r := quantile(appended, part), quantile(raw, part)
				b.ReportMetric(a, fmt.Sprintf("p%.0f-µs", part*100))
				b.ReportMetric(r, fmt.Sprintf("raw-p%.0f-µs", part*100))
			}
			b.ReportMetric(0, "ns/op") // the sum of both
		})
	}
}

func quantile(all []time.Duration, part float64) float64 {
	slices.Sort(all)
	return float64(all[int(part*float64(len(all)))].Nanoseconds()) / 1000
}

func rawFileWriter(b *testing.B, path string) func([]byte) {
	file, err := os.Create(path)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = file.Close() })
	const size = 32 << 20
	if _, err := file.Write(make([]byte, size)); err != nil {
		b.Fatal(err)
	}
	if err := file.Sync(); err != nil {
		b.Fatal(err)
	}
	at := 0
	return func(body []byte) {
		if at+len(body) > size {
			at = 0
		}
		if _, err := file.WriteAt(body, int64(at)); err != nil {
			b.Fatal(err)
		}
		if err := segment.SyncData(file); err != nil {
			b.Fatal(err)
		}
		at += len(body)
	}
}
