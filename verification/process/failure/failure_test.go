package failure

import "testing"

func TestFaultsCheck(t *testing.T) {
	for name, c := range map[string]struct {
		faults FaultCounts
		passes bool
	}{
		"nothing":       {FaultCounts{}, false},
		"half of it":    {FaultCounts{"kills": 2, "datagrams cut": 0}, false},
		"all of it":     {FaultCounts{"kills": 2, "datagrams cut": 50}, true},
		"never counted": {nil, false},
	} {
		if err := c.faults.Check(); (err == nil) != c.passes {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestNamesAreUnique checks that the names of failures are unique, because they identify the scenarios.
func TestNamesAreUnique(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range All() {
		if f.Name == "" || f.Inject == nil || seen[f.Name] {
			t.Errorf("%q has no unique name, or does nothing", f.Name)
		}
		seen[f.Name] = true
		if ByName(f.Name).Name != f.Name {
			t.Errorf("%q is not found", f.Name)
		}
	}
}
