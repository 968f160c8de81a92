package commands

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"slices"
	"strings"
	"time"
)

// Values in JSON. During an upgrade, or after going back, a function reads records to which a newer program has added
// members. It must not erase them.

var (
	strictOptions = jsonv2.JoinOptions(jsonOptions, jsonv2.RejectUnknownMembers(true))
	// putOptions are those of json.Marshal, which replaces bytes that are not UTF-8 without an error.
	putOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false))
)

// partialRead is a value of which GetJSON has ignored some members.
type partialRead struct {
	storedJSON   []byte
	returnedJSON []byte // the encoding of what GetJSON has returned
}

// GetJSON decodes the value of a key. It returns the zero value if the key does not exist.
func (tx *Tx) GetJSON[T any](key string) (value T, found bool) {
	stored, found := tx.Get(key)
	if !found || tx.effects != nil && jsonv2.Unmarshal(stored, &value, strictOptions) == nil {
		tx.setPartialRead(key, partialRead{})
		return value, found
	}
	var partial T
	tx.abortIfKeyError(key, jsonv2.Unmarshal(stored, &partial, jsonOptions))
	if tx.effects == nil {
		return partial, true
	}
	if seen, err := json.Marshal(partial); err == nil {
		tx.setPartialRead(key, partialRead{storedJSON: stored, returnedJSON: seen})
	}
	return partial, true
}

// PutJSON is Put for the JSON encoding of a value, whose texts must be UTF-8. It keeps the members that the last
// GetJSON of the key has ignored in this call, because its type has no field for them. ReplaceJSON removes them.
func (tx *Tx) PutJSON(key string, value any, ttl ...time.Duration) {
	options := putOptions
	if tx.runsOnAllReplicas {
		options = json.DefaultOptionsV1()
	}
	encoded, err := jsonv2.Marshal(value, options)
	if read := tx.partialReadOf(key); err == nil && read.storedJSON != nil {
		encoded, err = keepIgnoredMembers(read.storedJSON, read.returnedJSON, encoded)
	}
	tx.abortIfKeyError(key, err)
	tx.put(key, encoded, ttl)
}

// ReplaceJSON is like PutJSON, but stores only what the value has. Use it to erase members of a record, such as the
// number of a card. It also erases those that a newer program has added.
func (tx *Tx) ReplaceJSON(key string, value any, ttl ...time.Duration) {
	tx.setPartialRead(key, partialRead{})
	tx.PutJSON(key, value, ttl...)
}

func (tx *Tx) partialReadOf(key string) partialRead {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.partialReads[key]
}

func (tx *Tx) setPartialRead(key string, read partialRead) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	switch {
	case read.storedJSON == nil:
		delete(tx.partialReads, key)
	case tx.partialReads == nil:
		tx.partialReads = map[string]partialRead{key: read}
	default:
		tx.partialReads[key] = read
	}
}

// keepIgnoredMembers returns next with the members that stored has and seen lacks, at any depth. If there are none, it
// returns next itself.
func keepIgnoredMembers(stored, seen, next jsontext.Value) (jsontext.Value, error) {
	switch kind := stored.Kind(); {
	case kind != seen.Kind() || kind != next.Kind():
		return next, nil
	case kind == '{':
		return keepIgnoredInObject(stored, seen, next)
	case kind == '[':
		return keepIgnoredInArray(stored, seen, next)
	default:
		return next, nil
	}
}

// jsonObject is a JSON object.
type jsonObject map[string]json.RawMessage

// find returns the name under which the object has a member: name itself, or else one of others that only differs in
// case, because package json would match that to the same field.
func (o jsonObject) find(name string, others []string) (string, bool) {
	if _, found := o[name]; found {
		return name, true
	}
	i := slices.IndexFunc(others, func(other string) bool { return strings.EqualFold(other, name) })
	if i < 0 {
		return "", false
	}
	return others[i], true
}

// namesNotIn returns the names that another object lacks.
func (o jsonObject) namesNotIn(other jsonObject) (names []string) {
	for name := range o {
		if _, found := other[name]; !found {
			names = append(names, name)
		}
	}
	return names
}

func keepIgnoredInObject(stored, seen, next jsontext.Value) (jsontext.Value, error) {
	var all, known, out jsonObject
	err := errors.Join(json.Unmarshal(stored, &all), json.Unmarshal(seen, &known), json.Unmarshal(next, &out))
	if err != nil {
		return nil, err
	}
	respelled := known.namesNotIn(all)
	added := out.namesNotIn(all)
	changed := false
	for name, value := range all {
		field, isKnown := known.find(name, respelled)
		_, isWritten := out.find(name, added) // seen lacks a field that omits its zero
		switch {
		case !isKnown && !isWritten:
			out[name], changed = value, true
		case isKnown && out[field] != nil:
			merged, err := keepIgnoredMembers(value, known[field], out[field])
			if err != nil {
				return nil, err
			}
			changed = changed || !bytes.Equal(merged, out[field])
			out[field] = merged
		}
	}
	if !changed {
		return next, nil
	}
	return json.Marshal(out)
}

var errElementChanged = errors.New("it changes an element of an array that has members which this program does not " +
	"know: call it with the newer program")

// keepIgnoredInArray keeps the members of each element that the function has left as it was, wherever that is now.
// Elements have no names, so it cannot tell a changed one from a new one that has replaced it.
func keepIgnoredInArray(stored, seen, next jsontext.Value) (jsontext.Value, error) {
	var all, known, out []json.RawMessage
	err := errors.Join(json.Unmarshal(stored, &all), json.Unmarshal(seen, &known), json.Unmarshal(next, &out))
	if err != nil {
		return nil, err
	}
	whole, hasIgnored := map[string][]jsontext.Value{}, map[string]bool{} // by what the function has seen of them
	for i := range min(len(all), len(known)) {
		element, err := keepIgnoredMembers(all[i], known[i], known[i])
		if err != nil {
			return nil, err
		}
		whole[string(known[i])] = append(whole[string(known[i])], element)
		if !bytes.Equal(element, known[i]) {
			hasIgnored[string(known[i])] = true
		}
	}
	if len(hasIgnored) == 0 {
		return next, nil
	}
	hasNew, taken := false, map[string]bool{}
	for i, element := range out {
		candidates := whole[string(element)]
		if len(candidates) == 0 {
			hasNew = true
			continue
		}
		out[i], whole[string(element)] = candidates[0], candidates[1:]
		taken[string(element)] = true
	}
	for visible, gone := range whole {
		isAmbiguous := hasNew || taken[visible] // or it has removed one of several that look alike
		if isAmbiguous && len(gone) > 0 && hasIgnored[visible] {
			return nil, errElementChanged
		}
	}
	return json.Marshal(out)
}
