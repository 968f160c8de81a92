package ttl

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

func TestKeyOwners(t *testing.T) {
	owners := newKeyOwners([]wire.User{
		{Name: "admin", Admin: true, Write: []string{"a/"}},
		{Name: "ann", Write: []string{"a/", "a/", "a/shared/"}},
		{Name: "bob", Write: []string{"a/b/", "a/shared/"}, Read: []string{""}},
	})
	for key, want := range map[string]string{"a": "", "a/": "ann", "a/b": "ann", "a/b/c": "bob", "a/shared/x": ""} {
		assert.Equal(t, want, owners.of(key), key)
	}
}

func TestRangesOfOwnersContainEachKeyOnce(t *testing.T) {
	require.Equal(t, []keyRange{{}}, newKeyOwners(nil).ranges())
	o := newKeyOwners([]wire.User{{Name: "x", Write: []string{"", "a", "ab", "b", "\xff"}}})
	want := []keyRange{{"", "a"}, {"a", "ab"}, {"ab", "ac"}, {"ac", "b"}, {"b", "c"}, {"c", "\xff"}, {"\xff", ""}}
	require.Equal(t, want, o.ranges())
}
