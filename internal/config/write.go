package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
)

// Write creates a commented file that Load can read. Settings with their default value are commented out, so that the
// defaults of later versions apply. Paths inside the directory of the file are relative, so that the directory can be
// moved. It returns an error if c is invalid or the file already exists.
func Write(path string, c Config) error {
	if err := c.Validate(); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	w := writer{dir: filepath.Dir(path), value: reflect.ValueOf(c)}
	w.writeLine("# Configuration of one replica. Settings that are commented out have their default.")
	w.writeLine("# Relative paths start at the directory of this file. docs/configuration.md describes all settings.")
	w.writeKeys(keys)
	return w.createFile(path)
}

// writer formats a Config or Profile as commented YAML, in the order of its keys.
type writer struct {
	strings.Builder
	dir          string
	value        reflect.Value
	currentGroup string
}

func (w *writer) writeLine(format string, args ...any) { fmt.Fprintf(&w.Builder, format+"\n", args...) }

func (w *writer) writeKeys(table []Key) {
	for _, k := range table {
		if k.isHidden && w.isDefault(k) {
			continue
		}
		group, name, grouped := strings.Cut(k.Name, ".")
		if !grouped {
			group, name = "", k.Name
		}
		if group != w.currentGroup || !grouped {
			w.writeLine("")
		}
		if group != w.currentGroup && grouped {
			w.writeLine("%s%s:", w.commentPrefix(w.allDefault(group, table)), group)
		}
		w.currentGroup = group
		w.writeKey(k, name, grouped && w.allDefault(group, table))
	}
}

// writeKey writes one setting. If hidden is set, the whole group is commented out.
func (w *writer) writeKey(k Key, name string, hidden bool) {
	value := fieldByKey(w.value, k.Name)
	indent := ""
	if w.currentGroup != "" {
		indent = "  "
	}
	if hidden {
		indent = "# " + indent
	}
	w.writeLine("%s# %s", indent, k.Help)
	switch {
	case k.kind.isList() && value.Len() == 0:
		w.writeLine("%s%s%s: []", indent, w.commentPrefix(!hidden), name)
	case k.kind.isList():
		w.writeLine("%s%s:", indent, name)
		for i := range value.Len() {
			w.writeLine("%s  - %s", indent, w.formatScalar(k.kind, value.Index(i)))
		}
	default:
		w.writeLine("%s%s%s: %s", indent, w.commentPrefix(!hidden && w.isDefault(k)), name, w.formatScalar(k.kind, value))
	}
}

func (w *writer) commentPrefix(out bool) string {
	if out {
		return "# "
	}
	return ""
}

func (w *writer) isDefault(k Key) bool {
	value := fieldByKey(w.value, k.Name)
	if k.kind.isList() {
		return value.Len() == 0
	}
	return !k.Required && k.kind.format(value) == k.Default
}

func (w *writer) allDefault(group string, table []Key) bool {
	for _, k := range table {
		if strings.HasPrefix(k.Name, group+".") && !w.isDefault(k) {
			return false
		}
	}
	return true
}

func (w *writer) formatScalar(k kind, value reflect.Value) string {
	text := k.format(value)
	if k == kindPath {
		text = relativePath(w.dir, text)
	}
	switch k {
	case kindName, kindNames, kindPath, kindAddress, kindAddresses, kindLineage:
		return strconv.Quote(text) // Go and YAML quote printable text in the same way
	}
	return text
}

func (k kind) format(value reflect.Value) string {
	if k == kindLevel {
		return strings.ToLower(fmt.Sprint(value.Interface()))
	}
	return fmt.Sprint(value.Interface())
}

// fieldByKey returns the field of a struct whose mapstructure tags match a dotted name, such as "limits.queue".
func fieldByKey(value reflect.Value, name string) reflect.Value {
	first, rest, inner := strings.Cut(name, ".")
	for i := range value.NumField() {
		if value.Type().Field(i).Tag.Get("mapstructure") == first {
			if inner {
				return fieldByKey(value.Field(i), rest)
			}
			return value.Field(i)
		}
	}
	panic("config: the table has a key without a field: " + name)
}

// relativePath is the inverse of resolvePath.
func relativePath(dir, path string) string {
	base, errBase := filepath.Abs(dir)
	target, errTarget := filepath.Abs(path)
	if errBase != nil || errTarget != nil {
		return path
	}
	if inside, err := filepath.Rel(base, target); err == nil && filepath.IsLocal(inside) {
		return inside
	}
	return target
}

func (w *writer) createFile(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("write configuration: %s exists: move it away first", path)
	}
	if err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	_, err = f.WriteString(w.String())
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return nil
}
