package epaxos

// Quorums of EPaxos* (Ryabinin, Gotsman, Sutra, "Making Democracy Work", OPODIS 2025, section 3 and Theorem 4).

// SlowQuorum returns the number of votes required to commit on the slow path, which is also the number of replies
// required for a recovery. It includes the replica itself.
func (m Membership) SlowQuorum() int { return m.N() - m.F }

// FastQuorum returns the number of equal pre-accepts required to commit on the fast path. It includes the command
// leader.
func (m Membership) FastQuorum() int { return m.N() - m.E }

// Baseline reports whether the simpler recovery rules are sufficient, which requires n >= 2e+f+1. Otherwise, the
// optimised rules apply. They rely on command leaders that never forget their proposals (docs/internals/protocol.md,
// rule R6).
func (m Membership) Baseline() bool { return m.N() >= 2*m.E+m.F+1 }

// LargestE returns the largest possible e for n voters and f crashes: min(f, ⌊(n-f+1)/2⌋).
func LargestE(n, f int) int { return min(f, (n-f+1)/2) }

// votersRequired returns the smallest n that is safe and live with f and e.
func votersRequired(f, e int) int { return max(2*f+1, 2*e+f-1) }
