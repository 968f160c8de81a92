package report

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/experiments/measure"
)

// Chart is a line chart.
type Chart struct {
	Title          string
	XLabel, YLabel string // axis labels with units
	LogX           bool
	LogY           bool
	Series         []Series
	Marks          []Mark

	MaxX, MaxY float64 // larger values are not drawn; 0 means no limit
}

// Series is one line. A NaN in Y interrupts it.
type Series struct {
	Name string
	X, Y []float64
}

// Mark is a labeled vertical line.
type Mark struct {
	X    float64
	Text string
}

// Size of a chart and its margins, in SVG units.
const (
	chartWidth, chartHeight = 760.0, 360.0
	marginLeft, marginRight = 64.0, 28.0
	marginTop, marginBottom = 14.0, 48.0
	lineStyleCount          = 10
	markersMax              = 24 // a line with more points has no markers
)

// scale maps values to positions.
type scale struct {
	low, high        float64
	logarithmic      bool
	startPos, endPos float64
	ticks            []float64
}

func (s *scale) position(v float64) float64 {
	low, high := s.low, s.high
	if s.logarithmic {
		v, low, high = math.Log10(max(v, s.low)), math.Log10(s.low), math.Log10(s.high)
	}
	return s.startPos + (v-low)/(high-low)*(s.endPos-s.startPos)
}

// linearScale returns a scale with ticks at round numbers.
func linearScale(low, high, from, to float64) scale {
	if high <= low {
		high = low + 1
	}
	step := math.Pow(10, math.Floor(math.Log10((high-low)/5)))
	for _, factor := range []float64{1, 2, 2.5, 5, 10} {
		if (high-low)/(step*factor) <= 6 {
			step *= factor
			break
		}
	}
	s := scale{low: math.Floor(low/step) * step, high: math.Ceil(high/step) * step, startPos: from, endPos: to}
	for i := 0; s.low+float64(i)*step <= s.high+step/2; i++ {
		s.ticks = append(s.ticks, s.low+float64(i)*step)
	}
	return s
}

// logScale returns a scale with ticks at 1, 2 and 5 times each power of ten, or only at the powers if there are
// many.
func logScale(low, high, from, to float64) scale {
	low = max(low, 1e-6)
	high = max(high, low*2)
	s := scale{logarithmic: true, startPos: from, endPos: to}
	factors := []float64{1, 2, 5}
	if math.Log10(high/low) > 2.5 {
		factors = factors[:1]
	}
	var all []float64
	for power := math.Floor(math.Log10(low)); power <= math.Ceil(math.Log10(high))+1; power++ {
		for _, factor := range factors {
			all = append(all, factor*math.Pow(10, power))
		}
	}
	first, last := 0, len(all)-1
	for first+1 < len(all) && all[first+1] <= low {
		first++
	}
	for last > first+1 && all[last-1] >= high {
		last--
	}
	s.ticks = all[first : last+1]
	s.low, s.high = s.ticks[0], s.ticks[len(s.ticks)-1]
	return s
}

// outlierFactor is the factor by which a series must exceed all others to be cut off.
const outlierFactor = 5

// ClipOutliers limits the axes to the range of most series. If one of them is much larger, all others would look flat.
func (c *Chart) ClipOutliers() {
	c.MaxX = axisLimit(c.Series, func(s *Series) []float64 { return s.X })
	c.MaxY = axisLimit(c.Series, func(s *Series) []float64 { return s.Y })
}

func axisLimit(all []Series, values func(*Series) []float64) float64 {
	var largest []float64
	for i := range all {
		highest := 0.0
		for _, v := range values(&all[i]) {
			if !math.IsNaN(v) {
				highest = max(highest, v)
			}
		}
		largest = append(largest, highest)
	}
	slices.Sort(largest)
	for len(largest) > 1 && largest[len(largest)-1] > outlierFactor*largest[len(largest)-2] {
		largest = largest[:len(largest)-1]
	}
	if len(largest) == 0 {
		return 0
	}
	return largest[len(largest)-1]
}

// scales returns the axes for all visible points.
func (c *Chart) scales() (x, y scale) {
	minX, maxX, minY, maxY := math.Inf(1), math.Inf(-1), math.Inf(1), math.Inf(-1)
	for _, s := range c.Series {
		for i := range s.X {
			if !c.isVisible(&s, i) {
				continue
			}
			minX, maxX = min(minX, s.X[i]), max(maxX, s.X[i])
			minY, maxY = min(minY, s.Y[i]), max(maxY, s.Y[i])
		}
	}
	if minX > maxX {
		minX, maxX, minY, maxY = 0, 1, 0, 1
	}
	bottom, top := chartHeight-marginBottom, marginTop
	if c.LogY {
		y = logScale(minY, maxY, bottom, top)
	} else {
		y = linearScale(min(minY, 0), maxY, bottom, top)
	}
	if c.LogX {
		return logScale(minX, maxX, marginLeft, chartWidth-marginRight), y
	}
	return linearScale(minX, maxX, marginLeft, chartWidth-marginRight), y
}

// isVisible reports whether point i of a series can be drawn: it is a number, within MaxX and MaxY, and positive on a
// logarithmic axis.
func (c *Chart) isVisible(s *Series, i int) bool {
	if c.MaxX > 0 && s.X[i] > c.MaxX || c.MaxY > 0 && s.Y[i] > c.MaxY {
		return false
	}
	return !math.IsNaN(s.Y[i]) && (!c.LogY || s.Y[i] > 0) && (!c.LogX || s.X[i] > 0)
}

