package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// fileBytesMax limits the size of a configuration file. Real ones are much smaller.
const fileBytesMax = 1 << 20

// parsedFile is a parsed configuration: nested maps of texts for viper, and the location of each key.
type parsedFile struct {
	name      string
	settings  map[string]any
	locations map[string]string
	problems  []Problem
}

func readFile(name string, table []Key) (*parsedFile, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, fileBytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	return parseFile(name, data, table)
}

// parseFile parses one YAML document. We need the syntax tree, because decoded values no longer contain what was
// written ("true" is not an ID, and 5 is not a duration), and where.
func parseFile(name string, data []byte, table []Key) (*parsedFile, error) {
	if len(data) > fileBytesMax {
		return nil, fmt.Errorf("%s: larger than %v: this is not a configuration file", name, Bytes(fileBytesMax))
	}
	f := &parsedFile{name: name, settings: map[string]any{}, locations: map[string]string{}}
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	var document, second yaml.Node
	if err := decoder.Decode(&document); err != nil {
		if errors.Is(err, io.EOF) {
			return f, nil // empty, or comments only
		}
		return nil, fmt.Errorf("%s: not YAML: %s", name, strings.TrimPrefix(err.Error(), "yaml: "))
	}
	if err := decoder.Decode(&second); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: contains more than one YAML document", name)
	}
	root := document.Content[0]
	if root.Kind == yaml.ScalarNode && root.Tag == "!!null" {
		return f, nil
	}
	f.settings = f.parseGroup(root, "", table)
	return f, nil
}

func (f *parsedFile) addProblem(node *yaml.Node, key, format string, args ...any) {
	f.problems = append(f.problems, Problem{Location: f.location(node), Key: key, Text: fmt.Sprintf(format, args...)})
}

func (f *parsedFile) location(node *yaml.Node) string { return fmt.Sprintf("%s:%d", f.name, node.Line) }

// parseGroup parses a mapping. The keys in table are relative to path.
func (f *parsedFile) parseGroup(node *yaml.Node, path string, table []Key) map[string]any {
	if node.Kind != yaml.MappingNode {
		if path == "" {
			path = "the file"
		}
		f.addProblem(node, path, "must be a group of keys, but is %s", describeNode(node))
		return nil
	}
	settings := map[string]any{}
	lines := map[string]int{}
	for i := 0; i+1 < len(node.Content); i += 2 {
		name, value := node.Content[i], node.Content[i+1]
		key := joinKey(path, name.Value)
		if first, repeated := lines[name.Value]; repeated {
			f.addProblem(name, key, "is set twice, first on line %d", first)
			continue
		}
		lines[name.Value] = name.Line
		f.locations[key] = f.location(name)
		if given := f.parseEntry(name, value, key, table); given != nil {
			settings[name.Value] = given
		}
	}
	return settings
}

// parseEntry parses the value of one key of a group. If the value is invalid, it returns nil.
func (f *parsedFile) parseEntry(name, value *yaml.Node, key string, table []Key) any {
	if name.Kind != yaml.ScalarNode || strings.Contains(name.Value, ".") {
		f.addProblem(name, key, "is not a key: nest groups instead of using dots")
		return nil
	}
	var inner []Key
	for _, k := range table {
		if k.Name == name.Value {
			return f.parseValue(value, key, k.kind)
		}
		if rest, inside := strings.CutPrefix(k.Name, name.Value+"."); inside {
			k.Name = rest
			inner = append(inner, k)
		}
	}
	if inner == nil {
		f.addProblem(name, key, "unknown key%s", suggestKey(name.Value, table))
		return nil
	}
	if settings := f.parseGroup(value, key, inner); len(settings) > 0 {
		return settings
	}
	return nil
}

func (f *parsedFile) parseValue(node *yaml.Node, key string, kind *kind) any {
	switch {
	case !kind.isScalarList:
		if text, ok := f.parseScalar(node, key, kind); ok {
			return text
		}
		return nil
	case node.Kind != yaml.SequenceNode:
		f.addProblem(node, key, "must be a list, but is %s", describeNode(node))
		return nil
	}
	list := make([]any, 0, len(node.Content))
	for i, item := range node.Content {
		location := fmt.Sprintf("%s[%d]", key, i)
		f.locations[location] = f.location(item)
		if text, ok := f.parseScalar(item, location, kind); ok {
			list = append(list, text)
		}
	}
	return list
}

func (f *parsedFile) parseScalar(node *yaml.Node, key string, kind *kind) (string, bool) {
	tag := node.ShortTag()
	switch {
	case node.Kind != yaml.ScalarNode || tag == "!!null" || tag == tagBool && kind != kindBool:
		f.addProblem(node, key, "must be %s, but is %s", withArticle(kind.name), describeNode(node))
		return "", false
	case kind == kindDuration && (tag == tagInt || tag == tagFloat):
		// kind.validate reports the missing unit.
	case !slices.Contains(kind.yamlTags, tag):
		hint := ""
		if kind == kindName || kind == kindPath {
			hint = ": put quotes around it"
		}
		f.addProblem(node, key, "must be %s, but is %s%s", withArticle(kind.name), describeNode(node), hint)
		return "", false
	}
	if err := kind.validate(node.Value); err != nil {
		f.addProblem(node, key, "%v", err)
		return "", false
	}
	if kind.isPath {
		return resolvePath(filepath.Dir(f.name), node.Value), true
	}
	return node.Value, true
}

func describeNode(node *yaml.Node) string {
	switch node.Kind {
	case yaml.MappingNode:
		return "a group of keys"
	case yaml.SequenceNode:
		return "a list"
	case yaml.AliasNode:
		return "an alias, which is not supported"
	}
	switch node.ShortTag() {
	case "!!null":
		return "empty: remove the line or set a value"
	case tagBool:
		return "the boolean " + node.Value
	case tagInt, tagFloat:
		return "the number " + node.Value
	case tagString:
		return fmt.Sprintf("the text %q", node.Value)
	}
	return fmt.Sprintf("%q of type %s", node.Value, node.ShortTag())
}

func withArticle(noun string) string {
	if noun == "text" || noun == kindBool.name || noun == "bytes" || noun[0] >= '0' && noun[0] <= '9' {
		return noun
	}
	if strings.ContainsRune("aeiou", rune(noun[0])) {
		return "an " + noun
	}
	return "a " + noun
}

func joinKey(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// suggestKey returns a hint with the most similar key, or "".
func suggestKey(name string, table []Key) string {
	best, bestDistance := "", 3
	for _, k := range table {
		first, _, _ := strings.Cut(k.Name, ".")
		if d := editDistance(strings.ToLower(name), first); d < bestDistance && d < len(first) {
			best, bestDistance = first, d
		}
	}
	if best == "" {
		return ""
	}
	return fmt.Sprintf("; did you mean %s?", best)
}

// editDistance returns the Levenshtein distance of two short texts.
func editDistance(a, b string) int {
	if len(a) > 64 {
		return len(a)
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			substituted := diagonal
			if a[i] != b[j] {
				substituted++
			}
			diagonal = row[j+1]
			row[j+1] = min(substituted, row[j]+1, diagonal+1)
		}
	}
	return row[len(b)]
}
