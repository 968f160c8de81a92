package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"
)

// yamlDecoder is the decoder with which viper reads a file that has these settings. Each value remains the text that
// was written, as in a flag. Viper's own decoder would turn the directory 010 into 8, choose between two spellings of a
// key, and skip all documents but the first.
type yamlDecoder []Key

// Decoder implements viper.DecoderRegistry.
func (d yamlDecoder) Decoder(string) (viper.Decoder, error) { return d, nil }

// Decode implements viper.Decoder. The keys of settings are full names, such as limits.queue.
func (d yamlDecoder) Decode(file []byte, settings map[string]any) error {
	documents := yaml.NewDecoder(bytes.NewReader(file))
	for first := true; ; first = false {
		var document yaml.Node
		switch err := documents.Decode(&document); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("%w; YAML is indented with plain spaces, not tabs, and has one after each colon", err)
		case !first && !isNull(document.Content[0]):
			return fmt.Errorf("line %d: a second document begins: remove its ---", document.Line)
		}
		if err := d.decodeGroup(&document, "", settings); err != nil {
			return err
		}
	}
}

// decodeGroup adds the settings of a mapping, whose names begin with prefix.
func (d yamlDecoder) decodeGroup(mapping *yaml.Node, prefix string, settings map[string]any) error {
	var nodes map[string]yaml.Node
	if err := mapping.Decode(&nodes); err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(nodes)) {
		name, node := prefix+strings.ToLower(key), resolveAlias(new(nodes[key]))
		isGroup := slices.ContainsFunc(d, func(k Key) bool { return strings.HasPrefix(k.Name, name+".") })
		var err error
		switch _, repeated := settings[name]; {
		case isGroup && (node.Kind == yaml.MappingNode || isNull(node)):
			err = d.decodeGroup(node, name+".", settings)
		case !slices.ContainsFunc(d, func(k Key) bool { return k.Name == name }):
			err = fmt.Errorf("%.100s: unknown key: see docs/configuration.md", name)
		case repeated:
			err = fmt.Errorf("%s: is set twice, in different spellings: remove one", name)
		default:
			settings[name], err = decodeTexts(name, node)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// decodeTexts returns the value of a setting as a string, or as a list of strings.
func decodeTexts(name string, node *yaml.Node) (_ any, err error) {
	if node.Kind != yaml.SequenceNode {
		return decodeText(name, node)
	}
	texts := make([]string, len(node.Content))
	for i, item := range node.Content {
		if texts[i], err = decodeText(name, resolveAlias(item)); err != nil {
			return nil, err
		}
	}
	return texts, nil
}

func decodeText(name string, node *yaml.Node) (string, error) {
	switch {
	case node.Kind != yaml.ScalarNode || node.Style&yaml.TaggedStyle != 0 && node.Tag != "!!str":
		return "", fmt.Errorf("%s: line %d has no plain value: put quotes around it", name, node.Line)
	case isNull(node):
		return "", nil
	}
	return node.Value, nil
}

func isNull(node *yaml.Node) bool { return node.ShortTag() == "!!null" }

func resolveAlias(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}
