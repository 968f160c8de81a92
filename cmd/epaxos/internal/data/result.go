package data

import (
	"cmp"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

func printable(v kvjson.Value) string {
	switch {
	case v.Text != nil:
		return cli.Printable([]byte(*v.Text))
	case v.Bytes != nil:
		return cli.Printable(v.Bytes)
	}
	return "-"
}

// valueCell returns the VALUE column: the value, the number of keys in a range, or a note that the value was omitted.
func valueCell(s *kvjson.Result) string {
	switch {
	case s.Omitted:
		return "(too large)"
	case s.Count != nil:
		return "(" + formatKeyCount(*s.Count) + formatContinuation(s.Next, s.Reverse) + ")"
	}
	return printable(s.Value)
}

// needsExistingKey contains the operations that have no effect if the key does not exist.
var needsExistingKey = map[string]bool{"get": true, "del": true, "take": true, "expire": true}

// resultCell returns the RESULT column: why the operation had no effect, when the key expires, or "ok".
func resultCell(s *kvjson.Result) string {
	switch {
	case !s.Succeeded:
		return "not as expected"
	case needsExistingKey[s.Op] && !s.Found:
		return "not found"
	case !s.Expires.IsZero():
		return "expires in " + max(time.Until(s.Expires), 0).Round(time.Second).String()
	}
	return "ok"
}

func (c *keyCommand) printResult(s kvjson.Result) error { return c.printResultWithPath(s, "") }

// printResultWithPath prints path instead of "fast" or "slow", unless it is empty.
func (c *keyCommand) printResultWithPath(s kvjson.Result, path string) error {
	s.Token = c.readToken().String()
	switch c.Output {
	case cli.FormatJSON:
		return cli.PrintJSON(c.Env.Stdout, s)
	case cli.FormatRaw:
		return c.printRaw(s.Data())
	}
	if s.Home != 0 {
		path = fmt.Sprintf("home %d", s.Home)
	}
	t := cli.NewTable(c.Env.Stdout, "KEY", "RESULT", "VALUE", "VERSION", "REPLICA", "PATH")
	t.AddRow(cli.Printable([]byte(s.Key)), resultCell(&s), valueCell(&s), s.Version, s.Replica,
		cmp.Or(path, commitPathName(s.Fast)))
	return t.Flush()
}

// printRaw writes bytes as they are.
func (c *keyCommand) printRaw(value []byte) error {
	if _, err := c.Env.Stdout.Write(value); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

func commitPathName(fast bool) string { return cli.Choose(fast, "fast", "slow") }
