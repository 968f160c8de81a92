package redis

import (
	"math"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// ttlMax replaces longer times to live. Redis accepts millions of years.
const ttlMax = 100 * 365 * 24 * time.Hour

// expiry is the end of a key's life. The zero value means that it does not expire.
type expiry struct {
	at   time.Time
	ttl  time.Duration // set in addition if the client gave a duration, which then starts with the write
	keep bool          // the key keeps the expiry that it has
}

var keepExpiry = expiry{keep: true}

func (x expiry) options() []clients.PutOption {
	switch {
	case x.keep:
		return []clients.PutOption{clients.KeepTTL()}
	case x.ttl > 0:
		return []clients.PutOption{clients.WithTTL(x.ttl)}
	case !x.at.IsZero():
		return []clients.PutOption{clients.WithExpiry(x.at)}
	default:
		return nil
	}
}

func (x expiry) op(key string) clients.Op {
	switch {
	case x.ttl > 0:
		return clients.OpExpire(key, x.ttl)
	case !x.at.IsZero():
		return clients.OpExpireAt(key, x.at)
	default:
		return clients.OpPersist(key)
	}
}

// change returns the operation that gives a key this expiry. A time in the past deletes it.
func (x expiry) change(key string) op {
	if x.ttl == 0 && !x.at.IsZero() && !x.at.After(time.Now()) {
		return op{kind: opDelete, key: key}
	}
	return op{kind: opExpire, key: key, expiry: x}
}

// unit is a way to write an expiry as a number.
type unit struct {
	millis   int64
	absolute bool
}

var (
	seconds     = unit{1000, false}
	millis      = unit{1, false}
	unixSeconds = unit{1000, true}
	unixMillis  = unit{1, true}

	units = map[string]unit{"ex": seconds, "px": millis, "exat": unixSeconds, "pxat": unixMillis}
)

// expiry parses argument i, which must not be less than least.
func (r request) expiry(i int, u unit, least int64) (expiry, error) {
	n, ok := parseInt(r.args[i])
	if !ok {
		return expiry{}, errInteger
	}
	present := time.Now().UnixMilli()
	base := present * flag(!u.absolute)
	if n < max(least, math.MinInt64/u.millis) || n > (math.MaxInt64-base)/u.millis {
		return expiry{}, failuref("ERR invalid expire time in '%s' command", r.name)
	}
	at := min(max(base+n*u.millis, 1), present+ttlMax.Milliseconds())
	x := expiry{at: time.UnixMilli(at)}
	if !u.absolute && n > 0 {
		x.ttl = time.Duration(at-present) * time.Millisecond
	}
	return x, nil
}

func expire(u unit) func(request) step {
	return func(r request) step {
		only := map[string]bool{}
		for i := 3; i < len(r.args); i++ {
			switch word := r.word(i); word {
			case "nx", "xx", "gt", "lt":
				only[word] = true
			default:
				return fail(failuref("ERR Unsupported option %.128s", r.args[i]))
			}
		}
		x, err := r.expiry(2, u, math.MinInt64)
		o := x.change(r.key(1))
		switch {
		case only["nx"] && len(only) > 1:
			return fail(failure("ERR NX and XX, GT or LT options at the same time are not compatible"))
		case only["gt"] && only["lt"]:
			return fail(failure("ERR GT and LT options at the same time are not compatible"))
		case err != nil:
			return fail(err)
		case len(only) == 0:
			return single(o, func(result clients.Result) reply { return ifChanged(result, flag(result.Found)) })
		}
		return computed(func(v *view) reply {
			old := v.get(o.key).expiry.at
			never := old.IsZero()
			refused := only["nx"] && !never || only["xx"] && never ||
				only["gt"] && (never || !x.at.After(old)) || only["lt"] && !never && !x.at.Before(old)
			return flag(!refused && v.apply(o).Found)
		}, o.key)
	}
}

// ifChanged returns r, unless conn.expireLarge has failed.
func ifChanged(result clients.Result, r reply) reply {
	if !result.Succeeded {
		return failure("UNKNOWN the expiry of this large value may not have been changed: send the command on its own")
	}
	return r
}

func persist(r request) step {
	return single(op{kind: opExpire, key: r.key(1)}, func(result clients.Result) reply {
		return ifChanged(result, flag(!result.Expires.IsZero()))
	})
}

func timeToLive(u unit) func(request) step {
	return func(r request) step {
		return single(op{kind: opGet, key: r.key(1)}, func(result clients.Result) reply {
			switch {
			case !result.Found:
				return int64(-2)
			case result.Expires.IsZero():
				return int64(-1)
			}
			n := result.Expires.UnixMilli()
			if !u.absolute {
				n = max(n-time.Now().UnixMilli(), 1) // the key exists until the cluster deletes it, whatever our clock says
			}
			return (n + u.millis/2) / u.millis
		})
	}
}
