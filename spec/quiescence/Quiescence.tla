----------------------------- MODULE Quiescence ------------------------------
(* A group quiesces and wakes, on the leader's host and on 1 follower's host. *)
(* Host heartbeats replace the group's heartbeats, and repair the follower's  *)
(* copy of the quiescence record. The code is in node/src/host/.              *)
(*                                                                            *)
(* The safety of consensus does not depend on this protocol (module Lease).   *)
(* The risk is a replica that stays quiescent behind its leader, or after its *)
(* leader has gone. So most properties are bounded liveness: they hold once   *)
(* Recovery heartbeat intervals have passed without a fault or a request.     *)
(*                                                                            *)
(* Assumptions                                                                *)
(* - Digests never collide, so the digest of 1 record is the record itself.   *)
(* - A replica reviews its state as soon as its record or its link changes.   *)
(*                                                                            *)
(* Abstractions                                                               *)
(* - There is 1 group, so a full resync is 1 message. The leader's host       *)
(*   serves each request for a resync; the code skips those that the previous *)
(*   resync serves.                                                           *)
(* - Both hosts tick together. A message may be lost, overtaken, or delayed   *)
(*   for any time, but at most 1 message is delayed in each interval.         *)
(* - A message of the leader's engine brings the follower up to date.         *)
(* - The other members only elect this leader again, and echo its heartbeats. *)
EXTENDS Naturals, FiniteSets, Sequences

CONSTANTS
    Timeout,        \* `election_timeout_min`, in heartbeat intervals
    Recovery,       \* the intervals without a disturbance after which the properties hold
    ChangesMax,     \* maximum number of writes and elections
    FaultsMax,      \* maximum number of disturbances: faults and requests
    Bug             \* the guard to remove, or "none"

VARIABLES
    leader,         \* "active", "idle" or "quiescent"; "gone" on a running host; or "host down"
    position,       \* the leader's generation and commit index
    published,      \* `Link::led` on the leader's host: a position, or None
    link,           \* the follower's `Link`. Each time is an age in intervals, up to Timeout.
    follower,       \* the follower's engine
    toFollower,     \* the queue of messages from the leader's host
    toLeader,       \* the set of messages from the follower's host: "wake" and "resync"
    calm,           \* the intervals since the last disturbance
    disturbed       \* the number of disturbances so far

leaderVars == <<leader, position, published>>
followerVars == <<link, follower>>
network == <<toFollower, toLeader>>
vars == <<leaderVars, followerVars, network, calm, disturbed>>

None == [generation |-> 0, commit |-> 0]
Min(a, b) == IF a < b THEN a ELSE b
Older(age) == Min(age + 1, Timeout)

InFlight == Len(toFollower) + Cardinality(toLeader)

(* Each of these operators returns a sequence of 1 message. A record is       *)
(* `Signal::Quiesce`, `Signal::Awake` if it is None, or a full resync.        *)
Record(at) == <<[kind |-> "record", at |-> at]>>
HostHeartbeat == <<[kind |-> "host heartbeat", at |-> published]>>
EngineMessage == <<[kind |-> "engine", at |-> position]>>

NewLink == [state |-> "timed out", copy |-> None, mismatches |-> 0, received |-> Timeout, confirmed |-> Timeout]

(* LeaderPosition::is_followed                                                *)
Follows(f, at) == f.hasLeader /\ f.at.generation = at.generation

(* HostedGroup::matches_record                                                *)
Matches(f, l) ==
    /\ l.state = "confirmed" /\ Follows(f, l.copy)
    /\ f.at.commit = l.copy.commit \/ Bug = "quiesces-at-any-index"

FollowerIsQuiescent == Matches(follower, link)

(* HostedGroup::report_host_heartbeats, before each round of the replica.     *)
WithHostHeartbeats(f, l) ==
    IF Follows(f, l.copy) /\ Bug # "host-heartbeats-not-counted"
    THEN [f EXCEPT !.contact = Min(@, l.confirmed)] ELSE f

(* Raft::accept_leader, and the replication that follows.                     *)
WithLeader(f, at) ==
    IF at.generation < f.at.generation THEN f
    ELSE [hasLeader |-> TRUE, contact |-> 0, at |-> [at EXCEPT !.commit = IF @ < f.at.commit THEN f.at.commit ELSE @]]

WithoutLeader(f) == [f EXCEPT !.hasLeader = FALSE, !.contact = Timeout]

-----------------------------------------------------------------------------
Init ==
    /\ leader = "active" /\ position = [generation |-> 1, commit |-> 1] /\ published = None
    /\ link = NewLink
    /\ follower = [hasLeader |-> TRUE, contact |-> 0, at |-> position]
    /\ toFollower = <<>> /\ toLeader = {}
    /\ calm = 0 /\ disturbed = 0

Disturb == disturbed < FaultsMax /\ disturbed' = disturbed + 1 /\ calm' = 0

(* Link::check_timeouts, 1 interval later                                     *)
Aged(l) ==
    LET aged == [l EXCEPT !.received = Older(@), !.confirmed = Older(@)]
    IN  IF aged.received = Timeout /\ Bug # "silence-unnoticed" THEN [aged EXCEPT !.state = "timed out"]
        ELSE IF l.mismatches > 0 /\ l.state = "confirmed" /\ 2 * aged.confirmed >= Timeout
             THEN [aged EXCEPT !.state = "unconfirmed"] ELSE aged

(* A heartbeat interval passes. A message that is still in flight is delayed. *)
Tick ==
    /\ InFlight <= 1
    /\ IF InFlight = 0 THEN calm' = Min(calm + 1, Recovery) /\ UNCHANGED disturbed ELSE Disturb
    /\ link' = Aged(link)
    \* Raft::on_election_due. Replica::tick_at gives a quiescent engine no ticks.
    /\ follower' = LET f == [follower EXCEPT !.contact = Older(@)]
                   IN  IF f.contact = Timeout /\ ~Matches(f, link') THEN WithoutLeader(f) ELSE f
    /\ leader' = IF leader = "active" THEN "idle" ELSE leader
    /\ toFollower' = toFollower
          \* Raft::on_heartbeat_due, or an append that replaces the heartbeat
          \o (IF leader \in {"active", "idle"} THEN EngineMessage ELSE <<>>)
          \* Task::send_heartbeats
          \o (IF leader # "host down" THEN HostHeartbeat ELSE <<>>)
    /\ toLeader' = toLeader
          \* Link::next_heartbeat sets `wants_resync`.
          \cup (IF link'.mismatches > (IF link'.state = "confirmed" THEN 1 ELSE 0) /\ Bug # "no-full-resync"
                THEN {"resync"} ELSE {})
          \* HostedGroup::matches_record sends `Signal::Wake`.
          \cup (IF link'.copy # None /\ link'.state # "timed out" /\ ~Matches(follower', link')
                THEN {"wake"} ELSE {})
    /\ UNCHANGED <<position, published>>

-----------------------------------------------------------------------------
(* The leader's host                                                          *)

(* HostedGroup::review and publish. The follower may have missed all of the   *)
(* leader's messages, because Raft::is_idle ignores an unresponsive member.   *)
Quiesce ==
    /\ leader = "idle" /\ leader' = "quiescent"
    /\ published' = position
    /\ toFollower' = toFollower \o Record(position)
    /\ UNCHANGED <<position, followerVars, toLeader>>

(* HostedGroup::withdraw                                                      *)
Withdraw ==
    IF published = None \/ Bug = "record-kept" THEN UNCHANGED <<published, toFollower>>
    ELSE published' = None /\ toFollower' = toFollower \o Record(None)

(* Link::handle_signal and HostedGroup::before_events                         *)
ReceiveWake ==
    /\ "wake" \in toLeader /\ toLeader' = toLeader \ {"wake"}
    /\ IF leader = "quiescent" /\ Bug # "leader-not-woken"
       THEN leader' = "active" /\ Withdraw
       ELSE UNCHANGED <<leader, published, toFollower>>
    /\ UNCHANGED <<position, followerVars>>

(* Link::handle_heartbeat sends a full resync, and a host heartbeat.          *)
ReceiveResyncRequest ==
    /\ "resync" \in toLeader /\ toLeader' = toLeader \ {"resync"}
    /\ toFollower' = IF leader = "host down" THEN toFollower ELSE toFollower \o Record(published) \o HostHeartbeat
    /\ UNCHANGED <<leaderVars, followerVars>>

-----------------------------------------------------------------------------
(* The follower's host                                                        *)

(* Link::handle_heartbeat                                                     *)
AfterHostHeartbeat(digest) ==
    IF digest = link.copy \/ Bug = "digest-ignored"
    THEN [link EXCEPT !.received = 0, !.confirmed = 0, !.mismatches = 0, !.state = "confirmed"]
    ELSE [link EXCEPT !.received = 0, !.mismatches = Min(@ + 1, 2),
                      !.state = IF @ = "timed out" THEN "unconfirmed" ELSE @]

(* HostedGroup::find_record passes the heartbeat in a new record to an engine *)
(* that is behind. The engine learns its leader, but gets no entries.         *)
AfterRecord(at) ==
    IF at \notin {None, link.copy} /\ (~Follows(follower, at) \/ follower.at.commit < at.commit)
    THEN WithLeader(follower, [at EXCEPT !.commit = 0]) ELSE follower

(* Task::unbundle and Link::handle_signal                                     *)
Receive ==
    /\ toFollower # <<>> /\ toFollower' = Tail(toFollower)
    /\ LET m == Head(toFollower) IN
          /\ link' = CASE m.kind = "engine" -> link
                       [] m.kind = "record" -> [link EXCEPT !.copy = m.at]
                       [] m.kind = "host heartbeat" -> AfterHostHeartbeat(m.at)
          /\ follower' = WithHostHeartbeats(CASE m.kind = "engine" -> WithLeader(follower, m.at)
                                              [] m.kind = "record" -> AfterRecord(m.at)
                                              [] m.kind = "host heartbeat" -> follower, link')
    /\ UNCHANGED <<leaderVars, toLeader>>

-----------------------------------------------------------------------------
(* Disturbances                                                               *)

Leads == leader \in {"active", "idle", "quiescent"}
MayChange == position.commit <= ChangesMax

(* A read or a write wakes the leader (HostedGroup::review).                  *)
Request ==
    /\ Leads /\ leader' = "active" /\ Withdraw
    /\ position' = position \/ (MayChange /\ position' = [position EXCEPT !.commit = @ + 1])
    /\ UNCHANGED <<followerVars, toLeader>>

(* The leader steps down, or its group stops (HostedGroup::end).              *)
StepDown == Leads /\ leader' = "gone" /\ Withdraw /\ UNCHANGED <<position, followerVars, toLeader>>

(* The leader's host crashes and loses its records, or starts again.          *)
CrashOrStart ==
    /\ leader' = IF leader = "host down" THEN "gone" ELSE "host down"
    /\ published' = None
    /\ UNCHANGED <<position, followerVars, network>>

(* Raft::become_leader: the other members elect the same node again.          *)
ElectAgain ==
    /\ leader = "gone" /\ MayChange /\ leader' = "active"
    /\ position' = [generation |-> position.generation + 1, commit |-> position.commit + 1]
    /\ UNCHANGED <<published, followerVars, network>>

(* Link::new and recovery::recover                                            *)
RestartFollower == link' = NewLink /\ follower' = WithoutLeader(follower) /\ UNCHANGED <<leaderVars, network>>

(* The next message is lost, or is overtaken by all other messages.           *)
NetworkFault ==
    /\ \/ /\ toFollower # <<>> /\ UNCHANGED toLeader
          /\ toFollower' \in {Tail(toFollower), Append(Tail(toFollower), Head(toFollower))}
       \/ \E m \in toLeader : toLeader' = toLeader \ {m} /\ UNCHANGED toFollower
    /\ UNCHANGED <<leaderVars, followerVars>>

Next ==
    \/ Tick
    \/ (Quiesce \/ ReceiveWake \/ ReceiveResyncRequest \/ Receive) /\ UNCHANGED <<calm, disturbed>>
    \/ Disturb /\ (Request \/ StepDown \/ CrashOrStart \/ ElectAgain \/ RestartFollower \/ NetworkFault)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Properties                                                                 *)

(* A quiescent follower's election timer has not expired. So the follower     *)
(* starts no election when a request wakes the group.                         *)
WakingStartsNoElection == FollowerIsQuiescent => follower.contact < Timeout

HasRecovered == calm = Recovery /\ InFlight = 0

(* The follower's host has the right record.                                  *)
RecordConverges == HasRecovered /\ leader # "host down" => link.copy = published

(* The follower has caught up, and is quiescent exactly if its leader is.     *)
FollowerConverges ==
    HasRecovered /\ Leads =>
        follower.hasLeader /\ follower.at = position /\ (FollowerIsQuiescent <=> leader = "quiescent")

(* The follower has noticed the loss of its leader, and campaigns.            *)
LostLeaderIsNoticed == HasRecovered /\ ~Leads => ~follower.hasLeader

-----------------------------------------------------------------------------
(* States that must be reachable                                              *)

BothQuiescent == HasRecovered /\ leader = "quiescent" /\ FollowerIsQuiescent
QuiescentBehindLeader == FollowerIsQuiescent /\ follower.at.commit < position.commit
QuiescentInOldGeneration == FollowerIsQuiescent /\ follower.at.generation < position.generation
QuiescentWithoutLeader == FollowerIsQuiescent /\ leader = "host down"
LaggingFollowerWakesLeader == "wake" \in toLeader /\ leader = "quiescent" /\ follower.at # position
=============================================================================
