package consul

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
)

// In Consul, each datacenter, namespace, partition and peer has keys of its own. We only have one set of keys, so a
// request for another one must not reach it.

// scope contains the fields with which the body of a request chooses a namespace and a partition.
type scope struct{ Namespace, Partition string }

func (s scope) check() error {
	return cmp.Or(checkIsDefaultScope("Namespace", s.Namespace), checkIsDefaultScope("Partition", s.Partition))
}

func checkIsDefaultScope(field string, values ...string) error {
	for _, value := range values {
		if value != "" && value != "default" {
			return errorf(http.StatusBadRequest, "Invalid %s %.128q: only \"default\" exists", field, value)
		}
	}
	return nil
}

// checkScope returns an error if the query or a header asks for keys that we do not have, or for a part of ours.
func (r *request) checkScope(header http.Header) error {
	for _, name := range slices.Concat(r.query["dc"], r.query["datacenter"]) {
		if name != "" && !slices.Contains(r.options.Datacenters, name) {
			return errorf(http.StatusInternalServerError, "No path to datacenter %.128q: this agent serves %s; if these "+
				"are the same keys, add the name to --consul-datacenters", name, strings.Join(r.options.Datacenters, ", "))
		}
	}
	for _, name := range []string{"peer", "sameness-group", "filter"} {
		if strings.Join(r.query[name], "") != "" {
			return errorf(http.StatusBadRequest, "Invalid query parameter: %q is not supported", name)
		}
	}
	return cmp.Or(
		checkIsDefaultScope("namespace", slices.Concat(r.query["ns"], header.Values("X-Consul-Namespace"))...),
		checkIsDefaultScope("partition", slices.Concat(r.query["partition"], header.Values("X-Consul-Partition"))...))
}
