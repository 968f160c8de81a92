package wire

import (
	"strings"
	"testing"
)

func FuzzPrefixEnd(f *testing.F) {
	keys := []string{"", "\xff", "\xff\xff", "t/\x7f", "t/\x80", "t/\x80\xff", "t/\x81", "t/\ufffd", "t/\xff", "t0"}
	for _, prefix := range keys {
		for _, key := range keys {
			f.Add(prefix, key)
		}
	}
	f.Fuzz(func(t *testing.T, prefix, other string) {
		end := PrefixEnd(prefix)
		for _, key := range []string{other, prefix + other, prefix[:len(prefix)/2] + other, end} {
			if in := prefix <= key && (end == "" || key < end); in != strings.HasPrefix(key, prefix) {
				t.Errorf("key %q is in the range from %q to %q: %v", key, prefix, end, in)
			}
		}
	})
}
