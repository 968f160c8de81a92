package consul

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Consul ignores parameters that it does not know, so a misspelt cas overwrites a key. We refuse them. Its clients add
// their settings to each request, though, and we accept those that cannot change the meaning of ours.

// These are lists of names for routes.
const (
	// commonParams apply to all routes. A linearizable answer satisfies each consistency, and wait is an upper limit.
	commonParams = "token pretty dc datacenter ns partition peer sameness-group filter " +
		"stale max_stale consistent leader cached wait " +
		"near relay-factor local-only connect global merge-central-config" // these only concern services and gossip
	kvGetParams = "index recurse keys raw separator " + oldSeparatorParam
)

const oldSeparatorParam = "seperator" //nolint:misspell // Consul still accepts its first spelling

// booleanParams have no value, or one such as "true" or "0".
var booleanParams = []string{"recurse", "keys", "raw", "stale", "consistent", "leader", "pretty"}

// checkParams refuses parameters that are neither common nor among those of the route, and those with several values.
// It removes the switches that are off.
func (r *request) checkParams(ofRoute string) error {
	for name, values := range r.query {
		on, notBoolean := strconv.ParseBool(values[0])
		switch {
		case !hasWord(commonParams, name) && !hasWord(ofRoute, name):
			return errorf(http.StatusBadRequest, "Invalid query parameter: %.40q is not supported for this request", name)
		case hasDifferentValues(values):
			return errorf(http.StatusBadRequest, "Conflicting values of query parameter %q", name)
		case values[0] == "" || !slices.Contains(booleanParams, name):
		case notBoolean != nil:
			return errorf(http.StatusBadRequest, "Invalid %s: must have no value, or be true or false", name)
		case !on:
			delete(r.query, name)
		}
	}
	return nil
}

func hasWord(list, word string) bool {
	for one := range strings.FieldsSeq(list) {
		if one == word {
			return true
		}
	}
	return false
}

// hasDifferentValues reports whether there are several different values.
func hasDifferentValues(values []string) bool {
	return slices.ContainsFunc(values, func(value string) bool { return value != values[0] })
}

// uintParam returns a query parameter, or 0 if it is missing.
func (r *request) uintParam(name string) (uint64, error) {
	if !r.query.Has(name) {
		return 0, nil
	}
	n, err := strconv.ParseUint(r.query.Get(name), 10, 64)
	if err != nil {
		return 0, errorf(http.StatusBadRequest, "Invalid %s: must be an unsigned 64-bit number", name)
	}
	return n, nil
}

// checkExclusiveParams returns an error if more than one of the query parameters is set.
func (r *request) checkExclusiveParams(names ...string) error {
	var set []string
	for _, name := range names {
		if r.query.Has(name) {
			set = append(set, name)
		}
	}
	if len(set) > 1 {
		return errorf(http.StatusBadRequest, "Conflicting flags: %s", strings.Join(set, ", "))
	}
	return nil
}

// durationParam returns a query parameter, or the default if it is missing or empty.
func (r *request) durationParam(name string, byDefault time.Duration) (time.Duration, error) {
	duration, err := time.ParseDuration(cmp.Or(r.query.Get(name), byDefault.String()))
	if err != nil || duration < 0 {
		return 0, errorf(http.StatusBadRequest, "Invalid %s time: must be a duration such as 30s", name)
	}
	return duration, nil
}
