------------------------------- MODULE Tablet -------------------------------
(* The state machine of one partition of a table, as functions of its      *)
(* state. The code is in extensions/transactions/src/tablet.               *)
(*                                                                         *)
(* Keys, values, timestamps and names are integers. Names sort by age.     *)
(*   attempt   [name, primary, number]                                     *)
(*   access    [key, read, write]; `read` is the [time, value] that the    *)
(*             attempt has seen                                            *)
(*   version   [key, time, value]                                          *)
(*   lock      [key, holder, time, write]                                  *)
(*   decision  [attempt, time, isSettled]; time 0 withdraws the name       *)
(* A scanned range is a read of each key in the range.                     *)
EXTENDS Integers, FiniteSets

CONSTANT Bug   \* The guard to remove, or "none".

Absent    == 0    \* The value of a deleted key, and of a key that was never written.
NoWrite   == -1   \* The `write` of an access that only reads.
Unchecked == -1   \* A part of a `read` that matches every version.

Max(x, y) == IF x > y THEN x ELSE y
KeysOf(records) == {r.key : r \in records}

EmptyTablet ==
    [versions |-> {}, locks |-> {}, decisions |-> {},
     ended |-> {},   \* The attempts that were aborted or finished here.
     floor |-> 0,    \* Names below the floor have expired.
     clock |-> 0]    \* The closed timestamp.

-----------------------------------------------------------------------------
\* Queries

Newest(versions, key) ==
    LET own == {v \in versions : v.key = key}
    IN  IF own = {} THEN [key |-> key, time |-> 0, value |-> Absent]
        ELSE CHOOSE v \in own : \A other \in own : other.time <= v.time

\* Versions::at
VersionAt(versions, key, time) == Newest({v \in versions : v.key = key /\ v.time <= time}, key)

\* Locks::intent
Intents(t, key, time) ==
    {l \in t.locks : l.key = key /\ l.write # NoWrite /\ l.time <= time /\ Bug # "intent-hidden"}

Matches(read, version) ==
    read.time \in {Unchecked, version.time} /\ read.value \in {Unchecked, version.value}

Kind(kind) == [kind |-> kind, number |-> 0, time |-> 0]

\* Outcomes::verdict_of
Verdict(t, a) ==
    LET found == {d \in t.decisions : d.attempt.name = a.name}
        d == CHOOSE d \in found : TRUE
    IN  IF found # {} THEN IF d.time = 0 THEN Kind("withdrawn")
                           ELSE [kind |-> "committed", number |-> d.attempt.number, time |-> d.time]
        ELSE IF a.name < t.floor THEN Kind("forgotten")
        ELSE IF a \in t.ended THEN Kind("aborted")
        ELSE Kind("undecided")

\* Tablet::check_undecided
IsUndecided(t, a) == Verdict(t, a).kind = "undecided"

\* Verdict::time_of, or 0 unless exactly this attempt has committed.
CommitTime(verdict, a) == IF verdict.number = a.number \/ Bug = "number-ignored" THEN verdict.time ELSE 0

\* Tablet::validate
IsValid(t, a, accesses) ==
    \A x \in accesses :
        /\ \/ \A l \in t.locks : l.key = x.key => l.holder = a \/ (l.write = NoWrite /\ x.write = NoWrite)
           \/ Bug = "locks-ignored"
        /\ Matches(x.read, Newest(t.versions, x.key)) \/ Bug = "reads-unchecked"

-----------------------------------------------------------------------------
\* Commands. Each returns the next state.

\* The versions that accesses or locks write.
Written(records, time) ==
    {[key |-> r.key, time |-> time, value |-> r.write] : r \in {r \in records : r.write # NoWrite}}

\* Outcomes::record_ended
End(t, a) == IF a.name < t.floor THEN t ELSE [t EXCEPT !.ended = @ \cup {a}]

\* Tablet::prepare, after the checks. A repeated prepare keeps the first locks.
Lock(t, a, accesses, time) ==
    LET held == KeysOf({l \in t.locks : l.holder = a})
        new == {x \in accesses : x.key \notin held /\ (x.write # NoWrite \/ Bug # "reads-not-locked")}
    IN  [t EXCEPT !.clock = time,
                  !.locks = @ \cup {[key |-> x.key, holder |-> a, time |-> time, write |-> x.write] : x \in new}]

\* Tablet::commit, after the checks. The primary takes no locks.
Decide(t, a, accesses, prepared, time) ==
    [t EXCEPT !.clock = time,
              !.versions = @ \cup Written(accesses, time),
              !.decisions = @ \cup {[attempt |-> a, time |-> time,
                                     isSettled |-> prepared = {} \/ Bug = "unsettled-commit-expires"]}]

\* Tablet::finish, without the record. Time 0 aborts.
Unlock(t, a, time) ==
    LET own == {l \in t.locks : l.holder = a}
    IN  [t EXCEPT !.locks = @ \ own,
                  !.versions = IF time = 0 THEN @ ELSE @ \cup Written(own, time),
                  !.clock = IF Bug = "commit-time-ignored" THEN @ ELSE Max(@, time)]

\* Outcomes::settle
MarkSettled(t, name) ==
    [t EXCEPT !.decisions = {IF d.attempt.name = name THEN [d EXCEPT !.isSettled = TRUE] ELSE d : d \in @}]

\* Tablet::withdraw
WithdrawName(t, a) ==
    IF Verdict(t, a).kind \notin {"undecided", "aborted"} THEN t
    ELSE [t EXCEPT !.decisions = @ \cup {[attempt |-> a, time |-> 0, isSettled |-> TRUE]}]

\* The names whose decisions may be removed once the floor is `floor`.
Expirable(t, floor) == {d.attempt.name : d \in {d \in t.decisions : d.isSettled /\ d.attempt.name < floor}}

\* Outcomes::collect
Collect(t, floor, names) ==
    [t EXCEPT !.floor = IF Bug = "floor-stays" THEN @ ELSE floor,
              !.decisions = {d \in @ : d.attempt.name \notin names},
              !.ended = {a \in @ : a.name >= floor}]

\* Tablet::split_off. A decision moves with its primary key. Both halves keep `ended`, `floor` and `clock`.
Part(t, keys) ==
    [t EXCEPT !.versions = {v \in @ : v.key \in keys},
              !.locks = {l \in @ : l.key \in keys},
              !.decisions = {d \in @ : d.attempt.primary \in keys}]

UpperHalf(t, keys) ==
    LET half == Part(t, keys)
    IN  CASE Bug = "locks-lost"     -> [half EXCEPT !.locks = {}]
          [] Bug = "decisions-lost" -> [half EXCEPT !.decisions = {}]
          [] Bug = "ended-lost"     -> [half EXCEPT !.ended = {}]
          [] Bug = "floor-lost"     -> [half EXCEPT !.floor = 0]
          [] Bug = "clock-lost"     -> [half EXCEPT !.clock = 0]
          [] OTHER                  -> half
=============================================================================
