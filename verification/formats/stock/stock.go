// Package stock has the typed commands of the fixtures. Their logs contain calls, so a command must never change.
package stock

import (
	"time"

	"github.com/epaxos/epaxos/commands"
)

// Order is the argument of all commands.
type Order struct {
	Key   string
	Count int
}

// Stock is the value of a key, in JSON.
type Stock struct{ Free, Reserved int }

// ErrSoldOut refuses a call of Reserve.
const ErrSoldOut = commands.Error("sold out")

// All is what the program of a new fixture offers, and BeforeLevel4 what those of earlier ones did.
var (
	All          = []commands.Command{Restock, Reserve, Stamp, Bill}
	BeforeLevel4 = []commands.Command{Restock, Reserve, Stamp}
)

func keyOf(o Order) commands.Keys { return commands.Write(o.Key) }

// Restock adds items. It panics after its write if the count is negative.
var Restock = commands.Define("restock", keyOf, func(tx *commands.Tx, o Order) (Stock, error) {
	stock, _ := tx.GetJSON[Stock](o.Key)
	stock.Free += o.Count
	tx.PutJSON(o.Key, stock)
	if o.Count < 0 {
		panic("a negative count")
	}
	return stock, nil
})

// Reserve takes items. If there are too few, it refuses after its write.
var Reserve = commands.Define("reserve", keyOf, func(tx *commands.Tx, o Order) (Stock, error) {
	stock, _ := tx.GetJSON[Stock](o.Key)
	stock.Free, stock.Reserved = stock.Free-o.Count, stock.Reserved+o.Count
	tx.PutJSON(o.Key, stock)
	if stock.Free < 0 {
		return Stock{}, ErrSoldOut
	}
	return stock, nil
})

// Stamp writes the time of its call, with a TTL of Count years.
var Stamp = commands.Define("stamp", func(o Order) commands.Keys { return keyOf(o).WithTime() },
	func(tx *commands.Tx, o Order) (time.Time, error) {
		tx.PutJSON(o.Key, tx.Now(), time.Duration(o.Count)*365*24*time.Hour)
		return tx.Now(), nil
	})

// Bill copies the greatest key with the prefix Key + "/" to Key. It has the steps of format level 4: it scans in
// reverse, and is final.
var Bill = commands.Define("bill", func(o Order) commands.Keys { return keyOf(o).ReadPrefix(o.Key + "/") },
	func(tx *commands.Tx, o Order) (string, error) {
		tx.Final()
		for key := range tx.ScanReverse(o.Key + "/") {
			tx.Put(o.Key, []byte(key))
			return key, nil
		}
		return "", nil
	})
