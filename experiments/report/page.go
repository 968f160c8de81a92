package report

import (
	_ "embed" // the template of pages
	"fmt"
	"html/template"
	"strings"
)

//go:embed page.html
var pageText string

var pageTemplate = template.Must(template.New("page").Funcs(template.FuncMap{
	// The style of the page shows one of these. Both escape all text.
	"svg":       func(f Figure) template.HTML { return template.HTML(f.svg(wide) + f.svg(narrow)) },
	"keepUnits": strings.NewReplacer(" %", "\u00a0%", " ms", "\u00a0ms").Replace, // a unit stays with its number
	"isProse":   func(cell string) bool { return len(cell) > 32 },
}).Parse(pageText))

// HTML returns the report as a page without external resources: the first figure, the findings, the other figures, the
// method, and then the folded tables.
func (r *Report) HTML() string {
	var b strings.Builder
	if err := pageTemplate.Execute(&b, r); err != nil {
		panic(fmt.Sprintf("invariant: the template does not fit the report: %v", err))
	}
	return b.String()
}
