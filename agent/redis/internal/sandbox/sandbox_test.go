package sandbox

import (
	"context"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/epaxos/epaxos/verification/longtest"
)

const budgetBytes = 4 << 20

func runScript(ctx context.Context, source string) (result string, ok bool) {
	program, err := Compile("test", source)
	if err != nil {
		return err.Error(), false
	}
	spent := 0
	interp := New(ctx, 1, func(bytes int) bool {
		spent += bytes
		return spent <= budgetBytes
	}, func(int) bool { return true })
	defer interp.Close()
	value, ok := interp.Run(program)
	return value.String(), ok && spent <= budgetBytes
}

// twoJumps creates labels, at which a miscompiled loop can continue, see avoidJumpAtLoopStart.
const twoJumps = `local n, f = 0 if n > 0 then n = 100 end if n > 1 then n = 200 end `

// These programs use the parts of Lua that we rewrite or replace.
var programs = [][2]string{
	{`local a, b = 1, 2; a, b = b, a; return a .. b`, "21"},
	{`local t, i = {}, 1; i, t[i] = 2, 'x'; return t[1] .. i`, "x2"},
	{`local t = {}; t.a, t.b, t.c = unpack({1, 2}); return t.a .. t.b .. tostring(t.c)`, "12nil"},
	{`local t = {}; t.f = function() return 1, 2 end; return #{t.f(), t.f()} .. #{(t.f())} .. t.f()`, "311"},
	{`local t = {1, 2, a = {3}, [4] = 'x' .. 'y'}; return t[2] .. t.a[1] .. t[4]`, "23xy"},
	{`local t = {1, a = {}}; return #t`, "1"},
	{`local t = {` + strings.Repeat("7,", 599) + `8}; return #t .. t[600]`, "6008"},
	{`local t = {n = 1}; function t:f(a) return self.n + a end; return t:f(2)`, "3"},
	{`local t = {` + strings.Repeat("7,", 50) + `8}; return #t .. t[1] .. t[51]`, "5178"},
	{`local function f(...) return #{...} end; return f() .. f(1, 2)`, "02"},
	{`local u = {}; local t = setmetatable({}, {__newindex = u}); t.a = 1; return u.a`, "1"},
	{`local t = setmetatable({}, {__newindex = function(t, k, v) rawset(t, k, v+1) end}); t.a = 1; return t.a`, "2"},
	{`return 'a' .. setmetatable({}, {__concat = function(a) return a end})`, "a"},
	{`local n = 0; local function f() n = n+1; error() end; pcall(f); pcall(f); return n`, "2"},
	{`return select(4, pcall(pcall, function(a) return a, a+1 end, 1))`, "2"},
	{`return select(2, xpcall(function() error({7}) end, function(e) return e[1] end))`, "7"},
	{`return 0.1 + 0.2 .. ' ' .. tonumber('1e3') .. ' ' .. tonumber('010') .. ' ' .. tonumber('ff', 16)`, "0.3 1000 10 255"},
	{`return string.format('%d %5.2f %s %% %02x %g', '7', 1.5, 3, 10, 1/3)`, "7  1.50 3 % 0a 0.333333"},
	{`return (('a=1 b=2'):gsub('(%a)=(%d)', '%2%%%1'))`, "1%a 2%b"},
	{`return (('abc'):gsub('.', {a = 1}):gsub('c', string.upper))`, "1bC"},
	{`return ('a.b'):find('.', 1, true) .. ('a.b'):find('b') .. ('abc'):sub('2')`, "23bc"},
	{`local x = ('x'):rep(40) return ('xx' .. x .. 'y'):find(x .. 'y') .. tostring(x:find(x .. 'y'))`, "3nil"},
	{`local t = {3, 1, 2}; table.sort(t); table.insert(t, 1, 0); return table.concat(t, ',')`, "0,1,2,3"},
	{`return cjson.encode(cjson.decode('{"a":[1,null,"\\n/"],"b":{}}'))`, `{"a":[1,null,"\n\/"],"b":{}}`},
	{twoJumps + `for _, v in ipairs{1, 2, 3} do if false then f() end n = n + v end return n`, "6"},
	{twoJumps + `repeat if false then f() end n = n + 1 until n == 6 return n`, "6"},
	{twoJumps + `while false and f(1, 2) or n < 6 do n = n + 1 end return n`, "6"},
	{twoJumps + `while true do if false then f() end n = n + 1 if n == 6 then return n end end`, "6"},
	{`return bit.tohex(bit.bor(bit.lshift(1, 31), 15))`, "8000000f"},
}

func TestRewrittenProgramsKeepTheirResults(t *testing.T) {
	for _, p := range programs {
		if got, ok := runScript(t.Context(), p[0]); !ok || got != p[1] {
			t.Errorf("%s\nreturned %q, want %q", p[0], got, p[1])
		}
	}
}

func TestNoAccessToTheMachine(t *testing.T) {
	for name := range strings.FieldsSeq(`os io debug package require module dofile loadfile load loadstring print
		_printregs getfenv setfenv collectgarbage coroutine channel newproxy`) {
		if got, _ := runScript(t.Context(), "return "+name); !strings.Contains(got, "nonexistent global") {
			t.Errorf("%s is %s", name, got)
		}
	}
}

// The interpreter finds the position of an error by recursion, with one call for each level.
func TestErrorAfterTailCallsTakesLittleStack(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(1 << 20)) // a larger stack ends the test
	result, _ := runScript(t.Context(), `
		local function f(n) if n > 0 then return f(n - 1) end error('x', 3) end
		return select(2, pcall(string.gsub, 'x', 'x', function() return f(30000) end))`)
	if !strings.HasSuffix(result, " x") {
		t.Error(result)
	}
}

