package redis

import (
	"math"
	"math/big"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// intOf returns the integer in a key, or 0 if the key does not exist.
func intOf(result clients.Result) (int64, error) {
	if len(result.Value) > intBytesMax {
		return 0, errNotInteger
	}
	return result.Int()
}

func increment(sign int64) func(request) invocation {
	return func(r request) invocation {
		delta, ok := int64(1), true
		if len(r.args) == 3 {
			delta, ok = parseInt(r.args[2])
		}
		if !ok {
			return errorInvocation(errNotInteger)
		}
		if sign < 0 && delta == math.MinInt64 {
			return errorInvocation(respError("ERR decrement would overflow"))
		}
		increment := op{kind: opIncrement, key: r.clusterKeyOfArg(1), delta: sign * delta}
		return singleOpInvocation(increment, func(result clients.Result) reply {
			switch sum, err := intOf(result); {
			case err != nil:
				return errNotInteger
			case !result.Succeeded:
				return respError("ERR increment or decrement would overflow")
			default:
				return sum
			}
		})
	}
}

// epaxosAdd implements EPAXOS.ADD key delta [EX seconds | PX milliseconds]. It does not return the sum, so additions
// from different regions commute.
func epaxosAdd(r request) invocation {
	delta, ok := parseInt(r.args[2])
	if !ok {
		return errorInvocation(errNotInteger)
	}
	if err := wire.CheckAddDelta(delta); err != nil { // a script never sends the add itself
		return errorInvocation(respErrorf("ERR %v", err))
	}
	o := op{kind: opAdd, key: r.clusterKeyOfArg(1), delta: delta}
	if len(r.args) > 3 {
		u, timed := timeUnits[r.lowerArg(3)]
		if !timed || u.isUnixTime || len(r.args) != 5 {
			return errorInvocation(errSyntax)
		}
		var err error
		if o.expiry, err = r.parseExpiry(4, u, 1); err != nil {
			return errorInvocation(err)
		}
	}
	return singleOpInvocation(o, func(result clients.Result) reply {
		if !result.Succeeded {
			return errNotInteger
		}
		return statusOK
	})
}

// epaxosPeek implements EPAXOS.PEEK key. Unlike GET, it only asks the nearest replica. The value includes the user's
// writes through this agent, but may lack the latest ones of others.
func epaxosPeek(r request) invocation {
	return singleOpInvocation(op{kind: opPeek, key: r.clusterKeyOfArg(1), needsOldValue: true}, valueOf)
}

func incrementFloat(r request) invocation {
	key := r.clusterKeyOfArg(1)
	return viewInvocation(func(v *view) reply {
		sum, delta := parseFloat("0"), parseFloat(r.args[2])
		if e := v.get(key); len(e.value) > floatBytesMax {
			sum = nil
		} else if e.found && v.chargeBudget(len(e.value)) {
			sum = parseFloat(string(e.value))
		}
		if sum == nil || delta == nil {
			return respError("ERR value is not a valid float")
		}
		if sum.IsInf() || delta.IsInf() || sum.Add(sum, delta).MantExp(nil) > 1023 {
			return respError("ERR increment would produce NaN or Infinity")
		}
		text := strings.TrimSuffix(strings.TrimRight(sum.Text('f', 17), "0"), ".")
		if text == "-0" {
			text = "0"
		}
		v.put(key, []byte(text), keepExpiry)
		return text
	}, key)
}

// parseFloat returns nil if the text is not a number. Redis computes with a mantissa of 64 bits, so that 0.1 + 0.2 is
// printed as 0.3. We only accept the range of float64, because huge exponents are expensive.
func parseFloat(text string) *big.Float {
	if len(text) > floatBytesMax {
		return nil
	}
	approx, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(approx) {
		return nil
	}
	if approx == 0 || math.IsInf(approx, 0) {
		return big.NewFloat(approx).SetPrec(64)
	}
	exact, _, err := big.ParseFloat(text, 10, 64, big.ToNearestEven)
	if err != nil {
		return nil
	}
	return exact
}
