package program

import (
	"fmt"
	"math"
	"path/filepath"
	"testing"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/server/servertest"
)

type order struct {
	Item  string
	Count int
}

var shopCommands = []commands.Command{
	commands.Define("reserve", func(o order) commands.Keys { return commands.Write("stock/" + o.Item) },
		func(tx *commands.Tx, o order) (int, error) {
			left, _ := tx.GetJSON[int]("stock/" + o.Item)
			if left < o.Count {
				return 0, fmt.Errorf("%w: %d left", commands.Error("sold out"), left)
			}
			tx.PutJSON("stock/"+o.Item, left-o.Count)
			return left - o.Count, nil
		}),
	commands.Define("stock", func(item string) commands.Keys { return commands.Read("stock/" + item) },
		func(tx *commands.Tx, item string) (string, error) {
			value, _ := tx.Get("stock/" + item)
			return string(value) + " left", nil
		}),
	commands.Define("unprintable", func(struct{}) commands.Keys { return commands.Write("x") },
		func(*commands.Tx, struct{}) (float64, error) { return math.Inf(1), nil }),
}

func TestProgramWithCommands(t *testing.T) {
	t.Parallel()
	vars := map[string]string{"HOME": t.TempDir()}
	shop, stock := expecting(t, vars, shopCommands...), expecting(t, vars)
	_, _, stop := startDev(t, shopCommands, vars, "--listen", servertest.FreeAddr(t))
	stock(0, "ok", "", "put stock/book 9")
	shop(0, "7", "", `call reserve {"Item":"book","Count":2}`)
	shop(0, `"succeeded": true, "result": 6`, `{"Item": "book", "Count": 1}`, "call reserve - -o json")
	shop(0, `5 "5 left" 5 left`, "call reserve '{\"Item\": \"book\", \"Count\": 1}'\nset consistency session\n"+
		"call stock '\"book\"'\ncall stock '\"book\"' -o raw", "shell")
	request := " --request " + collapseSpaces(shop(0, "", "", "session open -o raw")) + "/1"
	for range 2 {
		shop(0, "4", "", `call reserve {"Item":"book","Count":1}`+request)
	}
	shop(cli.ExitFailed, "sold out: 4 left", "", `call reserve {"Item":"book","Count":5}`)
	shop(cli.ExitFailed, `"refusal": "sold out"`, "", `call reserve {"Item":"book","Count":5} -o json`)
	shop(cli.ExitUsage, "Cuont", "", `call reserve {"Item":"book","Cuont":1}`)
	shop(cli.ExitUsage, "double quotes", "", "call stock book")
	shop(cli.ExitUsage, "these commands: reserve, stock", "", "call release")
	shop(cli.ExitOutputLost, "(applied)", "", "call unprintable")
	shop(0, "reserve", "", "__complete call res")
	stock(cli.ExitUsage, "has no commands", "", "call reserve")
	stock(0, "commands: reserve, stock, unprintable", "", "status")

	backup := filepath.Join(t.TempDir(), "backup")
	stock(0, "is sound", "", "snapshot save "+backup)
	stock(0, `{"key":"stock/book","value":"4"}`, "", "export --backup "+backup)
	stop()
	_, _, stop = startDev(t, nil, vars) // a program without the commands opens their data
	stock(0, "4", "", "get stock/book")
	stop()
	shop(0, "is sound", "", "snapshot save "+backup+".merged --yes --dir "+filepath.Join(vars["HOME"], ".local/share/epaxos/dev/n1/data"))
}
