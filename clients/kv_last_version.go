package clients

import "github.com/epaxos/epaxos/internal/wire"

// OpLastVersion reads the version of a key, even if it does not exist. It only sets Found and Version. The last version
// of a missing key grows if the key is created and deleted again. It also grows, rarely, when the cluster collects
// tombstones.
func OpLastVersion(key string) Op { return Op{wire.Op{Kind: wire.OpLastVersion, Key: []byte(key)}} }

// CompareLastVersion compares what OpLastVersion would return.
func CompareLastVersion(key string, relation Relation, version uint64) Compare {
	return Compare{wire.Compare{
		Key: []byte(key), Target: wire.CompareLastVersion, Relation: wire.CompareRelation(relation), Version: version,
	}}
}
