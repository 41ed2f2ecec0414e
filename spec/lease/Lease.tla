-------------------------------- MODULE Lease --------------------------------
(* The lease of a Raft leader whose group quiesces, with clock drift, host    *)
(* heartbeats, restarts and a leadership transfer. The code is in raft/src/   *)
(* and support/engine/src/election_timers.rs.                                 *)
(*                                                                            *)
(* Assumptions                                                                *)
(* - Clocks never stop. The leader's clock misses at most 1 of any Timeout    *)
(*   ticks of the other clocks, so the drift is 1 / Timeout. A fast leader or *)
(*   a slow follower would only end the lease sooner or delay an election.    *)
(* - All members have the same timeouts, and the membership does not change.  *)
(*                                                                            *)
(* Abstractions                                                               *)
(* - The module follows the leader of 1 arbitrary term, which has committed   *)
(*   its first entry. All later terms count as 1 term.                        *)
(* - Each time is an age in ticks, up to a limit. So runs have any length.    *)
(* - No step is ever due. This covers pauses, and quiescent followers, whose  *)
(*   engines get no ticks.                                                    *)
(* - Host heartbeats and reports of an ended process may be arbitrarily       *)
(*   wrong, so the result does not depend on the module Quiescence.           *)
(* - There is no pre-vote and no comparison of logs. Both only prevent votes. *)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS
    Followers,      \* the voters besides the leader
    Timeout,        \* `election_timeout_min`, in ticks
    Bug             \* the guard to remove, or "none"

VARIABLES
    leader,         \* "awake", "quiescent", or "ended" after a crash or a step-down
    transferred,    \* whether the leader has begun a leadership transfer
    round,          \* the age of the newest heartbeat round, on the leader's clock
    echoed,         \* echoed[f]: the age of the newest round to which f has responded, on the leader's clock
    confirmed,      \* confirmed[f]: the age of the newest round whose response has reached the leader
    missed,         \* the ticks since the leader's clock has missed a tick
    state,          \* state[f]: "following", "leaderless", "later term", or "voted" in a later term
    contact,        \* contact[f]: the age of `ElectionTimers::contact`
    uptime          \* uptime[f]: the ticks since f has started

leaderVars == <<leader, transferred, round, confirmed, missed>>
vars == <<leaderVars, echoed, state, contact, uptime>>

Min(a, b) == IF a < b THEN a ELSE b
IsQuorum(count) == 2 * count > Cardinality(Followers) + 1

(* Timing::lease                                                              *)
Duration == IF Bug = "drift-ignored" THEN Timeout ELSE Timeout - 1

(* Raft::has_lease and ReadQueue::proves_lease. A lease read is served from   *)
(* the local state exactly if this holds.                                     *)
HasLease ==
    /\ leader # "ended"
    /\ ~transferred \/ Bug = "lease-after-transfer"
    /\ IsQuorum(1 + Cardinality({f \in Followers : confirmed[f] < Duration}))

InLeadersTerm(f) == state[f] \in {"following", "leaderless"}

-----------------------------------------------------------------------------
Init ==
    /\ leader = "awake" /\ transferred = FALSE /\ round = Duration /\ missed = Timeout - 1
    /\ echoed = [f \in Followers |-> Duration]
    /\ confirmed = echoed
    /\ state = [f \in Followers |-> "leaderless"]
    /\ contact = [f \in Followers |-> Timeout]
    /\ uptime = [f \in Followers |-> Timeout]

Tick ==
    /\ \E step \in IF missed = Timeout - 1 THEN {0, 1} ELSE {1} :
          /\ missed' = IF step = 0 THEN 0 ELSE Min(missed + 1, Timeout - 1)
          /\ round' = Min(round + step, Duration)
          /\ echoed' = [f \in Followers |-> Min(echoed[f] + step, Duration)]
          /\ confirmed' = [f \in Followers |-> Min(confirmed[f] + step, Duration)]
    /\ contact' = [f \in Followers |-> Min(contact[f] + 1, Timeout)]
    /\ uptime' = [f \in Followers |-> Min(uptime[f] + 1, Timeout)]
    /\ UNCHANGED <<leader, transferred, state>>

-----------------------------------------------------------------------------
(* The leader                                                                 *)

(* Raft::on_heartbeat_due and ReadQueue::begin_round                          *)
BeginRound ==
    /\ leader = "awake" /\ round' = 0
    /\ UNCHANGED <<leader, transferred, confirmed, missed, echoed, state, contact, uptime>>

(* HostedGroup::review quiesces or wakes the leader. A quiescent leader runs  *)
(* no check-quorum, so it may be deposed long before it notices.              *)
ChangeActivity ==
    /\ leader # "ended" /\ leader' \in {"awake", "quiescent", "ended"}
    /\ UNCHANGED <<transferred, round, confirmed, missed, echoed, state, contact, uptime>>

(* LeadershipTransfer::begin. `TimeoutNow` may arrive at any later time.                *)
BeginTransfer ==
    /\ leader = "awake" /\ transferred' = TRUE
    /\ UNCHANGED <<leader, round, confirmed, missed, echoed, state, contact, uptime>>

Confirm(f, age) ==
    /\ confirmed' = [confirmed EXCEPT ![f] = age]
    /\ UNCHANGED <<leader, transferred, round, missed, echoed, state, contact, uptime>>

(* Raft::accept_response: the lease counts from the start of the round.       *)
ReceiveResponse(f) ==
    echoed[f] < confirmed[f] /\ Confirm(f, IF Bug = "lease-from-response" THEN 0 ELSE echoed[f])

(* Raft::on_host_heartbeat on the leader renews only `Peer::contact`, on      *)
(* which no lease depends.                                                    *)
HostHeartbeatAtLeader(f) ==
    leader = "quiescent" /\ Confirm(f, IF Bug = "lease-from-host-heartbeat" THEN 0 ELSE confirmed[f])

-----------------------------------------------------------------------------
(* The followers                                                              *)

(* Raft::accept_leader, for a heartbeat of any round so far. An expired round *)
(* also stands for the heartbeat in a quiescence record, to which             *)
(* Replica::handle_leader_heartbeat sends no response.                        *)
ReceiveHeartbeat(f) ==
    /\ InLeadersTerm(f)
    /\ \E age \in round..Duration : echoed' = [echoed EXCEPT ![f] = Min(@, age)]
    /\ state' = [state EXCEPT ![f] = "following"]
    /\ contact' = [contact EXCEPT ![f] = 0]
    /\ UNCHANGED <<leaderVars, uptime>>

SetContact(f, age) ==
    /\ state[f] = "following"
    /\ contact' = [contact EXCEPT ![f] = age]
    /\ UNCHANGED <<leaderVars, echoed, state, uptime>>

(* ElectionTimers::record_host_heartbeat. The host reports the time of the    *)
(* last confirmation, which may precede the group's last heartbeat.           *)
HostHeartbeatAtFollower(f) ==
    \E age \in 0..Timeout : (age < contact[f] \/ Bug = "contact-moves-back") /\ SetContact(f, age)

(* Raft::record_down ignores the report if leases are enabled.                *)
LeaderReportedDown(f) == SetContact(f, IF Bug = "down-ends-contact" THEN Timeout ELSE contact[f])

(* recovery::recover. The term and the vote are durable.                      *)
Restart(f) ==
    /\ state' = [state EXCEPT ![f] = IF @ = "following" THEN "leaderless" ELSE @]
    /\ contact' = [contact EXCEPT ![f] = Timeout]
    /\ uptime' = [uptime EXCEPT ![f] = 0]
    /\ UNCHANGED <<leaderVars, echoed>>

SetState(f, new) ==
    /\ state' = [state EXCEPT ![f] = new]
    /\ contact' = [contact EXCEPT ![f] = Timeout]
    /\ UNCHANGED <<leaderVars, echoed, uptime>>

(* Raft::learn_term: a delayed response carries a later term.                 *)
LearnTerm(f) ==
    /\ InLeadersTerm(f) /\ \E other \in Followers : ~InLeadersTerm(other)
    /\ state[f] # "following" \/ Bug = "follower-learns-term"
    /\ SetState(f, "later term")

(* Raft::on_request_vote, or the own vote after Raft::on_election_due: the    *)
(* election timer never expires before both waits have ended. A transfer      *)
(* skips the first wait, and its target skips both (Raft::on_timeout_now).    *)
Vote(f) ==
    /\ \/ transferred
       \/ \* Raft::has_live_leader
          /\ state[f] # "following" \/ contact[f] = Timeout \/ Bug = "vote-under-live-leader"
          \* ElectionTimers::resume
          /\ uptime[f] = Timeout \/ Bug = "vote-after-restart"
    /\ SetState(f, "voted")

Next ==
    \/ Tick \/ BeginRound \/ ChangeActivity \/ BeginTransfer
    \/ \E f \in Followers :
          \/ ReceiveResponse(f) \/ HostHeartbeatAtLeader(f)
          \/ ReceiveHeartbeat(f) \/ HostHeartbeatAtFollower(f) \/ LeaderReportedDown(f)
          \/ Restart(f) \/ LearnTerm(f) \/ Vote(f)

Spec == Init /\ [][Next]_vars
Symmetry == Permutations(Followers)

-----------------------------------------------------------------------------
(* Properties                                                                 *)

(* The leader's own vote needs no action: the leader steps down to vote.      *)
IsDeposed == IsQuorum(Cardinality({f \in Followers : state[f] = "voted"}))

(* While the leader has a lease, no later leader is elected. So no write      *)
(* exists that a lease read could miss.                                       *)
NoStaleLeaseRead == HasLease => ~IsDeposed

-----------------------------------------------------------------------------
(* States that must be reachable                                              *)

LeaseWhileQuiescent == leader = "quiescent" /\ HasLease
DeposedWhileQuiescent == leader = "quiescent" /\ ~transferred /\ IsDeposed
LeaseDuringElection == HasLease /\ \E f \in Followers : state[f] = "voted"
LeaseFromRestartedFollower ==
    HasLease /\ \A f \in Followers : confirmed[f] < Duration => state[f] = "leaderless"
=============================================================================
