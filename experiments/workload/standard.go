package workload

// Standard is a workload that other databases are measured with, too.
type Standard struct {
	ID      string // its name on the command line
	Summary string
	mix     Spec
}

// Standards contains the core workloads of YCSB (Cooper et al., SoCC 2010), and transactions on two keys.
var Standards = []Standard{
	{"a", "50 % updates", Spec{Name: "YCSB A", WritePercent: 50}},
	{"b", "5 % updates", Spec{Name: "YCSB B", WritePercent: 5}},
	{"c", "only reads", Spec{Name: "YCSB C"}},
	{"d", "read latest, 5 % inserts", Spec{Name: "YCSB D", InsertPercent: 5, PreferLatest: true}},
	{"e", "scans, 5 % inserts", Spec{Name: "YCSB E", InsertPercent: 5, ScanPercent: 95}},
	{"f", "50 % get, then put", Spec{Name: "YCSB F", WritePercent: 50, Update: GetThenPut}},
	{"txn", "puts of two keys", Spec{Name: "Transactions", TxnPercent: 100}},
}

// StandardExponent is the Zipf exponent of YCSB.
const StandardExponent = 0.99

// Spec returns the workload with the load, the number of keys and the size of values of base.
func (s Standard) Spec(base Spec) Spec {
	spec := s.mix
	spec.Load = base.Load
	spec.SharedKeyCount = base.SharedKeyCount
	spec.ValueBytes = base.ValueBytes
	spec.ZipfExponent = StandardExponent
	return spec
}

// Name returns the name of the workload in reports.
func (s Standard) Name() string { return s.mix.Name }
