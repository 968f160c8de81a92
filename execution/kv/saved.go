package kv

// Saved is a key as a backup contains it.
type Saved struct {
	Value             []byte
	Found             bool   // false if the key is deleted
	Leased            bool   // whether it is attached to a lease
	ExpiresUnixMillis uint64 // the end of its TTL, or 0
}

// ParseSaved decodes what Machine has saved for a key. The result shares its memory.
func ParseSaved(saved []byte) (Saved, error) {
	if ours, _ := CheckValue(saved); !ours {
		return Saved{}, errMalformedValue
	}
	rec, err := parseKeyState(saved)
	return Saved{
		Value: rec.value, Found: rec.found, Leased: !rec.lease.IsZero(), ExpiresUnixMillis: rec.expiry.deadline,
	}, err
}
