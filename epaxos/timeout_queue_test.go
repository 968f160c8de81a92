package epaxos

import "testing"

func TestEmptyQueueKeepsNoInstance(t *testing.T) {
	var f timeoutQueue
	for i := range 2100 {
		f.push(0, &instance{})
		if i >= 1000 {
			f.pop(0)
		}
	}
	for f.pop(0) != nil {
	}
	for i, e := range f.entries[:cap(f.entries)] {
		if e.in != nil {
			t.Fatalf("entry %d still points to an instance", i)
		}
	}
}