// cssClasses returns the CSS classes of the lines. We use the same style for a protocol family in all charts.
func (c *Chart) cssClasses() []int {
	classes := make([]int, len(c.Series))
	taken := map[int]bool{}
	nextClass := len(measure.Families())
	for i := range c.Series {
		family, _, _ := strings.Cut(strings.SplitN(c.Series[i].Name, "-", 2)[0], "@")
		class := slices.Index(measure.Families(), family)
		if class < 0 || taken[class] {
			class = nextClass % lineStyleCount
			nextClass++
		}
		classes[i], taken[class] = class, true
	}
	return classes
}

// SVG returns the chart. The colors are defined in page.css.
func (c *Chart) SVG() string {
	var b strings.Builder
	x, y := c.scales()
	fmt.Fprintf(&b, `<svg viewBox="0 0 %g %g" role="img" aria-label="%s">`, chartWidth, chartHeight,
		html.EscapeString(c.Title+": "+c.YLabel+" over "+c.XLabel))
	b.WriteString("\n")
	for _, v := range y.ticks {
		fmt.Fprintf(&b, `<line class="grid" x1="%g" x2="%g" y1="%.1f" y2="%.1f"/>`, marginLeft,
			chartWidth-marginRight, y.position(v), y.position(v))
		fmt.Fprintf(&b, `<text class="tick" x="%g" y="%.1f" text-anchor="end">%s</text>`, marginLeft-8, y.position(v)+4,
			FormatNumber(v))
	}
	for _, v := range x.ticks {
		fmt.Fprintf(&b, `<line class="grid" x1="%.1f" x2="%.1f" y1="%g" y2="%g"/>`, x.position(v), x.position(v), marginTop,
			chartHeight-marginBottom)
		fmt.Fprintf(&b, `<text class="tick" x="%.1f" y="%g" text-anchor="middle">%s</text>`, x.position(v),
			chartHeight-marginBottom+18, FormatNumber(v))
	}
	fmt.Fprintf(&b, "\n"+`<text class="axis" x="%g" y="%g" text-anchor="middle">%s</text>`,
		(marginLeft+chartWidth-marginRight)/2, chartHeight-8, html.EscapeString(c.XLabel))
	middle := (marginTop + chartHeight - marginBottom) / 2
	fmt.Fprintf(&b, `<text class="axis" x="14" y="%g" text-anchor="middle" transform="rotate(-90 14 %g)">%s</text>`+"\n",
		middle, middle, html.EscapeString(c.YLabel))
	for _, m := range c.Marks {
		fmt.Fprintf(&b, `<line class="mark" x1="%.1f" x2="%.1f" y1="%g" y2="%g"/>`, x.position(m.X), x.position(m.X),
			marginTop, chartHeight-marginBottom)
		fmt.Fprintf(&b, `<text class="tick" x="%.1f" y="%g">%s</text>`+"\n", x.position(m.X)+5, marginTop+12,
			html.EscapeString(m.Text))
	}
	for i := range c.Series {
		c.writeSeries(&b, i, &x, &y)
	}
	b.WriteString("</svg>\n")
	return b.String()
}

func (c *Chart) writeSeries(b *strings.Builder, index int, x, y *scale) {
	s := &c.Series[index]
	class := c.cssClasses()[index]
	var path strings.Builder
	drawing := false
	for i := range s.X {
		if !c.isVisible(s, i) {
			drawing = false
			continue
		}
		command := "M"
		if drawing {
			command = "L"
		}
		drawing = true
		fmt.Fprintf(&path, "%s%.1f %.1f", command, x.position(s.X[i]), y.position(s.Y[i]))
	}
	fmt.Fprintf(b, `<path class="line s%d" d="%s"><title>%s</title></path>`, class, path.String(),
		html.EscapeString(s.Name))
	if len(s.X) <= markersMax {
		for i := range s.X {
			if c.isVisible(s, i) {
				fmt.Fprintf(b, `<circle class="dot s%d" cx="%.1f" cy="%.1f" r="3.2"><title>%s: %s at %s</title></circle>`,
					class, x.position(s.X[i]), y.position(s.Y[i]), html.EscapeString(s.Name), FormatNumber(s.Y[i]),
					FormatNumber(s.X[i]))
			}
		}
	}
	b.WriteString("\n")
}

func (c *Chart) legend() string {
	var b strings.Builder
	classes := c.cssClasses()
	b.WriteString(`<ul class="legend">`)
	for i := range c.Series {
		fmt.Fprintf(&b, `<li><svg viewBox="0 0 28 10" aria-hidden="true"><path class="line s%d" d="M1 5L27 5"/></svg>%s</li>`,
			classes[i], html.EscapeString(c.Series[i].Name+c.clippedNote(&c.Series[i])))
	}
	b.WriteString("</ul>\n")
	return b.String()
}

// clippedNote returns a note for the legend if only a part of a series is visible.
func (c *Chart) clippedNote(s *Series) string {
	x, y := slices.Max(append(s.X, 0)), slices.Max(append(s.Y, 0))
	switch {
	case c.MaxX > 0 && x > c.MaxX:
		return " (up to " + FormatNumber(x) + ", not shown)"
	case c.MaxY > 0 && y > c.MaxY:
		return " (up to " + FormatNumber(y) + ", not shown)"
	}
	return ""
}

// FormatNumber formats a number with about four significant digits.
func FormatNumber(v float64) string {
	if math.Abs(v) < 1e-9 {
		return "0"
	}
	digits := int(math.Floor(math.Log10(math.Abs(v)))) + 1
	text := strconv.FormatFloat(v, 'f', max(4-digits, 0), 64)
	if strings.Contains(text, ".") {
		text = strings.TrimRight(strings.TrimRight(text, "0"), ".")
	}
	return text
}
