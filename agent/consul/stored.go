package consul

// StoredValue returns what a key must contain in the cluster, so that clients of Consul see this value and these flags.
func StoredValue(value []byte, flags uint64) []byte {
	e := entry{Flags: flags, value: value}
	return e.encode()
}
