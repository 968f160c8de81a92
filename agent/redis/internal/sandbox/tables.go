package sandbox

import lua "github.com/yuin/gopher-lua"

// arrayLength returns the length of an array. It aborts the script if the array has holes. In Redis, the result would
// depend on the layout of the table.
func (vm *Interpreter) arrayLength(l *lua.LState, table *lua.LTable) int {
	n := table.Len()
	if vm.sparseTables[table] {
		vm.charge(l, n)
		for i := range n {
			if table.RawGetInt(i+1) == lua.LNil {
				vm.Abort(l, "the length of an array that contains nil is undefined")
			}
		}
		delete(vm.sparseTables, table)
	}
	return n
}

// indexOrLength returns argument i. The default is the length of the first argument.
func (vm *Interpreter) indexOrLength(l *lua.LState, i int) int {
	if l.Get(i) == lua.LNil {
		return vm.arrayLength(l, l.CheckTable(1))
	}
	return l.CheckInt(i)
}

func (vm *Interpreter) unpack(l *lua.LState) int {
	table := l.CheckTable(1)
	first := l.OptInt(2, 1)
	last := vm.indexOrLength(l, 3)
	if float64(last)-float64(first) >= callResultsMax {
		l.RaiseError("too many results to unpack") // as in Redis
	}
	for l.SetTop(0); first <= last; first++ {
		l.Push(table.RawGet(lua.LNumber(first)))
	}
	return l.GetTop()
}

func (vm *Interpreter) patchTables(library *lua.LTable) {
	vm.state.SetFuncs(library, map[string]lua.LGFunction{"insert": vm.insert, "remove": vm.remove, "sort": vm.sort})
	vm.defineFunctions(library, map[string]Function{
		"getn": func(l *lua.LState) lua.LValue { return lua.LNumber(vm.arrayLength(l, l.CheckTable(1))) },
		"maxn": func(l *lua.LState) lua.LValue {
			var largest lua.LNumber
			l.CheckTable(1).ForEach(func(key, _ lua.LValue) {
				vm.charge(l, 1)
				n, _ := key.(lua.LNumber)
				largest = max(largest, n)
			})
			return largest
		},
		"concat": func(l *lua.LState) lua.LValue {
			table := l.CheckTable(1)
			separator := l.OptString(2, "")
			out := vm.newBuilder(l)
			for i, last := l.OptInt(3, 1), vm.indexOrLength(l, 4); i <= last; i++ {
				element := table.RawGet(lua.LNumber(i))
				if !lua.LVCanConvToString(element) {
					l.RaiseError("invalid value (%s) at index %d in table for 'concat'", element.Type(), i)
				}
				out.add(Text(element))
				if i < last {
					out.add(separator)
				}
			}
			return out.value()
		},
	})
}

func (vm *Interpreter) insert(l *lua.LState) int {
	table := vm.checkWritable(l)
	end := vm.arrayLength(l, table) + 1
	i := end
	if l.GetTop() == 3 {
		i = int(checkNumber(l, 2))
	} else if l.GetTop() != 2 {
		l.RaiseError("wrong number of arguments to 'insert'")
	}
	for ; end > i; end-- {
		vm.setField(l, table, lua.LNumber(end), table.RawGet(lua.LNumber(end-1)))
	}
	vm.setField(l, table, lua.LNumber(i), l.Get(-1))
	return 0
}

func (vm *Interpreter) remove(l *lua.LState) int {
	table, i := vm.checkWritable(l), vm.indexOrLength(l, 2)
	if i < 1 || i > vm.arrayLength(l, table) {
		return 0
	}
	n := table.Len()
	field, _ := table.Next(lua.LNumber(n))
	l.Push(table.Remove(i))
	if field != lua.LNil {
		table.RawSetInt(n, lua.LNil) // an iteration would skip this field if the array shrank
	}
	return 1
}

func (vm *Interpreter) sort(l *lua.LState) int {
	table, less := vm.checkWritable(l), l.OptFunction(2, nil)
	quicksort(l, table, 1, vm.arrayLength(l, table), func(x, y lua.LValue) bool {
		vm.charge(l, instructionCostBytes)
		if less == nil {
			return l.LessThan(x, y)
		}
		return lua.LVAsBool(invoke(l, less, x, y))
	})
	return 0
}

// quicksort is the algorithm of Lua 5.1, so that equal elements end up in the same order as in Redis. It only recurses
// into the shorter part, so the stack stays small whatever less returns.
func quicksort(l *lua.LState, table *lua.LTable, low, high int, less func(x, y lua.LValue) bool) {
	for low < high {
		pivot, sorted := partition(l, table, low, high, less)
		switch {
		case sorted:
			return
		case pivot-low < high-pivot:
			quicksort(l, table, low, pivot-1, less)
			low = pivot + 1
		default:
			quicksort(l, table, pivot+1, high, less)
			high = pivot - 1
		}
	}
}

// partition divides a range of at least two elements, and returns the index of the pivot. It sorts up to three.
func partition(l *lua.LState, table *lua.LTable, low, high int, less func(x, y lua.LValue) bool) (_ int, sorted bool) {
	get := table.RawGetInt
	swap := func(i, j int) {
		x, y := get(i), get(j)
		table.RawSetInt(i, y)
		table.RawSetInt(j, x)
	}
	if less(get(high), get(low)) {
		swap(low, high)
	}
	if high-low == 1 {
		return 0, true
	}
	middle := (low + high) / 2
	if less(get(middle), get(low)) {
		swap(middle, low)
	} else if less(get(high), get(middle)) {
		swap(middle, high)
	}
	if high-low == 2 {
		return 0, true
	}
	pivot := get(middle)
	i := low
	j := high - 1
	for swap(middle, j); ; swap(i, j) {
		for i++; i <= high+1 && less(get(i), pivot); i++ {
		}
		for j--; j >= low-1 && less(pivot, get(j)); j-- {
		}
		if i > high+1 || j < low-1 {
			l.RaiseError("invalid order function for sorting")
		}
		if j < i {
			break
		}
	}
	swap(high-1, i)
	return i, false
}