// This comparison makes the pivot end up behind its range, so the range never shrinks.
func TestInconsistentSortTakesLittleStack(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(256 << 10))
	_, ok := runScript(t.Context(), `
		local s = {} local first = s
		for i = 1, 8 do s.v = i >= 4 and i <= 6 s.n = i < 8 and {} or first s = s.n end
		table.sort({1, 2, 3, 4}, function() local o = s s = o.n return o.v end)`)
	if ok {
		t.Error("the sort has ended")
	}
}

func TestCopiesInErrorsArePaidFor(t *testing.T) {
	const long = `local s = ('\0'):rep(2e6) `
	for _, source := range []string{
		long + `error(s)`, long + `local n return n[s]`, long + `return #('%q'):format(s)`,
		`local t = {} setmetatable(t, {__index = function() return function(n)
			if n > 0 then t.` + strings.Repeat("A", 100_000) + `(n - 1) end error('x')
		end end}) t.f(190)`,
		`local function f(n) if n == 0 then error() end return ` + strings.Repeat("{x = ", 40) + "f(n - 1)" +
			strings.Repeat(strings.Repeat(", a = n", 56)+"}", 40) + ` end f(100)`,
	} {
		program, err := Compile("test", source)
		if err != nil {
			t.Fatal(err)
		}
		spent := 0
		spend := func(bytes int) bool { spent += bytes; return true }
		interp := New(t.Context(), 1, spend, spend)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		interp.Run(program)
		runtime.ReadMemStats(&after)
		interp.Close()
		if allocated := int(after.TotalAlloc - before.TotalAlloc); allocated > 2*spent+1<<20 {
			t.Errorf("%.80s\nallocated %d bytes, but paid %d", source, allocated, spent)
		}
	}
}

func TestHostilePrograms(t *testing.T) {
	longtest.Slow(t)
	const prelude = `local s, t = ('x'):rep(20000), {} `
	const variables = ", a, b, c, d, e, g, h, j, k, l, m, n, o, p, q, r, v, w, x, y, z"
	forever := func(expression string) string { return "for i = 1, 1e9 do t[i] = " + expression + " end" }
	for _, source := range []string{
		`while true do end`,
		`while true do pcall(function() while true do end end) end`,
		`while true do s = s .. s end`,
		`while true do local u = t; t = function() return u end end`,
		"for i = 1, 2000 do local u" + variables + " = t; t = function() return u" + variables + " end end",
		"for i = 1, 2000 do local u" + variables + " = t; local function f() return u" + variables + " end t = f end",
		"for i = 1, 2000 do local u" + variables + " = t; function t() return u" + variables + " end end",
		`_G['(table)'](0)({}, 2e7, 1)`, `return getmetatable(_G).__index(nil, '(table)')`,
		`::top:: goto top`, `do goto x end ::x::`,
		`s:find('x*y')`, "t = {" + strings.Repeat("1,", 20000) + "}",
		`local function f() return 1 + f() end f()`,
		`local function f() pcall(f) pcall(f) end f()`,
		`local function f(...) return f(1, ...) end f(s:byte(1, 15900))`,
		`s = ('0'):rep(20000) for i = 1, 999 do t[i] = s end math.max(unpack(t))`,
		`local function f(depth, ...) if depth > 0 then pcall(f, depth - 1, ...) end end f(30, unpack({}, 1, 7000))`,
		`t[6e7] = 1`, `t = {[6e7] = 1}`, `rawset(t, 6e7, 1)`, `table.insert(t, 6e7, 1)`,
		`setmetatable({}, {__newindex = t})[6e7] = 1`,
		`s:rep(1e15)`, `s:gsub('.', s)`, `s:gsub('.', {x = s})`, `('%999999s'):format('')`,
		`s:find('.*.*.*y')`, `s:find('.*.*.*y', 1, false, true)`, `s:gfind('.-.-.-y')()`, `s:match(('x?'):rep(50) .. 'y')`,
		`for i = 1, 9999 do t[i] = s end table.concat(t)`,
		`for i = 1, 60 do t = {t, t} end cjson.encode(t)`,
		`t[1] = t cjson.encode(t)`,
		`unpack(t, 1, 1e9)`,
		`for i = 1, 999 do tonumber(s) end`, `for i = 1, 999 do s:find('y') end`, `s:find(s:sub(#s / 2) .. 'y', 1, true)`,
		`for i = 1, 4000 do t[i] = table.maxn(t) end`,
		`rawset(_G, '(key)', type)`, `getmetatable(_G).__index = nil`, `setmetatable('', {})`,
		`local g, m = _G, getmetatable(_G) function m.__index() return function(x) return x end end t = {[6e7] = 1}`,
		`local m = getmetatable(_G) function m:__index() return function(x) return x end end t = {[6e7] = 1}`,
		forever(`{}`), forever(`s:upper()`), forever(`{s:byte(1, 7000)}`), forever(`{unpack({}, 1, 7000)}`),
		forever(`select(2, pcall(error, s))`), forever(`s:gmatch('')`), forever(`('%s'):format(s)`),
		"return " + strings.Repeat("{", 9000) + strings.Repeat("}", 9000),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, ok := runScript(t.Context(), prelude+source)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; ok || allocated > 16*budgetBytes {
			t.Errorf("%.120s\nsucceeded: %t, allocated %d MiB", source, ok, allocated>>20)
		}
	}
}

func TestContextStopsAProgram(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, ok := runScript(ctx, `return 1`); ok {
		t.Error("the program ran")
	}
}
