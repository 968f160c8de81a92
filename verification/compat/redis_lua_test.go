package compat

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
)

// luaHarness shows the results of a function exactly. It hides the messages of errors, which differ.
const luaHarness = `local function show(v)
  if type(v) == 'number' then return v ~= v and 'nan' or redis.call('echo', v) end
  if type(v) ~= 'table' then return type(v) .. ' ' .. tostring(v) end
  local t = {} for i = 0, table.maxn(v) do t[i+1] = show(v[i]) end return t
end
local function all(ok, ...) return ok and {select('#', ...), show({...})} or 'error' end
return all(pcall(function() %s end))`

// In these scripts, $P is replaced by a random pattern, $E by an expression, and other letters by their luaChoices.
var luaTemplates = strings.Split(`return string.find($S, $P, $I); return string.find($S, $S, $I, true);
	return string.match($S, $P); return string.gsub($S, $P, $R, $I); return string.gsub($S, $P, $R);
	local t = {} for a, b in string.gmatch($S, $P) do t[#t+1] = {a, b} end return t;
	return string.sub($S, $I, $I); return string.byte($S, $I, $I); return string.rep($S, $I), string.char($I);
	return string.len($S), string.upper($S), string.reverse($S); return string.format('%$W$V', $N);
	return string.format('%$Ws %q', $S, $S); return tonumber($N), tonumber($S), tonumber($N, 16); return $N $O $N;
	return math.$M($N, $N); return bit.$B($N, $I); return cjson.decode($N); return cjson.encode({$S, $N});
	local t = {1, 2, 3} return t, table.remove(t, $I); local t = {1, 2, 3} table.insert(t, $I, 9) return t;
	return unpack({1, 2, 3}, $I, $I); return table.concat({1, 2, 3}, $S, $I, $I); return select($I, 1, 2, 3);
	local a, b, t = 1, false, {x = 2} a = $E t.x, b = $E, $E if $E then return a, b, t.x end return $E, a;
	local function f(t, a, b) b = $E local c, d = $E while $E do return c, d, {$E, $E} end return b end return f({}, 1);
	local a, b, t = 1, nil, {x = 2} $L $L $L return t, a, b;
	local t = {5, 3, 8, 1, 9, 2, 7, 4, 6} table.sort(t, function(a, b) return a % $D < b % $D end) return t;
	local a, b, t = 1, nil, {x = 2} return ($E and 1 or a) + ($E and a or 2), t[$E or 'x'], -($E and a or a), a, b`, ";")

var luaChoices = map[string]string{
	"S": `''|'abc'|'aab (a(b)) 12'|'a-b.c]^'|'\255\195\169A'|'a\0b'|0.1+0.2|' 1 '`,
	"I": `nil|0|1|2|3|-1|-2|-20|20|'2'|'010'|1.5`,
	"N": `0|1|-7|2.5|0.1|1e15|123456789012|2^53|1e-7|'010'|'0x1F'|'-1e2'|' 5 '|'1_0'|''|'.5'`,
	"R": `'x'|'%0%1'|'%2'|'%%'|'%'|7|{a = 1, b = true}|string.upper`,
	"W": `|5|-5|05|.2|8.3|.0`, "V": `d|i|u|x|X|o|e|f|g|G|c|s`, "O": `+|-|*|/|%|..|<|==`,
	"M": `floor|ceil|abs|max|min|fmod|modf|sqrt|frexp|deg|rad`, "B": `tobit|band|bxor|lshift|arshift|ror|tohex`,
	"P": `'$p'|'$p$p'|'$p$p$p'|'^$p$p'|'($p$p)$p'|'$p($p)($p)'`,
	"p": `a|b|.|.-|.*|a?|%a+|%W|%d*|[^a]|[a-c]+|[%w-.]|[]^]|%b()|%f[%w]|()|%1|%z|%p|$|-|(|)|[|%`,
	"D": `1|2|3|10`,
	"L": `$l|$l $l|for _ in ipairs{1, 2} do $L end|for a = 1, 2 do $L end|if $E then $L else $l end|do local a $L end|` +
		`while $E do $L $x end|repeat $L $x until $E|while true do $L do break end end|if false then $l end $L`,
	"l": `t[#t+1] = 1|t[#t+1] = type(a)|a = $E|b = $E|local b = $E`,
	"x": `t[#t+1] = 2 if #t > 20 then break end`,
	"E": `a|b|t.x|nil|true|3|(not $E)|($E and $E)|($E or $E)|($E == $E)|type($E)|false|(1 < 2)|(a ~= b)|($E and $E or $E)`,
}

// TestRedisLua compares the results of fixed and random scripts with those of Redis.
func TestRedisLua(t *testing.T) {
	theirs := dialRedis(t, startRedis(t), 2)
	addr := serveRedis(t, startCluster(t))
	ours, random := dialRedis(t, addr, 2), rand.New(rand.NewPCG(*seed, 1))
	fixed, err := os.ReadFile("testdata/differential.lua")
	check(t, err)
	scripts := strings.Split(string(fixed), "\n")[1:]
	for i := range 5 * *runs {
		scripts = append(scripts, expandLua(random, strings.TrimSpace(luaTemplates[i%len(luaTemplates)])))
	}
	for _, script := range scripts {
		source := fmt.Sprintf(luaHarness, script)
		want, err := theirs.Eval(t.Context(), source, nil).Result()
		check(t, err)
		if got, err := ours.Eval(t.Context(), source, nil).Result(); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: got %q, %v; Redis returns %q", script, fmt.Sprint(got), err, fmt.Sprint(want))
		}
	}
}

func expandLua(random *rand.Rand, template string) string {
	start, rest, _ := strings.Cut(template, "$")
	if rest == "" {
		return template
	}
	choices := strings.Split(luaChoices[rest[:1]], "|")
	return start + expandLua(random, choices[random.IntN(len(choices))]) + expandLua(random, rest[1:])
}
