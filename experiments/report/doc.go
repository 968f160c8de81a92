// Package report presents tables and line charts, on a terminal or as an HTML page without external resources.
package report
