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
	figureWidth, figureMargin, panelGap = 880.0, 22.0, 26.0
	lineHeight                          = 17.0
	subtitleColumns                     = 138
	legendColumns                       = 3
)

// SVG returns the figure as a complete SVG document.
func (f *Figure) SVG() string {
	c := &canvas{}
	y := figureMargin + 14
	c.text("title", "start", figureMargin, y, f.Title)
	y += 4
	for _, line := range wrap(f.Subtitle, subtitleColumns) {
		y += lineHeight
		c.text("faint", "start", figureMargin, y, line)
	}
	y = f.drawLegend(c, y+8) + 30
	left, bottom := figureMargin+f.Panels[0].labelWidth(), y
	width := (figureWidth - figureMargin - left + panelGap) / float64(len(f.Panels))
	for i, p := range f.Panels {
		c.isFirstPanel = i == 0
		bottom = max(bottom, p.draw(c, left+float64(i)*width, left+float64(i+1)*width-panelGap, y))
	}
	height := bottom + figureMargin - 4
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" class="plot" width="%[1]g" height="%[2]g" `+
		`viewBox="0 0 %[1]g %[2]g" role="img" aria-label="%[3]s">`+"\n<style>\n%[4]s</style>\n"+
		`<rect class="paper" x=".5" y=".5" width="%[5]g" height="%[6]g" rx="8"/>`+"\n%[7]s</svg>\n",
		figureWidth, height, html.EscapeString(f.Title+". "+f.Subtitle), figureStyle, figureWidth-1, height-1, c.String())
}

func (f *Figure) drawLegend(c *canvas, y float64) (bottom float64) {
	columns := legendColumns
	if len(f.Legend) == 4 {
		columns = 2
	}
	for i, key := range f.Legend {
		if i%columns == 0 {
			y += lineHeight + 3
		}
		x := figureMargin + float64(i%columns)*(figureWidth-2*figureMargin)/float64(columns)
		switch f.Panels[0].(type) {
		case *Shares:
			c.rect("solid", key.Style, x+8, y-11, 14, 14)
		default:
			c.printf(`<path class="line %s" d="M%.1f %.1fh24"/>`, key.Style.class(), x, y-4)
			c.marker(key.Style, x+12, y-4)
		}
		c.printf(`<text class="label" x="%.1f" y="%.1f">%s<tspan class="value" dx="6">%s</tspan></text>`, x+30, y,
			html.EscapeString(key.Name), html.EscapeString(key.Note))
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

func (c *canvas) line(class string, x1, y1, x2, y2 float64) {
	c.printf(`<path class="%s" d="M%.1f %.1fL%.1f %.1f"/>`, class, x1, y1, x2, y2)
}

func (c *canvas) rect(class string, s Style, x, y, width, height float64) {
	c.printf(`<rect class="%s %s" x="%.1f" y="%.1f" width="%.1f" height="%.1f"/>`, class, s.class(), x, y, width, height)
}

func (c *canvas) marker(s Style, x, y float64) {
	c.printf(`<path class="solid %s" d="M%.1f %.1f%s"/>`, s.class(), x, y, markers[s%StyleCount])
}
