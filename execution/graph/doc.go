// Package graph determines the order in which committed commands execute. It is not a stable API.
//
// # Usage
//
//	g.Learn(id, command)          // for each element of Ready.Learned
//	g.Commit(id, command, deps)   // for each element of Ready.Committed
//	for v := g.Pop(); v != nil; v = g.Pop() {
//		// Execute v, see package state.
//	}
//	// Save the writes together with g.TakeExecuted() and g.RestOfComponent().
//
// The caller may pause and save between any two commands, even within a component. A command is marked as executed
// when Pop returns it, so the marks and the writes always match.
//
// # Execution order
//
// The dependencies of a command are a vector with one slot for each column. The command depends on all instances up to
// these slots that interfere with it. It has to wait for them, and also for unknown instances, because they may
// interfere. There is no need to wait for committed no-ops or for instances that do not interfere.
//
// Commands may depend on each other. Such a cycle is a strongly connected component of the dependency graph. Components
// are executed in dependency order, and the commands of a component in the order of their instance IDs.
//
// The edges of the graph are not stored. Instead, there is a list of unexecuted vertices for each key, column and mode,
// and the dependencies of a vertex are a prefix of these lists. To find the components, we use Tarjan's algorithm
// without recursion. It traverses a list only once for all vertices of a component. If ten thousand commands on the
// same key depend on each other, this takes ten thousand steps and not the square of that. A command that accesses
// ranges or everything is wide. Its edges are found by going through the slots of each column, where an interval tree
// for each block of slots lets us skip those without a conflict.
//
// If something is missing, all vertices on the stack of the search have to wait for it. This can be an undecided
// instance, an unknown slot, or a committed vertex that is waiting itself. The search is repeated once it is known or
// executed.
//
// # Invariants
//
//	I1  All replicas execute two interfering commands in the same order. It depends only on their decisions, and
//	    not on the order in which commands and decisions arrive (section X of docs/internals/protocol).
//	I2  When Pop returns nil, it has returned the largest set of committed commands that contains all its
//	    dependencies, and each command only once.
//	I3  As long as a committed command is pending, Blockers returns at least one instance that it waits for.
//	I4  Waiting vertices form trees. The root is missing, or is about to be tried again.
//
// This package does not use clocks, goroutines, locks or I/O. The caller must fetch or recover the missing instances
// that Blockers returns.
package graph
