package report

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// Lines is a panel with two axes.
type Lines struct {
	Title          string
	XLabel, YLabel string   // with units
	XNames         []string // if set, X is an index of these, which are equally far apart
	LogX, LogY     bool
	YMax           float64 // the least end of the vertical axis, so that panels can have the same one
	Dots           bool    // whether points are not connected
	Series         []Series
	Marks          []Mark
}

// Series is one line. A NaN in Y interrupts it.
type Series struct {
	Style Style
	X, Y  []float64
}

// Mark is a vertical line with a text at its top.
type Mark struct {
	X    float64
	Text string
}

const (
	linesHeight, axisWidth = 250.0, 38.0
	markersMax             = 24 // a line with more points has no markers
)

func (*Lines) labelWidth() float64 { return 0 }

func (l *Lines) draw(c *canvas, left, right, top float64) float64 {
	c.text("heading", "start", left, top, l.Title)
	c.text("faint", "start", left, top+lineHeight, l.YLabel)
	left, top = left+axisWidth, top+lineHeight+14
	bottom := top + linesHeight
	x, y := l.scales(left+8, right-8, bottom, top)
	for _, v := range y.ticks {
		c.line("grid", left, y.position(v), right, y.position(v))
		c.text("faint", "end", left-6, y.position(v)+4, FormatNumber(v))
	}
	for i, v := range x.ticks {
		name := FormatNumber(v)
		if l.XNames != nil {
			name = l.XNames[i]
		}
		c.line("grid", x.position(v), bottom, x.position(v), bottom+5)
		c.text("faint", "middle", x.position(v), bottom+19, name)
	}
	c.text("faint", "middle", (left+right)/2, bottom+38, l.XLabel)
	for _, m := range l.Marks {
		at := x.position(m.X)
		c.line("mark", at, top-4, at, bottom)
		if at-left > 6.5*float64(len(m.Text)) {
			c.text("halo", "end", at-6, top+8, m.Text)
		} else {
			c.text("halo", "start", at+6, top+8, m.Text)
		}
	}
	for _, s := range slices.Backward(l.Series) { // the first one is on top
		l.drawSeries(c, &s, &x, &y)
	}
	return bottom + 38
}

// isVisible reports whether point i of a series is a number, and positive on a logarithmic axis.
func (l *Lines) isVisible(s *Series, i int) bool {
	return !math.IsNaN(s.Y[i]) && (!l.LogY || s.Y[i] > 0) && (!l.LogX || s.X[i] > 0)
}

// scales returns the axes for all visible points.
func (l *Lines) scales(left, right, bottom, top float64) (x, y scale) {
	minX, maxX := math.Inf(1), math.Inf(-1)
	minY, maxY := math.Inf(1), l.YMax
	for _, s := range l.Series {
		for i := range s.X {
			if l.isVisible(&s, i) {
				minX = min(minX, s.X[i])
				maxX = max(maxX, s.X[i])
				minY = min(minY, s.Y[i])
				maxY = max(maxY, s.Y[i])
			}
		}
	}
	if minX > maxX {
		minX, maxX = 1, 2
		minY, maxY = 1, 2
	}
	y = linearScale(0, 1.06*maxY, bottom, top)
	if l.LogY {
		y = logScale(minY, 1.1*maxY, bottom, top)
	}
	switch {
	case l.XNames != nil:
		x = scale{low: -0.2, high: float64(len(l.XNames)) - 0.8, startPos: left, endPos: right}
		for i := range l.XNames {
			x.ticks = append(x.ticks, float64(i))
		}
	case l.LogX:
		x = logScale(minX, maxX, left, right)
	default:
		x = linearScale(minX, math.Ceil(maxX), left, right)
	}
	return x, y
}

func (l *Lines) drawSeries(c *canvas, s *Series, x, y *scale) {
	var path strings.Builder
	for i := range s.X {
		if !l.isVisible(s, i) {
			continue
		}
		format := "M%.1f %.1fh0"
		if !l.Dots && i > 0 && l.isVisible(s, i-1) {
			format = "L%.1f %.1f"
		}
		fmt.Fprintf(&path, format, x.position(s.X[i]), y.position(s.Y[i]))
		if !l.Dots && len(s.X) <= markersMax {
			c.marker(s.Style, x.position(s.X[i]), y.position(s.Y[i]))
		}
	}
	class := "line"
	if l.Dots {
		class = "dots"
	}
	c.printf(`<path class="%s %s" d="%s"/>`, class, s.Style.class(), path.String())
}
