// Package report presents findings, plots and tables: on a terminal, as an HTML page without external resources, and
// as SVG files.
package report
