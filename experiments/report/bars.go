package report

import (
	"fmt"
	"math"
	"slices"
	"unicode/utf8"
)

// Bars is a panel with groups of horizontal bars. The panels of a figure must have the same groups.
type Bars struct {
	Title, XLabel string
	Groups        []BarGroup
}

// BarGroup contains bars that are compared with each other.
type BarGroup struct {
	Name, Note string
	Bars       []Bar
}

// Bar shows a value, or a distribution: solid up to the median, pale up to P90, and as a line up to P99. It is left out
// if Value is NaN.
type Bar struct {
	Style           Style
	IsDistribution  bool
	Value, P90, P99 float64 // of a distribution, Value is the median
}

func (b Bar) end() float64 { return max(b.Value, b.P99) }

const (
	barPitch     = 12.0
	barHeight    = 8.0
	groupGap     = 13.0
	barTextWidth = 60.0
	// outlierFactor is how much longer than the median bar the axis can be. Longer bars are cut off.
	outlierFactor = 6
)

func (b *Bars) labelWidth() float64 {
	width := 0.0
	for _, g := range b.Groups {
		width = max(width, 7*float64(utf8.RuneCountInString(g.Name)), 5.5*float64(utf8.RuneCountInString(g.Note)))
	}
	return min(width+22, figureWidth/3)
}

// axisEnd returns the largest value that is shown in full.
func (b *Bars) axisEnd() float64 {
	var ends []float64
	for _, g := range b.Groups {
		for _, bar := range g.Bars {
			if bar.end() > 0 {
				ends = append(ends, bar.end())
			}
		}
	}
	if len(ends) == 0 {
		return 1
	}
	slices.Sort(ends)
	if limit := outlierFactor * ends[len(ends)*3/4]; ends[len(ends)-1] > limit {
		at, _ := slices.BinarySearch(ends, limit)
		return 1.15 * ends[at-1]
	}
	return ends[len(ends)-1]
}

func (g *BarGroup) height() float64 { return max(barPitch*float64(len(g.Bars)), 2*barPitch) }

func (b *Bars) draw(c *canvas, left, right, top float64) float64 {
	c.text("heading", "start", left, top, b.Title)
	top += 12
	bottom, labelHeight := top, 0.0
	if c.isStacked {
		left, labelHeight = left+12, lineHeight // the markers are left of the bars
	}
	for _, g := range b.Groups {
		bottom += labelHeight + g.height() + groupGap
	}
	x := linearScale(0, b.axisEnd(), left, right-barTextWidth)
	for _, v := range x.ticks {
		c.line("grid", x.position(v), top, x.position(v), bottom)
		c.text("faint", "middle", x.position(v), bottom+15, FormatNumber(v))
	}
	c.text("faint", "start", left, bottom+34, b.XLabel)
	y := top + groupGap/2
	for _, g := range b.Groups {
		if c.isStacked {
			c.label(left-12, y+lineHeight-5, g.Name, g.Note)
			y += labelHeight
		} else if c.isFirstPanel {
			middle := y + g.height()/2 + 4
			if g.Note != "" {
				middle -= 7
			}
			c.text("label", "end", left-20, middle, g.Name)
			c.text("value", "end", left-20, middle+14, g.Note)
		}
		for i, bar := range g.Bars {
			if !math.IsNaN(bar.Value) {
				bar.draw(c, &x, y+(float64(i)+0.5)*barPitch)
			}
		}
		y += g.height() + groupGap
	}
	return bottom + 34
}

func (b Bar) draw(c *canvas, x *scale, y float64) {
	at := func(v float64) float64 { return x.position(min(v, x.high)) }
	text := fmt.Sprintf("%.1f", b.Value)
	if b.IsDistribution {
		text = fmt.Sprintf("%.0f / %.0f", b.Value, b.P99)
		c.rect("tint", b.Style, at(0), y-barHeight/2, at(b.P90)-at(0), barHeight)
		c.line("whisker "+b.Style.class(), at(0), y, at(b.P99), y)
	}
	c.rect("solid", b.Style, at(0), y-barHeight/2, at(b.Value)-at(0), barHeight)
	c.marker(b.Style, at(0)-8, y)
	if b.end() > x.high { // the text may be too long for the room behind the bar
		c.text("value halo", "end", at(b.end())+barTextWidth, y+4, "» "+text)
	} else {
		c.text("value", "start", at(b.end())+5, y+4, text)
	}
}

// Shares is a panel with columns that are divided into percentages. Part i has the style Styles[i].
type Shares struct {
	Title, XLabel string
	Styles        []Style
	XNames        []string
	Percents      [][]float64 // by column and part, from the bottom; NaN is left out
}

const sharesHeight = 190.0

func (*Shares) labelWidth() float64 { return 0 }

func (s *Shares) draw(c *canvas, left, right, top float64) float64 {
	c.text("heading", "start", left, top, s.Title)
	bottom, pitch := top+12+sharesHeight, (right-left)/float64(len(s.XNames))
	width := min(pitch-5, 60)
	for i, name := range s.XNames {
		x, y := left+(float64(i)+0.5)*pitch, bottom
		for part, percent := range s.Percents[i] {
			if !(percent > 0) {
				continue
			}
			height := sharesHeight * percent / 100
			y -= height
			c.rect("solid", s.Styles[part], x-width/2, y, width, max(height-1, height/2))
			if height >= 12 && width >= 18 {
				c.text("inverse", "middle", x, y+height/2+3.5, fmt.Sprintf("%.0f", percent))
			}
		}
		c.text("faint", "middle", x, bottom+17, name)
	}
	c.text("faint", "middle", (left+right)/2, bottom+36, s.XLabel)
	return bottom + 36
}
