package report

import (
	_ "embed" // the style of figures
	"fmt"
	"html"
	"strings"
)

// figureStyle has the palette of Okabe and Ito, which people with any colour vision can tell apart. A figure paints its
// own background, so it is legible even on a page whose theme differs from that of the browser.
//
//go:embed figure.css
var figureStyle string

// Figure is a row of plots with a common legend. It can be understood without the report.
type Figure struct {
	Name     string // the name of its file, without .svg
	Title    string
	Subtitle string // where the numbers come from
	Caption  string // how to read it; only on the page
	Legend   []LegendEntry
	Panels   []Panel
}

// Style selects a colour and a marker. Styles from StyleCount on repeat the earlier ones.
type Style int

// StyleCount is the number of different styles.
const StyleCount = 8

// LegendEntry explains one style of a figure.
type LegendEntry struct {
	Name, Note string
	Style      Style
}

// Panel is one plot of a figure: Lines, Bars or Shares.
type Panel interface {
	// labelWidth returns the room for row labels, which the panels of a figure share at their left.
	labelWidth() float64
	// draw draws the panel below top, and returns where it ends.
	draw(c *canvas, left, right, top float64) (bottom float64)
}

// Sizes in SVG units, which are pixels at the natural size.
const (
	figureWidth  = 880.0
	figureMargin = 22.0
	panelGap     = 26.0
	lineHeight   = 17.0
)

// layout contains what differs between the figure for a desktop and that for a phone.
type layout struct {
	class                                        string
	width                                        float64
	titleColumns, subtitleColumns, legendColumns int
	isStacked                                    bool // whether panels are below each other, and labels above their rows
}

var (
	wide   = layout{class: "wide", width: figureWidth, titleColumns: 88, subtitleColumns: 138, legendColumns: 3}
	narrow = layout{class: "narrow", width: 380, titleColumns: 34, subtitleColumns: 53, legendColumns: 1, isStacked: true}
)

// SVG returns the figure as a complete SVG document.
func (f *Figure) SVG() string { return f.svg(wide) }

func (f *Figure) svg(l layout) string {
	c := &canvas{layout: l}
	y := figureMargin - 8
	for _, line := range wrap(f.Title, l.titleColumns) {
		y += 22
		c.text("title", "start", figureMargin, y, line)
	}
	y += 4
	for _, line := range wrap(f.Subtitle, l.subtitleColumns) {
		y += lineHeight
		c.text("faint", "start", figureMargin, y, line)
	}
	height := f.drawPanels(c, f.drawLegend(c, y+8)) + figureMargin - 4
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" class="plot %[8]s" width="%[1]g" height="%[2]g" `+
		`viewBox="0 0 %[1]g %[2]g" role="img" aria-label="%[3]s">`+"\n<style>\n%[4]s</style>\n"+
		`<rect class="paper" x=".5" y=".5" width="%[5]g" height="%[6]g" rx="8"/>`+"\n%[7]s</svg>\n",
		l.width, height, html.EscapeString(f.Title+". "+f.Subtitle), figureStyle, l.width-1, height-1, c.String(), l.class)
}

func (f *Figure) drawPanels(c *canvas, top float64) (bottom float64) {
	const above = 30 // the room for the heading of a panel
	bottom = top
	if c.isStacked {
		for _, p := range f.Panels {
			bottom = p.draw(c, figureMargin, c.width-figureMargin, bottom+above)
		}
		return bottom
	}
	left := figureMargin + f.Panels[0].labelWidth()
	width := (c.width - figureMargin - left + panelGap) / float64(len(f.Panels))
	for i, p := range f.Panels {
		c.isFirstPanel = i == 0
		bottom = max(bottom, p.draw(c, left+float64(i)*width, left+float64(i+1)*width-panelGap, top+above))
	}
	return bottom
}

func (f *Figure) drawLegend(c *canvas, y float64) (bottom float64) {
	columns := c.legendColumns
	if len(f.Legend) == 4 {
		columns = min(columns, 2)
	}
	for i, key := range f.Legend {
		if i%columns == 0 {
			y += lineHeight + 3
		}
		x := figureMargin + float64(i%columns)*(c.width-2*figureMargin)/float64(columns)
		switch f.Panels[0].(type) {
		case *Shares:
			c.rect("solid", key.Style, x+8, y-11, 14, 14)
		default:
			c.printf(`<path class="line %s" d="M%.1f %.1fh24"/>`, key.Style.class(), x, y-4)
			c.marker(key.Style, x+12, y-4)
		}
		c.label(x+30, y, key.Name, key.Note)
	}
	return y
}

func (s Style) class() string { return fmt.Sprint("s", int(s%StyleCount)) }

// markers are paths around the origin, by style, so that no plot relies on colour alone.
var markers = [StyleCount]string{
	"m-4.2 0a4.2 4.2 0 1 0 8.4 0a4.2 4.2 0 1 0-8.4 0",                   // circle
	"m0-5l4.8 8.5h-9.6z",                                                // triangle
	"m-3-3h6v6h-6z",                                                     // square
	"m0-4.5l4.5 4.5-4.5 4.5-4.5-4.5z",                                   // diamond
	"m0 4.5l4.2-7.5h-8.4z",                                              // triangle, pointing down
	"m-1.3-4.5h2.6v3.2h3.2v2.6h-3.2v3.2h-2.6v-3.2h-3.2v-2.6h3.2z",       // plus
	"m-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0m2 0a2 2 0 1 1 4 0a2 2 0 1 1-4 0", // ring
	"m-3.5-3.5h7v7h-7zm1.8 1.8v3.4h3.4v-3.4z",                           // frame
}

// canvas collects the elements of a figure.
type canvas struct {
	strings.Builder
	layout
	isFirstPanel bool // whether the current panel draws the row labels
}

func (c *canvas) printf(format string, args ...any) { fmt.Fprintf(c, format+"\n", args...) }

// text writes a text whose start, middle or end is at x.
func (c *canvas) text(class, anchor string, x, y float64, text string) {
	if text != "" {
		c.printf(`<text class="%s" x="%.1f" y="%.1f" text-anchor="%s">%s</text>`, class, x, y, anchor,
			html.EscapeString(text))
	}
}

// label writes a name that is followed by a smaller note.
func (c *canvas) label(x, y float64, name, note string) {
	c.printf(`<text class="label halo" x="%.1f" y="%.1f">%s<tspan class="value" dx="6">%s</tspan></text>`, x, y,
		html.EscapeString(name), html.EscapeString(note))
}

func (c *canvas) line(class string, x1, y1, x2, y2 float64) {
	c.printf(`<path class="%s" d="M%.1f %.1fL%.1f %.1f"/>`, class, x1, y1, x2, y2)
}

func (c *canvas) rect(class string, s Style, x, y, width, height float64) {
	c.printf(`<rect class="%s %s" x="%.1f" y="%.1f" width="%.1f" height="%.1f"/>`, class, s.class(), x, y, width, height)
}

func (c *canvas) marker(s Style, x, y float64) {
	c.printf(`<path class="solid %s" d="M%.1f %.1f%s"/>`, s.class(), x, y, markers[s%StyleCount])
}
