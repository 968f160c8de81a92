package consul

import (
	"strconv"
	"testing"

	"github.com/epaxos/epaxos/clients"
)

func TestIndexesOfUsers(t *testing.T) {
	x, span := newIndexes(), clients.Span{From: "a"}
	quiet, greedy := x.of("quiet", span, nil), x.of("greedy", span, nil)
	for i := range indexesMax {
		x.of("greedy", clients.Span{From: strconv.Itoa(i)}, nil)
	}
	if x.of("greedy", span, nil) <= greedy {
		t.Error("above the limit, the oldest index was not replaced with a higher one")
	}
	if x.of("quiet", span, nil) != quiet {
		t.Error("one user has changed an index of another one")
	}
}
