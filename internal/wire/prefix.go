package wire

// PrefixEnd returns the end of the range that contains exactly the keys with a prefix: the first key that sorts after
// all of them. It returns an empty string, which means no upper bound, if there is no such key. Keys are bytes and
// need not be valid UTF-8.
func PrefixEnd(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return ""
}
