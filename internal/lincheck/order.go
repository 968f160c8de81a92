package lincheck

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/epaxos/epaxos/internal/wire"
)

// CheckOrder determines the order of operations from their results and reports a cycle in it. Each write of a key
// creates its next version. This determines the order of the writes, and between which writes a read took place. The
// clock shows which operations had returned before other operations were called. If there is a cycle, with each
// transaction as one step, there is no sequential order that would explain the history, so it is not strictly
// serializable. The time is linear in the length of the history, regardless of how many operations are concurrent.
//
// If there is no cycle, this proves less than Check would. CheckOrder ignores failed conditions of transactions, reads
// of absent keys if the key may have been deleted, and the position of adds, claims and releases (since their
// results do not say which version they wrote). Unless the values of puts are unique, writes of unknown outcome are
// ignored as well.
func CheckOrder(operations []Operation) (Report, error) {
	return checkOrder(precedenceGraph{keys: map[string]*keyHistory{}}, operations)
}

// CheckOrderWithVersionGaps is CheckOrder for a history during which tombstones were collected. In this case, a key
// that did not exist can continue with any higher version.
func CheckOrderWithVersionGaps(operations []Operation) (Report, error) {
	return checkOrder(precedenceGraph{keys: map[string]*keyHistory{}, allowVersionGaps: true}, operations)
}

func checkOrder(o precedenceGraph, operations []Operation) (Report, error) {
	for i := range operations {
		if err := operations[i].validate(); err != nil {
			return Report{}, fmt.Errorf("operation %d of the history, %s: %w", i, describe(&operations[i]), err)
		}
		o.addOperation(&operations[i])
	}
	o.applyRangeAccesses()
	names := make([]string, 0, len(o.keys))
	for name := range o.keys {
		names = append(names, name)
	}
	slices.Sort(names)
	report := Report{Verdict: Linearizable, OperationCount: len(operations), KeyCount: len(names)}
	for _, name := range names {
		if detail := o.keys[name].addEdges(&o); detail != "" {
			report.Verdict = NotLinearizable
			report.FailedKey = name
			report.Detail = detail
			return report, nil
		}
	}
	o.addRealTimeEdges()
	if cycle := o.describeCycle(); cycle != "" {
		report.Verdict, report.Detail = NotLinearizable, cycle
	}
	return report, nil
}

// precedenceGraph orders operations. An edge means that one operation must come before another.
type precedenceGraph struct {
	operations       []*Operation // node i is operation i; higher nodes are unknown writers and instants
	nodeCount        int
	rangeAccesses    []rangeAccess // results of operations on ranges
	edges            [][]edge
	keys             map[string]*keyHistory
	allowVersionGaps bool // whether a key may skip versions
}

// edge leads to a later node. It contains the reason for the order.
type edge struct {
	to      int
	kind    edgeKind
	key     string
	version uint64 // the version that the first node wrote or read
}

type edgeKind uint8

const (
	edgeWriteWrite edgeKind = iota + 1 // the second wrote the next known version
	edgeWriteRead                      // the second read the version that the first wrote
	edgeReadWrite                      // the second wrote the version after the one that the first read
	edgeRealTime                       // the first returned before the second was called
)

// keyHistory is the history of one key.
type keyHistory struct {
	key               string
	maybeDeleted      bool // whether a delete is possible; if so, a read that finds no key has no known position
	writes            []versionAccess
	reads             []versionAccess
	unknownPuts       map[string][]int // operations of unknown outcome, by the value that they put
	unknownWriteCount int              // number of writes that may not have happened, or whose version is unknown
}

// versionAccess is a version that was written or read by an operation.
type versionAccess struct {
	node        int
	version     uint64
	value       string
	hasValue    bool  // whether value is known
	delta       int64 // the amount that an increment added
	isIncrement bool
	suffix      string // the bytes that an append added
	isKeyAbsent bool   // whether the write deleted the key, or the read did not find it
}

func (o *precedenceGraph) addNode() int {
	o.edges = append(o.edges, nil)
	o.nodeCount++
	return o.nodeCount - 1
}

func (o *precedenceGraph) addEdge(from int, e edge) {
	if from != e.to { // a transaction that touches a key twice is still one step
		o.edges[from] = append(o.edges[from], e)
	}
}

