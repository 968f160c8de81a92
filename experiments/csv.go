package experiments

import (
	"encoding/csv"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/experiments/measure"
)

// CSV returns one line for each run and region, and one with region "all" for each run. The columns are those of the
// JSON, without distributions and time lines. A cell is empty if its value was not measured for its line.
func CSV(results []measure.Result) string {
	names, _ := csvCells(measure.Result{})
	rows := [][]string{slices.Concat([]string{"region"}, names, []string{"longest_gap_ms", "run"})}
	for i := range results {
		_, cells := csvCells(results[i])
		addRow := func(region string, gap float64) {
			rows = append(rows, slices.Concat([]string{csvText(region)}, cells, []string{formatFloat(gap), fmt.Sprint(i + 1)}))
		}
		addRow("all", worstGap(&results[i]))
		for _, region := range results[i].Regions {
			ownNames, own := csvCells(region.Totals)
			measurements := cells[slices.Index(names, ownNames[0]):] // the parameters come first, and then the totals
			clear(measurements)
			copy(measurements, own)
			addRow(region.Site, region.LongestGapMS)
		}
	}
	var b strings.Builder
	_ = csv.NewWriter(&b).WriteAll(rows) // a Builder never fails
	return b.String()
}

// requestsCSV returns one line for each measured request. Its run is that of the same column of CSV.
func requestsCSV(results []measure.Result) string {
	var b strings.Builder
	w := csv.NewWriter(&b) // a Builder never fails
	_ = w.Write([]string{"run", "protocol", "region", "kind", "sent_ms", "outcome", "latency_ms"})
	for i := range results {
		for _, r := range results[i].Requests {
			kind, latency := "write", ""
			if r.IsRead {
				kind = "read"
			}
			if r.Outcome == measure.Answered {
				latency = formatFloat(measure.Millis(r.Latency))
			}
			_ = w.Write([]string{
				strconv.Itoa(i + 1), results[i].Protocol, csvText(r.Site), kind, formatFloat(measure.Millis(r.SentAt)),
				r.Outcome.String(), latency,
			})
		}
	}
	w.Flush()
	return b.String()
}

// csvCells returns the JSON names and the values of all fields of a struct that are not lists.
func csvCells(record any) (names, cells []string) {
	v := reflect.ValueOf(record)
	for _, f := range reflect.VisibleFields(v.Type()) {
		name, value := f.Tag.Get("json"), v.FieldByIndex(f.Index)
		if name == "" || name == "-" || f.Type.Kind() == reflect.Slice {
			continue
		}
		latency, isLatency := value.Interface().(measure.Latency)
		if !isLatency {
			names, cells = append(names, name), append(cells, csvCell(value))
			continue
		}
		statistics, values := csvCells(latency)
		for _, statistic := range statistics {
			names = append(names, strings.TrimSuffix(name, "ms")+statistic+"_ms")
		}
		if latency.Count == 0 {
			clear(values)
		}
		cells = append(cells, values...)
	}
	return names, cells
}

func csvCell(v reflect.Value) string {
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			return ""
		}
		return csvCell(v.Elem())
	case reflect.Float64:
		return formatFloat(v.Float())
	case reflect.String:
		return csvText(v.String())
	default:
		return fmt.Sprint(v.Interface())
	}
}

// csvText keeps spreadsheets from taking a text for a formula, which quotes do not prevent.
func csvText(text string) string {
	if strings.IndexAny(strings.TrimSpace(text), "=+-@") == 0 {
		return "'" + text
	}
	return text
}

func formatFloat(v float64) string { return strconv.FormatFloat(v, 'f', -1, 64) }
