-- TestRedisLua runs each line in the agent and in Redis.
return 1/0 == math.huge, tostring(1/0), -1/0 .. '', 1e999
return '010' + 0, 010, -'010', '0x10' * '1e1', '010' % 3, '010' ^ 2, '010' / 4 - ' 1 '
return '0b1' + 0
return '1_0' + 0
return '1' + setmetatable({}, {__add = function() return 7 end}), setmetatable({}, {__mod = function() return 8 end}) % 2
return math.floor('010'), string.format('%d', '0100'), bit.tobit('010'), select('2', 'a', 'b')
return 1 % 0.1, 2^62 % 1000003, -5 % 3, 5 % -3, 2^53 .. '', 1e15 .. '', 1e14 .. '', 10^15
return math.log10(1000), math.log10(1e15), math.log10(0.001), math.log(8) / math.log(2), math.mod(-5, 3)
math.randomseed(7) return math.random(), math.random(100), math.random(5, 50)
return string.upper('\255\195\169a'), string.lower('\200A'), string.byte('abc')
return tonumber(string.match('abc', '%d+')), string.find('abc', 'b', 10, true)
return string.match('a-b.c', '[%w-.]+'), string.gsub('THE (q) fox', '%f[%a]%a+', 'X')
return string.match('123e4567-e89b-12d3-a456-426614174000', '(%x+)-(%x+)-(%x+)-(%x+)-(%x+)')
return #string.match(string.rep('a', 2000), '^%s*(.-)%s*$'), #string.gsub(string.rep('a', 50000), '%s+', '')
local n = 0 for i = '1', '010', '2' do n = n + i end return n
local t = {1, 2, 3} t[3] = nil return table.remove(t), #t
local t = {3, 2, 1} t[#t] = nil table.sort(t) return t
local t = {1, 2, 3} t[3] = nil t[2] = nil table.insert(t, 9) return t
local t = {} for i = 3, 1, -1 do t[i] = i end return #t, table.maxn({[1e9] = 1}), unpack({[0] = 5, 6}, 0, 1)
local t = {} for i = 1, 99 do t[i] = i end table.sort(t, function(a, b) return a % 5 < b % 5 end) return t
local t, n = {1, 2, a = 1, b = 2}, 0 for k in pairs(t) do n = n + 1 if k == 2 then table.remove(t) end end return n
local n = 0 for k, v in pairs({[0] = 1, 2, [-1] = 4, [1.5] = 8, a = 16}) do n = n + v end return n
local t = {a = 1, b = 2, c = 3} for k in pairs(t) do t[k] = nil end return next(t)
return #setmetatable({1}, {__len = function() return 5 end})
local f = 1 local f = function() return f end return f()
local function f(n) return n == 0 and 1 or n * f(n - 1) end return f(5)
local f while true do do local x = 1 f = function() return x end break end end local a, b, c = 7, 8, 9 return f()
local t = {} for i = 1, 3 do t[i] = function() return i end if i == 2 then break end end return t[1](), t[2]()
local t, i = {}, 0 repeat local x = i i = i + 1 t[i] = function() return x end until x == 2 return t[1](), t[3]()
local t = {} for i = 1, 2 do local a local b t[i] = tostring(b) b = 1 end return t
local a, b = 1, nil a = b and 2 or a b = (a or b) and not a return a, b
local function f(...) local a, b = ... return select('#', ...), (...), b end return f(1, nil, 3)
local function f(a) a = tostring(a) .. a return a end return f(1)
local function f(a, b) b = #a a = b % 2 return a, b end return f('abc')
local n = 0 do local a, b, c = 1, 2, 3 end for k in next, {5, 6, 7} do n = n + 1 end return n
return 'a' < 'b', 'B' < 'a', '\255' > 'a', 'a\0b' < 'a\0c', '10' == 10, '\x41\65\q', [[a\n]]
return cjson.decode(cjson.encode({'\255\200'})), cjson.encode({[1] = 1, [3] = 3})
return cjson.encode({[20] = 1})
return cjson.decode('"\\ud83d\\ude00\\u00e9\\u0000\\/\n"'), cjson.decode(' { "a" : [ 1 , 007, true ] } ').a
return cjson.decode('"\\ud83d"')
return cjson.decode('[1,]')
return redis.REDIS_VERSION_NUM >= 0x070000, redis.sha1hex(0.1 + 0.2), redis.call('echo', 1/0)
return string.gsub('ab', '(a)(', {a = 1})