func (o *precedenceGraph) historyOf(name []byte) *keyHistory {
	t := o.keys[string(name)]
	if t == nil {
		t = &keyHistory{key: string(name), unknownPuts: map[string][]int{}}
		o.keys[t.key] = t
	}
	return t
}

// addOperation records the effects of an operation on each of its keys.
func (o *precedenceGraph) addOperation(op *Operation) {
	if op.Outcome == wire.OutcomeNotApplied {
		return
	}
	node := o.addNode()
	o.operations = append(o.operations, op)
	if op.Outcome == wire.OutcomeUnknown {
		o.addUnknownOutcome(node, op)
		return
	}
	if op.Op.Kind != wire.OpTxn {
		o.addResult(node, &op.Op, &op.Result)
		return
	}
	taken, other := op.Op.Else, op.Op.Then
	if op.Result.Succeeded {
		taken, other = op.Op.Then, op.Op.Else
		o.addConditions(node, op.Op.Compares)
	}
	for i := range min(len(taken), len(op.Result.Results)) {
		o.addResult(node, &taken[i], &op.Result.Results[i])
	}
	for i := range other {
		if !other[i].Kind.IsForRange() {
			o.historyOf(other[i].Key) // so that ranges include it
		}
	}
}

// version is one version of a key with its writer and readers.
type version struct {
	number   uint64
	writer   int // a node, or -1 if unknown
	readers  []int
	value    string
	hasValue bool
	isDelete bool // whether the write of this version is a delete
}

// addEdges adds the order of a key's versions to the graph. If there is a contradiction between the versions, a
// description is returned.
func (t *keyHistory) addEdges(o *precedenceGraph) string {
	versions, detail := t.versions(o)
	if detail != "" {
		return detail
	}
	var before *version
	for i := range versions {
		v := &versions[i]
		if v.writer < 0 && v.number > 0 {
			v.writer = o.addNode() // an unknown writer
		}
		if before != nil {
			if before.writer >= 0 {
				o.addEdge(before.writer, edge{v.writer, edgeWriteWrite, t.key, before.number})
			}
			for _, reader := range before.readers {
				o.addEdge(reader, edge{v.writer, edgeReadWrite, t.key, before.number})
			}
		}
		for _, reader := range v.readers {
			if v.writer >= 0 {
				o.addEdge(v.writer, edge{reader, edgeWriteRead, t.key, v.number})
			}
		}
		before = v
	}
	return ""
}

// versions returns all versions that were written or read, in ascending order.
func (t *keyHistory) versions(o *precedenceGraph) ([]version, string) {
	byNumber := map[uint64]*version{}
	at := func(number uint64) *version {
		v := byNumber[number]
		if v == nil {
			v = &version{number: number, writer: -1}
			byNumber[number] = v
		}
		return v
	}
	for _, e := range t.writes {
		v := at(e.version)
		if v.writer >= 0 {
			return nil, fmt.Sprintf("lost update: both wrote version %d of %q\n%s", e.version, t.key,
				o.formatNodes(v.writer, e.node))
		}
		v.writer = e.node
		v.value = e.value
		v.hasValue = e.hasValue
		v.isDelete = e.isKeyAbsent
	}
	for _, e := range t.reads {
		if e.isKeyAbsent && t.maybeDeleted {
			continue
		}
		v := at(e.version)
		v.readers = append(v.readers, e.node)
		switch {
		case v.isDelete:
			return nil, fmt.Sprintf("version %d of %q is a delete, and is read\n%s", e.version, t.key,
				o.formatNodes(v.writer, e.node))
		case !e.hasValue:
		case !v.hasValue:
			v.value, v.hasValue = e.value, true
			if writers := t.unknownPuts[e.value]; v.writer < 0 && len(writers) == 1 {
				v.writer = writers[0]
				t.unknownWriteCount--
				delete(t.unknownPuts, e.value) // there is only one such write, so it has only one version
			}
		case v.value != e.value:
			return nil, fmt.Sprintf("version %d of %q was %.24q and is read as %.24q\n%s", e.version, t.key,
				v.value, e.value, o.formatNodes(max(v.writer, v.readers[0]), e.node))
		}
	}
	if detail := t.checkIncrementsAndAppends(byNumber, o); detail != "" {
		return nil, detail
	}
	return t.checkVersionGaps(byNumber, o)
}

