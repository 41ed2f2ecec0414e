------------------------------- MODULE Splits -------------------------------
(* The bounded model of Protocol: a few transactions, and all orders of    *)
(* their commands and of the steps of splits.                              *)
EXTENDS Protocol

CONSTANTS Transactions,   \* One of the workloads below.
          TimeMax,        \* The highest timestamp.
          Optional        \* The enabled actions among "close", "expire", "withdraw" and "rebootstrap".

\* An attempt that reads and writes keys. Its coordinator's map has put the keys `prepared` into secondaries.
Transaction(name, number, primary, reads, writes, prepared) ==
    [attempt |-> [name |-> name, primary |-> primary, number |-> number],
     reads |-> reads, writes |-> writes, prepared |-> prepared]

\* 1 transaction whose primary key is between 2 secondaries.
ThreeKeys == {Transaction(1, 1, 2, {}, {1, 2, 3}, {1, 3})}
\* 2 attempts under 1 name.
Retry == {Transaction(1, number, 2, {}, {1, 2}, {1}) : number \in 1..2}
\* Each transaction reads the key that the other transaction writes.
WriteSkew == {Transaction(1, 1, 1, {2}, {1}, {2}), Transaction(2, 1, 2, {1}, {2}, {1})}
\* A transaction of 2 partitions, and a transaction of only its secondary.
Overwrite == {Transaction(1, 1, 1, {}, {1, 2}, {2}), Transaction(2, 1, 2, {2}, {2}, {})}
NoTransactions == {}

\* The possible accesses of a command. A lagging replica may have served a read with any committed version.
Shares(tx, keys) ==
    LET times(k) == IF k \in tx.reads THEN {0} \cup {v.time : v \in {v \in History : v.key = k}} ELSE {Unchecked}
        write(k) == IF k \in tx.writes THEN 10 * tx.attempt.name + tx.attempt.number ELSE NoWrite
        choices == {seen \in [keys -> UNION {times(k) : k \in keys}] : \A k \in keys : seen[k] \in times(k)}
    IN  {{[key |-> k, read |-> [time |-> seen[k], value |-> Unchecked], write |-> write(k)] : k \in keys} : seen \in choices}

TransactionStep(g, tx) ==
    LET a == tx.attempt
        clock == TabletOf(g).clock
        times == IF Bug = "votes-times-ignored" THEN {0} ELSE {0} \cup {v.time : v \in VotesOf(a)}
        after == CHOOSE time \in times : \A other \in times : other <= time
        isSecondary == tx.prepared \cap shards[g].span # {}
    IN  \/ /\ clock < TimeMax
           /\ \E keys \in SUBSET tx.prepared \ {{}} :
                Serves(g, keys) /\ \E accesses \in Shares(tx, keys) : Prepare(g, a, accesses, 0, clock + 1)
        \/ /\ Serves(g, {a.primary}) /\ Max(clock, after) < TimeMax
           /\ \E accesses \in Shares(tx, (tx.reads \cup tx.writes) \ tx.prepared) :
                \/ Commit(g, a, accesses, tx.prepared, after, Max(clock, after) + 1)
                \/ RejectCommit(g, a, accesses, tx.prepared, after)
        \/ Abort(g, a)
        \/ isSecondary /\ \E c \in commits : FinishCommit(g, a, c.time)
        \/ isSecondary /\ \E isRecorded \in BOOLEAN : FinishAbort(g, a, isRecorded)
        \/ "withdraw" \in Optional /\ Withdraw(g, a)
        \/ "expire" \in Optional /\ Settle(g, a.name)
        \/ "expire" \in Optional /\ \E names \in SUBSET Expirable(TabletOf(g), a.name + 1) : Expire(g, a.name + 1, names)

SplitStep(g, new) ==
    \/ \E at \in Keys : BeginSplit(g, at, new)
    \/ "rebootstrap" \in Optional /\ Rebootstrap(g, new)
    \/ Seal(g, new) \/ Take(g, new) \/ Release(g, new) \/ Opened(g, new)

Next ==
    \E g \in Groups :
        \/ Bootstrapped(g)
        \/ \E new \in Groups \ {g} : SplitStep(g, new)
        \/ shards[g].span # {} /\ \E tx \in Transactions : TransactionStep(g, tx)
        \/ "close" \in Optional /\ TabletOf(g).clock < TimeMax /\ Close(g, TabletOf(g).clock + 1)

Spec == Init /\ [][Next]_vars

ClosedStaysClosed == [][\A k \in Keys : KeepsClosed(k)]_vars
VerdictsAreFinal == [][\A tx \in Transactions : KeepsVerdict(tx.attempt)]_vars

AllCommit == {c.attempt.name : c \in commits} = {tx.attempt.name : tx \in Transactions}
AllGroupsServe == \A g \in Groups : map[g].stage \in {"serving", "deleted"}
GroupIsReplaced == \E g \in Groups : map[g].stage = "deleted"
=============================================================================
