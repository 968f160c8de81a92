package product

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/verification/poll"
)

// The features that hold nothing in memory.

// ttls has keys that must keep their TTL of some hours, and others that must expire whatever happens to them.
type ttls struct{ *featureBase }

const shortTTL = 300 * time.Millisecond

func (f *ttls) step() {
	name := f.choose("long/")
	value := f.newValue()
	switch hours := f.rand.IntN(5); hours {
	case 0:
		_, err := f.client.Delete(f.ctx, f.key(name))
		f.settle(request{writes: state{name: absent}}, err)
	case 1:
		_, err := f.client.Put(f.ctx, f.key(f.choose("short/")), []byte("soon gone"), clients.WithTTL(shortTTL))
		f.settle(request{addsData: true}, err)
	default:
		_, err := f.client.Put(f.ctx, f.key(name), []byte(value), clients.WithTTL(time.Duration(hours)*time.Hour))
		f.settle(request{writes: state{name: fmt.Sprint(value, " for hours: ", hours)}, addsData: true}, err)
	}
}

func (f *ttls) observe() state {
	found := state{}
	for pair, err := range f.client.Scan(f.ctx, clients.Prefix(f.key("long/")), clients.WithTTLs()) {
		require.NoError(f, err)
		require.WithinDuration(f, must(f.client.Get(f.ctx, pair.Key))(f).Expires, pair.Expires, time.Minute)
		hours := time.Until(pair.Expires).Round(time.Hour).Hours()
		found[f.nameOf(pair.Key)] = fmt.Sprint(string(pair.Value), " for hours: ", hours)
	}
	return found
}

func (f *ttls) review() {
	poll.Until(f, "the short TTLs to end", func() (state, bool) {
		left := f.scan("short/")
		return left, len(left) == 0
	})
}

// feed has numbered entries. One transaction adds an entry, drops the oldest, and reads the newest in reverse.
type feed struct{ *featureBase }

func (f *feed) step() {
	const entriesMax, pageEntries = 5, 3
	value := f.newValue()
	name := fmt.Sprintf("%09d", f.values)
	r := request{writes: state{name: value}, addsData: true}
	txn := f.client.Txn(f.ctx).Then(clients.OpPut(f.key(name), []byte(value)))
	if names := slices.Sorted(maps.Keys(f.current())); len(names) >= entriesMax {
		txn.Then(clients.OpDelete(f.key(names[0])))
		r.writes[names[0]] = absent
	}
	txn.Then(clients.OpRange(clients.Prefix(f.key("")), clients.Reverse(), clients.Limit(pageEntries)))
	result, err := txn.Commit()
	if !f.settle(r, err) {
		return
	}
	var newest []string
	for _, pair := range slices.Backward(result.Results[len(result.Results)-1].Page.Pairs) {
		newest = append(newest, f.nameOf(pair.Key))
	}
	names := slices.Sorted(maps.Keys(f.current()))
	require.Equal(f, names[max(0, len(names)-pageEntries):], newest, "violation of linearizability: the newest entries")
}

// observe reads the feed from its end, in several pages.
func (f *feed) observe() state { return f.scan("", clients.Reverse(), clients.Limit(2)) }

// index has users with names, and finds each user by its name. One transaction changes both.
type index struct{ *featureBase }

func (f *index) step() {
	user := f.choose("user/")
	oldName, exists := f.current()[user]
	txn := f.client.Txn(f.ctx)
	r := request{writes: state{}}
	if exists {
		txn.If(clients.CompareValue(f.key(user), clients.Equal, []byte(oldName)), clients.Exists(f.key("name/"+oldName)))
		txn.Then(clients.OpDelete(f.key("name/" + oldName)))
		r.writes["name/"+oldName] = absent
	} else {
		txn.If(clients.Absent(f.key(user)))
	}

	switch choice := f.rand.IntN(5); {
	case exists && choice == 0:
		f.compareNameAsNumber(user)
		return
	case exists && choice == 1:
		txn.Then(clients.OpDelete(f.key(user)))
		r.writes[user] = absent
	default:
		name := f.newValue()
		txn.Then(clients.OpPut(f.key(user), []byte(name)), clients.OpPut(f.key("name/"+name), []byte(user)))
		r.writes[user] = name
		r.writes["name/"+name] = user
		r.addsData = true
	}
	result, err := txn.Commit()
	if f.settle(r, err) {
		require.True(f, result.Succeeded, "violation of linearizability: %s is not named %q", user, oldName)
	}
}

// compareNameAsNumber sends a condition that cannot be evaluated, so neither branch may run.
func (f *index) compareNameAsNumber(user string) {
	_, err := f.client.Txn(f.ctx).
		If(clients.CompareNumber(f.key(user), clients.Less, 10)).
		Then(clients.OpDelete(f.key(user))).
		Else(clients.OpDelete(f.key(user))).
		Commit()
	require.Error(f, err, "violation of linearizability: a name was compared as a number")
	if _, isExpected := errors.AsType[*clients.ConditionError](err); isExpected {
		err = nil
	}
	f.settle(request{}, err)
}

// transfers moves money with a typed command.
type transfers struct {
	*featureBase
	sender *clients.Client
}

type movement struct {
	From, To string
	Amount   int
}

type account struct{ Balance int }

func keysOfMovement(m movement) commands.Keys { return commands.Write(m.From, m.To) }

// move returns the new balance of the receiver.
var move = commands.Define("move", keysOfMovement, func(tx *commands.Tx, m movement) (int, error) {
	from, _ := tx.GetJSON[account](m.From)
	to, _ := tx.GetJSON[account](m.To)
	tx.PutJSON(m.From, account{from.Balance - m.Amount})
	tx.PutJSON(m.To, account{to.Balance + m.Amount})
	return to.Balance + m.Amount, nil
})

// moveAndCount is the next version of move, whose records have another member.
var moveAndCount = commands.Define("move", keysOfMovement, func(tx *commands.Tx, m movement) (int, error) {
	type account struct{ Balance, Moves int }
	from, _ := tx.GetJSON[account](m.From)
	to, _ := tx.GetJSON[account](m.To)
	tx.PutJSON(m.From, account{from.Balance - m.Amount, from.Moves + 1})
	tx.PutJSON(m.To, account{to.Balance + m.Amount, to.Moves + 1})
	return to.Balance + m.Amount, nil
})

// number returns the value of a name, or 0 if it is absent.
func (b *featureBase) number(name string) int {
	number, _ := strconv.Atoi(b.current()[name])
	return number
}

func (f *transfers) step() {
	from := f.choose("buyer/")
	to := f.choose("seller/")
	amount := 1 + f.rand.IntN(100)
	expected := f.number(to) + amount
	writes := state{from: strconv.Itoa(f.number(from) - amount), to: strconv.Itoa(expected)}
	balance, err := move.Call(f.ctx, f.sender, movement{f.key(from), f.key(to), amount})
	if f.settle(request{writes: writes, addsData: true}, err) {
		require.Equal(f, expected, balance, "violation of linearizability: %s has another balance", to)
	}
}

func (f *transfers) observe() state {
	found := f.scan("")
	for name, record := range found {
		var a account
		require.NoError(f, json.Unmarshal([]byte(record), &a))
		found[name] = strconv.Itoa(a.Balance)
	}
	return found
}

// additions has counters.
type additions struct{ *featureBase }

func (f *additions) step() {
	name := f.choose("")
	delta := 1 + f.rand.IntN(100)
	_, err := f.client.Add(f.ctx, f.key(name), int64(delta))
	f.settle(request{writes: state{name: strconv.Itoa(f.number(name) + delta)}, addsData: true}, err)
}
