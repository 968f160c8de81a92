package redis

import (
	"math"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// expiry is the end of a key's life. The zero value means that it does not expire.
type expiry struct {
	at            time.Time
	ttl           time.Duration // set in addition if the client gave a duration, which then starts with the write
	keepsExisting bool          // the key keeps the expiry that it has
	isLock        bool          // SET NX has created the key with a TTL, so no undo may change it
}

var keepExpiry = expiry{keepsExisting: true}

func (x expiry) putOptions() []clients.PutOption {
	var option clients.PutOption
	switch {
	case x.keepsExisting:
		option = clients.KeepTTL()
	case x.ttl > 0:
		option = clients.WithTTL(x.ttl)
	case !x.at.IsZero():
		option = clients.WithExpiry(x.at)
	default:
		return nil
	}
	if x.isLock {
		option = clients.AsLock(option)
	}
	return []clients.PutOption{option}
}

func (x expiry) toClientOp(key string) clients.Op {
	switch {
	case x.ttl > 0:
		return clients.OpExpire(key, x.ttl)
	case !x.at.IsZero():
		return clients.OpExpireAt(key, x.at)
	default:
		return clients.OpPersist(key)
	}
}

// replace gives a key of a view another expiry. If the key was a lock (see isLock), it remains a lock, as in the
// cluster.
func (x *expiry) replace(next expiry) {
	next.isLock = next.isLock || x.isLock
	*x = next
}

// updateOp returns the operation that gives a key this expiry. A time in the past deletes it.
func (x expiry) updateOp(key string) op {
	if x.ttl == 0 && !x.at.IsZero() && !x.at.After(time.Now()) {
		return op{kind: opDelete, key: key}
	}
	return op{kind: opExpire, key: key, expiry: x}
}

// timeUnit is a way to write an expiry as a number.
type timeUnit struct {
	millis     int64
	isUnixTime bool
}

var (
	seconds     = timeUnit{1000, false}
	millis      = timeUnit{1, false}
	unixSeconds = timeUnit{1000, true}
	unixMillis  = timeUnit{1, true}

	timeUnits = map[string]timeUnit{"ex": seconds, "px": millis, "exat": unixSeconds, "pxat": unixMillis}
)

// clockAheadOfCluster returns how far our clock is ahead of the cluster's, or 0. We cannot know which of them a program
// means by a time of day, so we take the one that is behind: then no key expires early.
func (r request) clockAheadOfCluster() time.Duration {
	return max(r.conn.server.clockError(r.conn.user.User), 0)
}

// parseExpiry parses argument i as an expiry in the unit u. The number must not be less than minimum.
func (r request) parseExpiry(i int, u timeUnit, minimum int64) (expiry, error) {
	n, ok := parseInt(r.args[i])
	if !ok {
		return expiry{}, errNotInteger
	}
	nowMillis := time.Now().UnixMilli()
	base := nowMillis * boolToInt(!u.isUnixTime)
	if n < max(minimum, math.MinInt64/u.millis) || n > (math.MaxInt64-base)/u.millis {
		return expiry{}, respErrorf("ERR invalid expire time in '%s' command", r.name)
	}
	at := min(max(base+n*u.millis, 1), nowMillis+ttlMax.Milliseconds())
	x := expiry{at: time.UnixMilli(at)}
	if u.isUnixTime {
		x.at = x.at.Add(r.clockAheadOfCluster())
	}
	if !u.isUnixTime && n > 0 {
		x.ttl = time.Duration(at-nowMillis) * time.Millisecond
	}
	return x, nil
}

func expire(u timeUnit) func(request) invocation {
	return func(r request) invocation {
		conditions := map[string]bool{}
		for i := 3; i < len(r.args); i++ {
			switch word := r.lowerArg(i); word {
			case "nx", "xx", "gt", "lt":
				conditions[word] = true
			default:
				return errorInvocation(respErrorf("ERR Unsupported option %.128s", r.args[i]))
			}
		}
		x, err := r.parseExpiry(2, u, math.MinInt64)
		o := x.updateOp(r.clusterKeyOfArg(1))
		switch {
		case conditions["nx"] && len(conditions) > 1:
			return errorInvocation(respError("ERR NX and XX, GT or LT options at the same time are not compatible"))
		case conditions["gt"] && conditions["lt"]:
			return errorInvocation(respError("ERR GT and LT options at the same time are not compatible"))
		case err != nil:
			return errorInvocation(err)
		case len(conditions) == 0:
			return singleOpInvocation(o, func(result clients.Result) reply { return boolToInt(result.Found) })
		}
		return viewInvocation(func(v *view) reply {
			old := v.getMetadata(o.key).expiry.at
			never := old.IsZero()
			refused := conditions["nx"] && !never || conditions["xx"] && never ||
				conditions["gt"] && (never || !x.at.After(old)) || conditions["lt"] && !never && !x.at.Before(old)
			return boolToInt(!refused && v.apply(o).Found)
		}, o.key)
	}
}

func persist(r request) invocation {
	return singleOpInvocation(op{kind: opExpire, key: r.clusterKeyOfArg(1)}, func(result clients.Result) reply {
		return boolToInt(!result.Expires.IsZero())
	})
}

func timeToLive(u timeUnit) func(request) invocation {
	return func(r request) invocation {
		lead := r.clockAheadOfCluster()
		return singleOpInvocation(op{kind: opGet, key: r.clusterKeyOfArg(1)}, func(result clients.Result) reply {
			switch {
			case !result.Found:
				return int64(-2)
			case result.Expires.IsZero():
				return int64(-1)
			}
			n := result.Expires.Add(-lead).UnixMilli()
			if !u.isUnixTime { // the key exists until the cluster deletes it, whatever our clock says
				n = max(result.Expires.UnixMilli()-time.Now().UnixMilli(), 1)
			}
			return (n + u.millis/2) / u.millis
		})
	}
}
