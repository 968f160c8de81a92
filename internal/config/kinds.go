package config

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/go-viper/mapstructure/v2"
	"github.com/spf13/viper"
)

// kind is the type of a setting, as the help and the manual name it.
type kind string

const (
	kindLineage   kind = "16 hex digits"
	kindCount     kind = "count"
	kindName      kind = "text"
	kindPath      kind = "path" // in a file, it is relative to that file's directory
	kindAddress   kind = "host:port"
	kindAdmin     kind = "host:port, auto or off"
	kindDuration  kind = "duration"
	kindBytes     kind = "bytes"
	kindLevel     kind = "level"
	kindBool      kind = "true or false"
	kindLogFormat kind = "text or json"
	kindAddresses kind = "list of host:port"
	kindNames     kind = "list of names"
)

func (k kind) isList() bool { return k == kindAddresses || k == kindNames }

// decode sets a field from the merged value of its setting.
func decode(v *viper.Viper, name string, field reflect.Value) error {
	if field.Kind() == reflect.Slice && v.Get(name) == "" {
		return nil
	}
	err := v.UnmarshalKey(name, field.Addr().Interface(), func(c *mapstructure.DecoderConfig) {
		c.WeaklyTypedInput = false // it would take true for 1, and 1.5 for 1
		c.DecodeHook = mapstructure.ComposeDecodeHookFunc(parseScalar, mapstructure.TextUnmarshallerHookFunc())
	})
	if cause := new(mapstructure.DecodeError); errors.As(err, &cause) {
		return cause.Unwrap() // without the empty name
	}
	return err
}

// parseScalar is the decode hook. It gives a text the same meaning in a file, a flag and a variable.
func parseScalar(_, to reflect.Type, data any) (any, error) {
	text, isText := data.(string)
	switch {
	case !isText && to.Kind() != reflect.Slice:
		return nil, errors.New("must be one value, not a list")
	case !isText:
		return data, nil
	}
	switch reflect.Zero(to).Interface().(type) {
	case int:
		return parseCount(text)
	case bool:
		return parseBool(text)
	case time.Duration:
		return parseDuration(text)
	case Bytes:
		return ParseBytes(text)
	case []string:
		return slices.Collect(strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == ' ' })), nil
	}
	return text, nil
}

func parseCount(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("%q is not a whole number", text)
	}
	return n, nil
}

func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return false, nil
	}
	return false, fmt.Errorf("%q is neither true nor false", text)
}

func parseDuration(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, fmt.Errorf("%q is not a duration: write one with a unit, like 10ms, 1.5s or 24h", text)
	}
	return d, nil
}

// ParseBytes parses a size such as 64MiB, 512Mi, 2GB, 1.5GiB or 2e9. It refuses a comma, which may be a decimal point,
// and less than a byte, because 0 often means no limit.
func ParseBytes(text string) (Bytes, error) {
	plain := text
	if number, err := strconv.ParseFloat(text, 64); err == nil {
		plain = strconv.FormatFloat(number, 'f', -1, 64) // without an exponent
	}
	n, err := humanize.ParseBytes(plain)
	if err != nil || n > math.MaxInt64 || strings.Contains(text, ",") || n == 0 && strings.ContainsAny(text, "123456789") {
		return 0, fmt.Errorf("%q is not a size: write one like 64MiB, 2GB or 1.5GiB", text)
	}
	return Bytes(n), nil
}
