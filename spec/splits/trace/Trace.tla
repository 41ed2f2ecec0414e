-------------------------------- MODULE Trace --------------------------------
(* Checks that a run of the simulator is a behaviour of Protocol. Each      *)
(* event must be an enabled action, and the real tablet's response must be  *)
(* that of the specification. TLC stops at the first event that is neither. *)
(*                                                                          *)
(* extensions/transactions/src/tests/trace generates the module Recording.  *)
EXTENDS Protocol, Recording, Sequences

VARIABLE position   \* The number of events that have matched.

Responds(e) == Verdict(TabletOf(e.group)', e.attempt) = e.verdict

\* An event that changes nothing: a response that must agree with the tablet.
IsObserved(e) ==
    LET t == TabletOf(e.group)
    IN  CASE e.op = "Verdict" -> Verdict(t, e.attempt) = e.verdict
          [] e.op = "Blocked" -> \E l \in t.locks : l.key = e.key /\ l.holder = e.holder
          [] e.op = "Contents" -> /\ {l.holder : l \in t.locks} = e.holders
                                  /\ {d.attempt.name : d \in t.decisions} = e.decided
          [] e.op = "Read" -> /\ Serves(e.group, KeysOf(e.rows))
                              /\ e.isNewest \/ e.time <= t.clock
                              /\ \A row \in e.rows :
                                  /\ Matches(row.read, VersionAt(t.versions, row.key, e.time))
                                  /\ {<<l.holder, l.write>> : l \in Intents(t, row.key, e.time)} = row.intents
                              /\ \A key \in e.omitted :
                                  /\ Intents(t, key, e.time) = {}
                                  /\ e.onlyIntents \/ VersionAt(t.versions, key, e.time).value = Absent

Step(e) ==
    CASE e.op = "BeginSplit"   -> BeginSplit(e.group, e.at, e.new)
      [] e.op = "Bootstrapped" -> Bootstrapped(e.new)
      [] e.op = "Seal"         -> Seal(e.group, e.new)
      [] e.op = "Take"         -> Take(e.group, e.new)
      [] e.op = "Release"      -> Release(e.group, e.new)
      [] e.op = "Opened"       -> Opened(e.group, e.new)
      [] e.op = "Prepare"      -> Prepare(e.group, e.attempt, e.accesses, e.after, e.time)
      [] e.op = "Commit"       -> Commit(e.group, e.attempt, e.accesses, e.prepared, e.after, e.verdict.time) /\ Responds(e)
      [] e.op = "RejectCommit" -> RejectCommit(e.group, e.attempt, e.accesses, e.prepared, e.after)
      [] e.op = "Abort"        -> Abort(e.group, e.attempt) /\ Responds(e)
      [] e.op = "Withdraw"     -> Withdraw(e.group, e.attempt) /\ Responds(e)
      [] e.op = "FinishCommit" -> FinishCommit(e.group, e.attempt, e.time)
      [] e.op = "FinishAbort"  -> FinishAbort(e.group, e.attempt, e.isRecorded)
      [] e.op = "Settle"       -> Settle(e.group, e.name)
      [] e.op = "Expire"       -> Expire(e.group, e.floor, e.names)
      [] e.op = "Close"        -> Close(e.group, e.time)
      [] OTHER                 -> (IsObserved(e) = TRUE) /\ UNCHANGED vars

TraceInit == Init /\ position = 0
TraceNext ==
    /\ position < Len(Events)
    /\ \E e \in {Events[position + 1]} : Step(e)   \* A prime does not affect a bound `e`.
    /\ position' = position + 1

\* These properties cover the whole history, and take too long for each state.
EndsCorrectly == position = Len(Events) => OneOwner /\ NoKeyLost /\ Atomic /\ AtMostOnce /\ Serializable
=============================================================================
