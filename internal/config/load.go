package config

import (
	"encoding"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/go-viper/mapstructure/v2"
	"github.com/spf13/pflag"
	"github.com/spf13/viper"
)

// Source contains the sources of settings. All fields are optional.
type Source struct {
	// File is the name of a YAML file. Paths in it are relative to its directory.
	File string
	// Flags contains the flags of AddFlags. Flags that were not set are ignored.
	Flags *pflag.FlagSet
	// Env looks up environment variables, like os.LookupEnv. Empty variables are ignored.
	Env func(name string) (value string, found bool)
}

// Problem is an error in one setting.
type Problem struct {
	Location string // file and line, flag, environment variable or "default"; empty if there is no value
	Key      string
	Text     string
}

// String returns one line: location, key and reason.
func (p Problem) String() string {
	if p.Location == "" {
		return p.Key + ": " + p.Text
	}
	return p.Location + ": " + p.Key + ": " + p.Text
}

// Error contains all problems of a configuration.
type Error struct{ Problems []Problem }

// Error returns one line per problem.
func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, problem := range e.Problems {
		lines[i] = problem.String()
	}
	return strings.Join(lines, "\n")
}

// AddFlags defines a flag for the settings with these names, or for all settings of a replica if there are no names.
func AddFlags(flags *pflag.FlagSet, names ...string) {
	for _, k := range keys {
		if len(names) > 0 && !slices.Contains(names, k.Name) {
			continue
		}
		flag := flags.VarPF(&flagValue{kind: k.kind, text: k.Default}, k.Flag(), "", k.Help)
		if flag.Hidden = k.isHidden; k.kind == kindBool {
			flag.NoOptDefVal = "true"
		}
	}
}

type flagValue struct {
	kind *kind
	text string
}

func (v *flagValue) String() string { return v.text }
func (v *flagValue) Type() string   { return v.kind.name }
func (v *flagValue) Set(text string) error {
	if err := v.kind.validateOneLine(text); err != nil {
		return err
	}
	v.text = text
	return nil
}

// Load merges the sources and validates the result. If there are invalid settings, an *Error with all problems is
// returned. Any other error means that the file could not be read.
func Load(source Source) (Config, error) {
	var c Config
	in := &parsedFile{}
	if source.File != "" {
		var err error
		if in, err = readFile(source.File, keys); err != nil {
			return Config{}, err
		}
	}
	if err := source.load(in, &c); err != nil {
		return Config{}, err
	}
	return c, nil
}

func (source Source) load(in *parsedFile, c *Config) error {
	l := loader{viper: newViper(keys), locations: map[string]string{}, problems: in.problems}
	if err := l.viper.MergeConfigMap(in.settings); err != nil {
		return fmt.Errorf("merge %s: %w", in.name, err)
	}
	for key, location := range in.locations {
		l.locations[key] = location
	}
	if err := l.mergeEnv(source.Env); err != nil {
		return err
	}
	if err := l.mergeFlags(source.Flags); err != nil {
		return err
	}
	l.checkRequired(keys)
	if len(l.problems) > 0 {
		return &Error{Problems: l.problems}
	}
	if err := decode(l.viper, c); err != nil {
		return err
	}
	return l.errorWithLocations(c.problems())
}

// loader merges the sources in viper, and records the source of each key.
type loader struct {
	viper     *viper.Viper
	locations map[string]string
	problems  []Problem
}

// newViper returns a new viper with the defaults of a table.
func newViper(table []Key) *viper.Viper {
	v := viper.New()
	for _, k := range table {
		if !k.Required {
			v.SetDefault(k.Name, k.Default)
		}
	}
	return v
}

// mergeEnv merges environment variables, which take precedence over the file. We can't use viper's binding,
// because it reads the environment of the process, which tests cannot replace.
func (l *loader) mergeEnv(lookup func(string) (string, bool)) error {
	if lookup == nil {
		return nil
	}
	for _, k := range keys {
		text, found := lookup(k.Env())
		if !found || text == "" {
			continue
		}
		location := "environment " + k.Env()
		l.locations[k.Name] = location
		if err := k.kind.validateOneLine(text); err != nil {
			l.problems = append(l.problems, Problem{Location: location, Key: k.Name, Text: err.Error()})
			continue
		}
		if err := l.viper.MergeConfigMap(nestedMap(k.Name, text)); err != nil {
			return fmt.Errorf("merge %s: %w", location, err)
		}
	}
	return nil
}

func (l *loader) mergeFlags(flags *pflag.FlagSet) error {
	if flags == nil {
		return nil
	}
	for _, k := range keys {
		flag := flags.Lookup(k.Flag())
		if flag == nil || !flag.Changed {
			continue // ignore its default, so that we notice missing required keys
		}
		l.locations[k.Name] = "flag --" + k.Flag()
		if err := l.viper.BindPFlag(k.Name, flag); err != nil {
			return fmt.Errorf("bind flag --%s: %w", k.Flag(), err)
		}
	}
	return nil
}

func (l *loader) checkRequired(table []Key) {
	for _, k := range table {
		// A key with an invalid value counts as given, so that it is not reported twice.
		if _, given := l.locations[k.Name]; k.Required && !given {
			text := fmt.Sprintf("is not set: set it in the file, with --%s or with %s", k.Flag(), k.Env())
			l.problems = append(l.problems, Problem{Key: k.Name, Text: text})
		}
	}
}

// errorWithLocations returns the problems as an *Error, or nil if there are none. Each gets the location of its key, or
// of the group that contains the key.
func (l *loader) errorWithLocations(problems []Problem) error {
	if len(problems) == 0 {
		return nil
	}
	for i := range problems {
		key := problems[i].Key
		for key != "" && problems[i].Location == "" {
			problems[i].Location = l.locations[key]
			key = key[:max(strings.LastIndexAny(key, ".["), 0)]
		}
		if problems[i].Location == "" {
			problems[i].Location = "default" // a default conflicts with other settings
		}
	}
	return &Error{Problems: problems}
}

// nestedMap converts a dotted name into nested maps.
func nestedMap(name, text string) map[string]any {
	first, rest, inner := strings.Cut(name, ".")
	if !inner {
		return map[string]any{first: text}
	}
	return map[string]any{first: nestedMap(rest, text)}
}

// decode fills a struct from the merged texts. Since all of them are valid, an error means that the table does not
// match the struct.
func decode(v *viper.Viper, into any) error {
	if err := v.UnmarshalExact(into, viper.DecodeHook(mapstructure.DecodeHookFuncType(decodeText))); err != nil {
		return fmt.Errorf("decode configuration: %w", err)
	}
	return nil
}

// decodeText parses a text according to the type of its field.
func decodeText(from, to reflect.Type, data any) (any, error) {
	text, isText := data.(string)
	if !isText {
		return data, nil
	}
	if unmarshaler, ok := reflect.New(to).Interface().(encoding.TextUnmarshaler); ok {
		return unmarshaler, unmarshaler.UnmarshalText([]byte(text))
	}
	switch {
	case to == reflect.TypeFor[time.Duration]():
		return parseDuration(text)
	case to == reflect.TypeFor[Bytes]():
		return ParseBytes(text)
	case to == reflect.TypeFor[[]string]():
		return splitList(text), nil
	case to.Kind() == reflect.Bool:
		return parseBool(text)
	case to.Kind() == reflect.Int:
		return parseCount(text)
	}
	return data, nil
}
