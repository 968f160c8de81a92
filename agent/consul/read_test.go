package consul

import (
	"strconv"
	"testing"

	"github.com/epaxos/epaxos/clients"
)

func TestIndexesAreIsolatedPerUser(t *testing.T) {
	x, span := newIndexTable(), clients.Span{From: "a"}
	quiet, greedy := x.indexOf("quiet", span, nil), x.indexOf("greedy", span, nil)
	for i := range indexesPerUserMax {
		x.indexOf("greedy", clients.Span{From: strconv.Itoa(i)}, nil)
	}
	if x.indexOf("greedy", span, nil) <= greedy {
		t.Error("above the limit, the oldest index was not replaced with a higher one")
	}
	if x.indexOf("quiet", span, nil) != quiet {
		t.Error("one user has changed an index of another one")
	}
}
