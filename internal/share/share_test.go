package share

import (
	"fmt"
	"slices"
	"testing"
)

func TestPoolLeavesRoom(t *testing.T) {
	p := NewPool(64)
	for i, test := range []struct {
		admin bool
		want  int
	}{{false, 48}, {false, 12}, {false, 0}, {true, 3}, {true, 1}, {true, 0}} {
		user := fmt.Sprint(i)
		for p.Take(user, test.admin, 1) {
		}
		if got := p.Used(user); got != test.want {
			t.Errorf("user %d got %d, want %d", i, got, test.want)
		}
	}
	for user, used := range p.used {
		p.Add(user, -used)
	}
	if p.TotalUsed() != 0 || len(p.used) != 0 || p.Room("", false) != 64 {
		t.Errorf("after everything was released: %+v", p)
	}
}

func TestExcessOnlyAffectsItsUser(t *testing.T) {
	p := NewPool(64)
	p.Add("greedy", 100)
	if greedy, modest := p.Room("greedy", false), p.Room("modest", false); greedy != -52 || modest != 12 {
		t.Errorf("the users have room for %d and %d, want -52 and 12", greedy, modest)
	}
}

func TestQueueIsRoundRobin(t *testing.T) {
	var q Queue[string]
	for _, item := range []string{"a1", "a2", "a3", "b1", "c1", "c2", "d1", "d2"} {
		q.Push(item[:1], item)
	}
	var got []string
	ready := func(item string) bool { return item != "d1" }
	for item, ok := q.Pop(ready); ok; item, ok = q.Pop(ready) {
		got = append(got, item)
	}
	if want := []string{"a1", "b1", "c1", "a2", "c2", "a3"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	q.DeleteFunc(func(item string) bool { return item[0] == 'd' })
	if !q.Empty() || len(q.byUser) > 0 {
		t.Errorf("the queue is not empty: %+v", q)
	}
}

func TestBudgetServesEveryUser(t *testing.T) {
	var b TurnBudget
	b.Spend("greedy", 5)
	if b.Allows("greedy") || !b.Allows("modest") {
		t.Error("a spent budget must only stop the user who spent it")
	}
	b.Spend("modest", 0.1)
	if b.Allows("modest") {
		t.Error("the turn does not end")
	}
}

// Users whose queues become empty and are filled again must not keep the turn among themselves.
func TestQueueStarvesNobody(t *testing.T) {
	for _, returning := range [][]string{{"b"}, {"b", "c"}} {
		const rounds = 5
		var q Queue[string]
		for _, user := range append(slices.Repeat([]string{"a"}, rounds), returning...) {
			q.Push(user, user)
		}
		want := slices.Repeat(append([]string{"a"}, returning...), rounds)
		var got []string
		for range want {
			user, _ := q.Pop(func(string) bool { return true })
			got = append(got, user)
			if user != "a" {
				q.Push(user, user)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
