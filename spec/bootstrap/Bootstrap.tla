------------------------------ MODULE Bootstrap ------------------------------
(* The initial members of a cluster exchange their store IDs and derive the   *)
(* cluster ID, while any of them may restart on an empty disk. The code is in *)
(* node/replica/src/members/.                                                 *)
(*                                                                            *)
(* Assumptions                                                                *)
(* - Store IDs and digests never collide. A store is the number of a node's   *)
(*   disk, and a cluster ID is the membership from which it was derived.      *)
(* - All nodes have the same list of initial members, and support cluster IDs.*)
(* - The membership does not change. The module Identity covers changes.      *)
(*                                                                            *)
(* Abstractions                                                               *)
(* - A verdict stays in the network for ever, and a node acts on any choice   *)
(*   of verdicts. This covers loss, delay, duplication and reordering, and a  *)
(*   restart that clears `Bootstrap::responded`.                              *)
(* - Consensus is 1 step, in which a quorum acknowledges an entry.            *)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS
    Nodes,          \* the initial members
    FaultsMax,      \* maximum number of lost disks and crashes
    LateVerdicts,   \* whether a verdict of an ended process may arrive after a query of the next process
    Bug             \* the guard to remove, or "none"

VARIABLES
    store,          \* store[n]: the store on which node n runs
    given,          \* given[n]: the initial state that was passed to the builder
    phase,          \* phase[n]: "waiting", "ready" or "member"
    members,        \* members[n][p]: the store of p in the first membership of n, or 0
    cluster,        \* cluster[n]: the cluster ID
    asker,          \* asker[n][p]: the newest store of p from which n has received a query
    verdicts,       \* all verdicts that were sent
    acked,          \* the stores that have acknowledged the entry, as <<node, store>>
    faults          \* the number of faults so far

vars == <<store, given, phase, members, cluster, asker, verdicts, acked, faults>>

Unknown == [n \in Nodes |-> 0]
Quorums == {Q \in SUBSET Nodes : 2 * Cardinality(Q) > Cardinality(Nodes)}
StoresOf(Q) == {<<n, store[n]>> : n \in Q}

-----------------------------------------------------------------------------
(* Members::store_queried and Members::hello. A member responds with          *)
(* `KnownBy(known)`, and any other node with `Bootstrapping`. Nodes repeat    *)
(* their queries, so the current verdicts are always in the network.          *)
CurrentVerdicts ==
    UNION {{[from |-> n, store |-> store[n], to |-> p, asked |-> asker[n][p], known |-> members[n][p],
             phase |-> phase[n], given |-> given[n], cluster |-> cluster[n]] : p \in Nodes \ {n}} : n \in Nodes}

(* Whether the verdict v can be in `Bootstrap::responded` of its receiver n,  *)
(* and lets the bootstrap continue.                                           *)
Counts(n, v) ==
    \* Replica::verdict_received
    /\ v.asked = store[n] \/ Bug = "verdict-for-earlier-store"
    \* StoreVerdict::accepts
    /\ v.known \in {0, store[n]} \/ Bug = "refusal-ignored"
    \* Bootstrap::with_other_state
    /\ v.given = given[n] \/ Bug = "any-initial-state"
    \* Members::store_queried drops the response of a peer that asks from another store.
    /\ v.store >= asker[n][v.from] \/ LateVerdicts \/ Bug = "response-outlives-store"

(* The sets with 1 such verdict from each of `peers`.                         *)
RECURSIVE Choices(_, _)
Choices(n, peers) ==
    IF peers = {} THEN {{}}
    ELSE LET p == CHOOSE p \in peers : TRUE
             fromPeer == {v \in verdicts : v.to = n /\ v.from = p /\ Counts(n, v)}
         IN  {rest \cup {v} : rest \in Choices(n, peers \ {p}), v \in fromPeer}

(* Bootstrap::complete: every other initial member has responded.             *)
Responses(n) ==
    UNION {Choices(n, Q \ {n}) : Q \in IF Bug = "majority-suffices" THEN {Q \in Quorums : n \in Q} ELSE {Nodes}}

MembershipOf(n, responses) ==
    (n :> store[n]) @@ [p \in {v.from : v \in responses} |-> (CHOOSE v \in responses : v.from = p).store] @@ Unknown

(* Members::admits, for a member n and the current store of p.                *)
Admits(n, p) == phase[n] = "member" /\ members[n][p] \in {0, store[p]}

(* The quorums that could elect a leader and acknowledge an entry now.        *)
WorkingQuorums == {Q \in Quorums : \E leader \in Q : \A n \in Q : Admits(leader, n) /\ Admits(n, leader)}

-----------------------------------------------------------------------------
Init ==
    /\ store = [n \in Nodes |-> 1]
    /\ given = [n \in Nodes |-> "state"]
    /\ phase = [n \in Nodes |-> "waiting"]
    /\ members = [n \in Nodes |-> Unknown]
    /\ cluster = [n \in Nodes |-> Unknown]
    /\ asker = [n \in Nodes |-> store]
    /\ verdicts = CurrentVerdicts
    /\ acked = {}
    /\ faults = 0

(* Members::store_queried: the first query from a new store of p reaches n.   *)
Query(p, n) ==
    /\ p # n /\ asker[n][p] < store[p]
    /\ asker' = [asker EXCEPT ![n][p] = store[p]]
    /\ UNCHANGED <<store, given, phase, members, cluster, acked, faults>>

(* Members::continue_bootstrap: the first round.                              *)
BecomeReady(n) ==
    /\ phase[n] = "waiting"
    /\ \E responses \in Responses(n) : \A v \in responses : v.phase # "member"
    /\ phase' = [phase EXCEPT ![n] = "ready"]
    /\ UNCHANGED <<store, given, members, cluster, asker, acked, faults>>

(* Bootstrap::decision and Replica::become_member: the second round. The node *)
(* adopts the ID of a member, or derives the ID once all others are ready.    *)
BecomeMember(n) ==
    /\ phase[n] # "member"
    /\ \E responses \in Responses(n) :
          LET first == MembershipOf(n, responses)
              adopted == {v.cluster : v \in {v \in responses : v.phase = "member"}}
              derived == IF \A v \in responses : v.phase = "ready" THEN {first} ELSE {}
          IN  /\ members' = [members EXCEPT ![n] = first]
              /\ \E id \in adopted \cup derived : cluster' = [cluster EXCEPT ![n] = id]
    /\ phase' = [phase EXCEPT ![n] = "member"]
    /\ UNCHANGED <<store, given, asker, acked, faults>>

(* The engine commits an entry.                                               *)
Acknowledge ==
    /\ acked = {}
    /\ \E Q \in WorkingQuorums : acked' = StoresOf(Q)
    /\ UNCHANGED <<store, given, phase, members, cluster, asker, faults>>

StartAgain(n) ==
    /\ faults < FaultsMax /\ faults' = faults + 1
    /\ phase' = [phase EXCEPT ![n] = "waiting"]
    /\ members' = [members EXCEPT ![n] = Unknown]
    /\ cluster' = [cluster EXCEPT ![n] = Unknown]

(* Bootstrap::of: the node restarts on an empty disk, perhaps with another    *)
(* initial state. Deleting and creating a group on a host has the same effect.*)
Wipe(n) ==
    /\ store' = [store EXCEPT ![n] = @ + 1]
    /\ \E state \in {"state", "other state"} : given' = [given EXCEPT ![n] = state]
    /\ StartAgain(n)
    /\ UNCHANGED <<asker, acked>>

(* A member sends verdicts before its first membership is durable, but no     *)
(* acknowledgement. It crashes before the sync, and its verdicts arrive late. *)
CrashBeforeSync(n) ==
    /\ LateVerdicts /\ phase[n] = "member" /\ <<n, store[n]>> \notin acked
    /\ StartAgain(n)
    /\ UNCHANGED <<store, given, asker, acked>>

Next ==
    /\ \/ \E n \in Nodes : BecomeReady(n) \/ BecomeMember(n) \/ Wipe(n) \/ CrashBeforeSync(n)
       \/ \E p, n \in Nodes : Query(p, n)
       \/ Acknowledge
    /\ verdicts' = verdicts \cup CurrentVerdicts'

Spec == Init /\ [][Next]_vars
Symmetry == Permutations(Nodes)

-----------------------------------------------------------------------------
(* Properties                                                                 *)

(* While 1 store with the acknowledged entry survives, no quorum can work     *)
(* without such a store. So the next leader has the entry.                    *)
NoSecondHistory ==
    acked \cap StoresOf(Nodes) # {} => \A Q \in WorkingQuorums : acked \cap StoresOf(Q) # {}

Peers == {<<n, p>> \in Nodes \X Nodes : Admits(n, p) /\ Admits(p, n)}

(* Members that accept each other's messages began with the same state.       *)
OneInitialState == \A <<n, p>> \in Peers : given[n] = given[p]

(* Members that accept each other's messages have the same cluster ID. This   *)
(* does NOT hold with LateVerdicts: see TwoClusterIds.                        *)
OneClusterId == \A <<n, p>> \in Peers : cluster[n] = cluster[p]

-----------------------------------------------------------------------------
(* States that must be reachable                                              *)

WipedMemberIsRefused == acked # {} /\ \E v \in verdicts : v.asked = store[v.to] /\ v.known \notin {0, v.asked}
BootstrappedWithNewStore == Nodes \in WorkingQuorums /\ \E n \in Nodes : store[n] > 1
BootstrappedAgain == acked # {} /\ \E Q \in WorkingQuorums : acked \cap StoresOf(Q) = {}

(* A disk is lost after 1 member has decided. A slower member records the new *)
(* store, which the first member refuses.                                     *)
FirstMembershipsDiffer == \E <<n, p>> \in Peers : members[n] # members[p]

(* A known limit. A disk is lost during the bootstrap, and the last verdict   *)
(* of the lost store arrives after a query of the new store. The receiver     *)
(* derives the ID from the lost store, and the others from the new store. The *)
(* TCP transport never delivers frames in that order.                         *)
TwoClusterIds == ~OneClusterId
=============================================================================
