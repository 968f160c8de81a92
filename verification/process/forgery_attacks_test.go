package process

import (
	"bytes"
	bin "encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"log"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks would only have their effect at the next start (rule S11).

func init() {
	attacks = append(attacks, attack{"forged-log", forgeLog, nil}, attack{"forged-values", forgeValueLog, nil})
}

// forgedHeaders returns 256 KiB of legacy headers of package segment, for all voters and at all alignments. It only
// uses what the status tells every user.
func forgedHeaders(c *rawConn, logName string) []byte {
	var status clients.Status
	if err := json.Unmarshal(orExit(c.call(wire.ClientRequest{Kind: wire.RequestStatus})), &status); err != nil {
		log.Fatal(err)
	}
	unit := []byte{0} // an odd length shifts each copy
	for _, v := range status.Members.Voters {
		incarnation, _ := strconv.ParseUint(v.Incarnation, 16, 64)
		id := bin.BigEndian.AppendUint32(bytes.Clone(c.hello.Cluster[:]), uint32(v.Replica))
		id = append(bin.BigEndian.AppendUint64(id, incarnation), logName...)
		header := make([]byte, 40)
		bin.LittleEndian.PutUint64(header[8:], 4_000_000_000)
		bin.LittleEndian.PutUint32(header, crc32.Update(crc32.ChecksumIEEE(id), crc32.MakeTable(crc32.Castagnoli), header[4:]))
		unit = append(unit, header...)
	}
	return bytes.Repeat(unit, 256<<10/len(unit))
}

// forgeLog leaves forged headers in the segments of the log that are reused. It writes no key.
func forgeLog(c *rawConn) {
	compare := wire.Compare{Target: wire.CompareValue, Relation: wire.Equal, Key: []byte("a/x"), Value: forgedHeaders(c, "")}
	for range 160 {
		mustDo(c, command(wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{compare}}))
		time.Sleep(50 * time.Millisecond)
	}
}

// forgeValueLog does the same to the value log, whose segments only later large values overwrite.
func forgeValueLog(c *rawConn) {
	value := forgedHeaders(c, "values")
	for i := range 640 {
		mustDo(c, command(wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, "a/", i%32), Value: value}))
	}
	mustDo(c, command(wire.Op{Kind: wire.OpDeleteRange, Key: []byte("a/"), End: []byte("a0")}))
}
