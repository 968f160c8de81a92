package bootstrap

import "testing"

// If the first user was removed because its key had been stolen, a restore must not make it an administrator again.
func TestRestoresUsers(t *testing.T) {
	for key, want := range map[string][2]bool{ // results with the same authority, and with a new one
		"user/shop": {true, true}, "user/admin": {true, false}, "members": {false, false},
	} {
		same, fresh := Options{OldClusterDir: "cluster"}, Options{}
		if got := [2]bool{same.isRestored(key), fresh.isRestored(key)}; got != want {
			t.Errorf("%s is restored: %v, want %v", key, got, want)
		}
	}
}
