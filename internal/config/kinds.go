package config

import (
	"fmt"
	"log/slog"
	"math"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/epaxos/epaxos/epaxos"
)

// kind is the type of a setting.
type kind struct {
	name         string
	yamlTags     []string                   // allowed YAML types
	validate     func(text string) error    // validates a text from any source
	isScalarList bool                       // whether it is a list, whose texts flags and variables separate by commas
	isPath       bool                       // whether the value is a path, relative to the file's directory
	formatter    func(value any) (s string) // formats a value for the file; nil is fmt.Sprint
}

const (
	tagString = "!!str"
	tagInt    = "!!int"
	tagFloat  = "!!float"
	tagBool   = "!!bool"
)

// The YAML types that a kind accepts. An identifier may look like a number ("1234…", "0x2f", "12e4…"), so only its text
// counts.
var (
	stringTags      = []string{tagString}
	intTags         = []string{tagInt}
	stringOrIntTags = []string{tagString, tagInt}
	hexTags         = []string{tagString, tagInt, tagFloat}
)

var (
	kindHistory  = &kind{name: "16 hex digits", yamlTags: hexTags, validate: validateText[epaxos.HistoryID]}
	kindCount    = &kind{name: "count", yamlTags: intTags, validate: validatorOf(parseCount)}
	kindName     = &kind{name: "text", yamlTags: stringTags, validate: validatePrintable}
	kindPath     = &kind{name: "path", yamlTags: stringTags, validate: validatePrintable, isPath: true}
	kindAddress  = &kind{name: "host:port", yamlTags: stringTags, validate: validateAddress}
	kindAdmin    = &kind{name: "host:port, auto or off", yamlTags: stringTags, validate: validateAdminAddress}
	kindDuration = &kind{name: "duration", yamlTags: stringTags, validate: validatorOf(parseDuration)}
	kindBytes    = &kind{name: "bytes", yamlTags: stringOrIntTags, validate: validatorOf(ParseBytes)}
	kindLevel    = &kind{name: "level", yamlTags: stringTags, validate: validatorOf(parseLevel),
		formatter: func(v any) string { return strings.ToLower(fmt.Sprint(v)) }}
	kindBool      = &kind{name: "true or false", yamlTags: []string{tagBool}, validate: validatorOf(parseBool)}
	kindLogFormat = &kind{name: "text or json", yamlTags: stringTags, validate: validateLogFormat}
	kindAddresses = &kind{name: "list of host:port", yamlTags: stringTags, isScalarList: true, validate: validateAddress}
	kindNames     = &kind{name: "list of names", yamlTags: stringOrIntTags, isScalarList: true,
		validate: validatePrintable}
)

// validateOneLine validates the text of a flag or a variable.
func (k *kind) validateOneLine(text string) error {
	if !k.isScalarList {
		return k.validate(text)
	}
	for _, item := range splitList(text) {
		if err := k.validate(item); err != nil {
			return err
		}
	}
	return nil
}

// splitList splits a text at its commas, and removes spaces and empty items.
func splitList(text string) (items []string) {
	for item := range strings.SplitSeq(text, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

func validatorOf[T any](parse func(string) (T, error)) func(string) error {
	return func(text string) error {
		_, err := parse(text)
		return err
	}
}

// validateText returns an error if text is not a valid T. It decodes into a new value, because several goroutines may
// read files at the same time.
func validateText[T any, P interface {
	*T
	UnmarshalText(text []byte) error
}](text string) error {
	return P(new(T)).UnmarshalText([]byte(text))
}

// parseUint parses a decimal number of at most limit. It rejects leading zeros, because 010 would be read as 8 by Go
// and YAML.
func parseUint(text string, limit uint64) (uint64, error) {
	if text == "" || strings.Trim(text, "0123456789") != "" {
		return 0, fmt.Errorf("%q is not a whole number", text)
	}
	if len(text) > 1 && text[0] == '0' {
		return 0, fmt.Errorf("%q starts with 0, which could mean base 8: remove the 0", text)
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n > limit {
		return 0, fmt.Errorf("%s is too large: must be at most %d", text, limit)
	}
	return n, nil
}

func parseCount(text string) (int, error) {
	n, err := parseUint(text, math.MaxInt32)
	return int(n), err
}

func parseDuration(text string) (time.Duration, error) {
	if _, err := strconv.ParseFloat(text, 64); err == nil {
		return 0, fmt.Errorf("%q has no unit: write %sms or %ss", text, text, text)
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, fmt.Errorf("%q is not a duration: write one like 10ms or 1.5s", text)
	}
	return d, nil
}

// ParseBytes parses a size such as 64MiB.
func ParseBytes(text string) (Bytes, error) {
	for _, unit := range byteUnits {
		if count, ok := strings.CutSuffix(text, unit.name); ok {
			n, err := parseUint(count, uint64(math.MaxInt64/unit.size))
			return Bytes(n) * unit.size, err
		}
	}
	if strings.Trim(text, "0123456789") != "" {
		return 0, fmt.Errorf("%q is not a size: write a whole number, optionally with KiB, MiB or GiB", text)
	}
	n, err := parseUint(text, math.MaxInt64)
	return Bytes(n), err
}

func parseLevel(text string) (slog.Level, error) {
	levels := []string{"debug", "info", "warn", "error"}
	if !slices.Contains(levels, text) {
		return 0, fmt.Errorf("%q is not a level: %s", text, strings.Join(levels, ", "))
	}
	var level slog.Level
	return level, level.UnmarshalText([]byte(text))
}

func parseBool(text string) (bool, error) {
	if text != "true" && text != "false" {
		return false, fmt.Errorf("%q is neither true nor false", text)
	}
	return text == "true", nil
}

func validateLogFormat(text string) error {
	if text != "text" && text != "json" {
		return fmt.Errorf("%q is not a format: text or json", text)
	}
	return nil
}

func validatePrintable(text string) error {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return fmt.Errorf("%q contains control characters or is not UTF-8", text)
	}
	return nil
}

// validateAddress checks that text has the form host:port. Names are resolved when we connect.
func validateAddress(text string) error {
	_, port, err := net.SplitHostPort(text)
	if err != nil {
		return fmt.Errorf("%q is not host:port", text)
	}
	if n, err := parseUint(port, math.MaxUint16); err != nil || n == 0 {
		return fmt.Errorf("%q has no port between 1 and 65535", text)
	}
	return validatePrintable(text)
}

func validateAdminAddress(text string) error {
	if text == AdminAuto || text == adminOff {
		return nil
	}
	if err := validateAddress(text); err != nil {
		return fmt.Errorf("%w, auto or off", err)
	}
	return nil
}

// resolvePath converts a path that is relative to dir to one that does not depend on dir.
func resolvePath(dir, path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}