// checkIncrementsAndAppends checks the results of increments and appends.
func (t *keyHistory) checkIncrementsAndAppends(versions map[uint64]*version, o *precedenceGraph) string {
	for _, e := range t.writes {
		before := &version{isDelete: true}
		if e.version > 1 {
			before = versions[e.version-1]
		}
		if e.suffix != "" && before != nil && (before.hasValue || before.isDelete) && versions[e.version].hasValue {
			if got := versions[e.version].value; got != before.value+e.suffix {
				return fmt.Sprintf("version %d of %q is %.24q, but after appending %.24q it is %.48q\n%s", e.version-1, t.key,
					before.value, e.suffix, got, o.formatNodes(e.node))
			}
		}
		if !e.isIncrement || before == nil || !before.hasValue && !before.isDelete {
			continue
		}
		var base int64
		if !before.isDelete {
			number, err := strconv.ParseInt(before.value, 10, 64)
			if err != nil {
				return fmt.Sprintf("version %d of %q is %.24q, which is not a number, but an increment succeeded\n%s",
					e.version-1, t.key, before.value, o.formatNodes(e.node))
			}
			base = number
		}
		if want := strconv.FormatInt(base+e.delta, 10); want != e.value {
			return fmt.Sprintf("version %d of %q is %d, but after adding %d it is %s\n%s", e.version-1, t.key, base, e.delta,
				e.value, o.formatNodes(e.node))
		}
	}
	return ""
}

// checkVersionGaps returns the versions in ascending order. Unless gaps are allowed, it describes a violation if more
// versions lack a known writer than there are writes with an unknown version.
func (t *keyHistory) checkVersionGaps(versions map[uint64]*version, o *precedenceGraph) ([]version, string) {
	all := make([]version, 0, len(versions))
	for _, v := range versions {
		all = append(all, *v)
	}
	slices.SortFunc(all, func(a, b version) int { return cmp.Compare(a.number, b.number) })
	written := uint64(0)
	for i := range all {
		if all[i].writer >= 0 {
			written++
		}
	}
	if len(all) == 0 {
		return nil, ""
	}
	highest := all[len(all)-1]
	if o.allowVersionGaps {
		return all, ""
	}
	if missing := highest.number - min(highest.number, written); missing > uint64(t.unknownWriteCount) {
		return nil, fmt.Sprintf("%q reached version %d, with %d known and at most %d other writes\n%s", t.key,
			highest.number, written, t.unknownWriteCount, o.formatNodes(append([]int{highest.writer}, highest.readers...)...))
	}
	return all, ""
}

// addRealTimeEdges adds the order that the clock gives. To keep the number of edges linear, operations are connected by
// a chain of instants: extra nodes, one for the time of each return.
func (o *precedenceGraph) addRealTimeEdges() {
	count := len(o.operations)
	byEnd := make([]int, 0, count)
	byCall := make([]int, 0, count)
	for i, op := range o.operations {
		byCall = append(byCall, i)
		if op.Outcome == wire.OutcomeApplied {
			byEnd = append(byEnd, i)
		}
	}
	slices.SortFunc(byEnd, func(a, b int) int { return cmp.Compare(o.operations[a].Return, o.operations[b].Return) })
	slices.SortFunc(byCall, func(a, b int) int { return cmp.Compare(o.operations[a].Call, o.operations[b].Call) })
	instant, next := -1, 0
	for _, i := range byCall {
		for next < len(byEnd) && o.operations[byEnd[next]].Return < o.operations[i].Call {
			now := o.addNode()
			if instant >= 0 {
				o.addEdge(instant, edge{to: now, kind: edgeRealTime})
			}
			o.addEdge(byEnd[next], edge{to: now, kind: edgeRealTime})
			instant = now
			next++
		}
		if instant >= 0 {
			o.addEdge(instant, edge{to: i, kind: edgeRealTime})
		}
	}
}

// formatNodes formats those nodes that are operations, one on each line.
func (o *precedenceGraph) formatNodes(nodes ...int) string {
	text := ""
	for _, node := range nodes {
		if node >= 0 && node < len(o.operations) {
			text += "  " + o.describeNode(node) + "\n"
		}
	}
	return text
}

func (o *precedenceGraph) describeNode(node int) string {
	if node >= len(o.operations) {
		return "an operation whose outcome is unknown"
	}
	op := o.operations[node]
	if op.Op.Kind == wire.OpTxn {
		return describe(op)
	}
	return fmt.Sprintf("%s: %s", op.Op.Key, describe(op))
}
