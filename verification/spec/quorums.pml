/* The quorums of docs/internals/protocol/consensus.md (rules P4 and P7 to P9), which both models share.
 *
 * A set of voters is a bit mask. Voter 0 is the anchor, and the next F-1 voters are its deputies. The model that includes
 * this file defines `leader`, and `count`, which has the size of each set. */

/* rule(name) is true, unless the setting BUG removes this rule. */
#define rule(name) (BUG != name)

#define ALL ((1 << N) - 1)
#define only(v) (1 << (v))
#define has(S, v) (((S) >> (v)) & 1)

/* The anchor and its deputies. */
#define NAMED (ANCHOR -> (1 << F) - 1 : 0)
#define anchorLeads (ANCHOR && leader == 0)

/* P7: the voters of S that may commit on open votes, if all of S have cast equal votes. */
#define hasOpenQuorum(S) (anchorLeads && (S & NAMED) == NAMED && S != NAMED)
#define openCommitters(S) (hasOpenQuorum(S) -> S & ~(rule(P7_ordinary) -> NAMED : only(0)) : 0)

/* P4, P9 */
#define lacksAtMostOne(S) (!ANCHOR || anchorLeads || count[S & NAMED] >= F - 1 || !rule(P9_fast))
#define isFast(S) (has(S, leader) && count[S] >= N - E - !rule(P4_quorum) && lacksAtMostOne(S) || openCommitters(S))

/* P8, P9 */
#define hasAnchor(S) (!ANCHOR || has(S, 0) || !rule(P9_sure))
#define isSure(S) (isFast(S) && (anchorLeads && N == 3 || 2 * count[S] > N + F && hasAnchor(S)))
