// Package packaging tests the units and scripts of the packages for Linux, without installing them.
package packaging
