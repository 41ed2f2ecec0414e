------------------------------ MODULE Identity -------------------------------
(* A running Raft cluster in which 1 node returns on other stores: an empty   *)
(* store, its replaced store, or a store of a former cluster of the same      *)
(* name, such as a deleted group. The node is removed and added again, or     *)
(* readmitted after a quarantine. The code is in                              *)
(* node/replica/src/members/ and raft/src/change.rs.                          *)
(*                                                                            *)
(* Assumptions                                                                *)
(* - Store IDs and cluster IDs never collide, and all members have both.      *)
(* - The initial members have the same first membership and cluster ID. The   *)
(*   module Bootstrap shows when they do not.                                 *)
(* - A store keeps what it has synced. The storage refuses a copy of its      *)
(*   files, but cannot detect an older image of the whole disk.               *)
(*                                                                            *)
(* Abstractions                                                               *)
(* - All stores of a node run at once, and any of them may get a message for  *)
(*   the node. This covers a disk that is lost, a disk that returns, and the  *)
(*   delayed votes and acknowledgements of a lost disk.                       *)
(* - An election, the copying of a whole log and a commit are 1 step each.    *)
(* - Each entry carries the membership. The first entry of a term stands for  *)
(*   the writes of that term. The voters change by 1 node in 1 entry, which   *)
(*   allows every quorum that joint consensus allows.                         *)
EXTENDS Naturals, Sequences, FiniteSets, TLC

CONSTANTS
    Others,         \* the initial members that keep their stores; each name stands for a node and its store
    Requests,       \* the admin requests that occur: a subset of {"readmit", "remove"}
    TermMax,        \* maximum number of elections
    ChangesMax,     \* maximum number of membership entries, in all terms together
    Bug             \* the guard to remove, or "none"

VARIABLES
    cluster,        \* cluster[s]: the cluster ID of store s: "this", "former" or "none"
    term,           \* term[s], log[s] and commit[s] are those of Raft
    log,
    commit,
    leaders,        \* the stores that lead in their term
    changes         \* the number of membership entries so far

vars == <<cluster, term, log, commit, leaders, changes>>

(* The stores of the returning node: its initial store, an empty store, and   *)
(* a store with the data of the former cluster.                               *)
Returning == {"first", "empty", "foreign"}
Stores == Others \cup Returning

(* A membership has the role of the returning node ("voter", "learner" or     *)
(* "none") and its recorded store (or "none"). The memberships of this        *)
(* cluster also record Others as voters. Those of the former cluster record   *)
(* other stores for the same nodes.                                           *)
Membership(id, role, store) == [cluster |-> id, role |-> role, store |-> store]
Recorded(m, s) ==
    IF s \in Returning THEN m.store
    ELSE CASE m.cluster = "this" -> s [] m.cluster = "former" -> "other" [] m.cluster = "none" -> "none"
IsVoter(m, s) == IF s \in Returning THEN m.role = "voter" ELSE m.cluster # "none"

(* A quorum counts nodes, and not stores.                                     *)
IsQuorum(m, stores) ==
    LET Count(set) == Cardinality(set \cap Others) + IF m.role = "voter" /\ set \cap Returning # {} THEN 1 ELSE 0
    IN  2 * Count(stores) > Count(Stores)

MembersAt(s, i) == IF i = 0 THEN Membership("none", "none", "none") ELSE log[s][i].members
Effective(s) == MembersAt(s, Len(log[s]))
Committed(s) == MembersAt(s, commit[s])
LastTerm(s) == IF log[s] = <<>> THEN 0 ELSE log[s][Len(log[s])].term

(* The indexes of the committed entries of s that change the membership.      *)
CommittedChanges(s) == {i \in 1..commit[s] : MembersAt(s, i) # MembersAt(s, i - 1)}

-----------------------------------------------------------------------------
(* The checks of members::admission in the replica, by store r, on a message  *)
(* from store s                                                               *)

(* Members::is_of_cluster and handshake::relation                             *)
IsOfCluster(r, s) ==
    \/ cluster[r] # "none" /\ cluster[s] # "none" /\ (cluster[r] = cluster[s] \/ Bug = "any-cluster-id")
    \/ Recorded(Effective(r), s) = s \/ Recorded(Committed(r), s) = s

(* Members::is_ahead: s has sent `KnownSince` with a committed entry that     *)
(* records s (Members::own_store_refused), and r has not reached that entry.  *)
IsAhead(r, s) ==
    /\ Recorded(Committed(r), s) = Recorded(Effective(r), s)
    /\ \E i \in CommittedChanges(s) :
          /\ Recorded(MembersAt(s, i), s) = s
          /\ (\A j \in CommittedChanges(r) : i > j) \/ Bug = "any-entry-proves-store"

(* Members::admits                                                            *)
Admits(r, s) == Recorded(Effective(r), s) \in {s, "none"} \/ IsAhead(r, s) \/ Bug = "any-store"

Accepts(r, s) == r # s /\ ~({r, s} \subseteq Returning) /\ IsOfCluster(r, s) /\ Admits(r, s)

-----------------------------------------------------------------------------
FirstLog(s) ==
    CASE s = "empty" -> <<>>
      [] s = "foreign" -> <<[term |-> 0, members |-> Membership("former", "voter", "foreign")]>>
      [] OTHER -> <<[term |-> 0, members |-> Membership("this", "voter", "first")]>>

Init ==
    /\ log = [s \in Stores |-> FirstLog(s)]
    /\ commit = [s \in Stores |-> Len(log[s])]
    /\ cluster = [s \in Stores |-> Effective(s).cluster]
    /\ term = [s \in Stores |-> 0]
    /\ leaders = {}
    /\ changes = 0

AppendEntry(s, t, m) == log' = [log EXCEPT ![s] = Append(@, [term |-> t, members |-> m])]

(* Raft::on_request_vote, and the checks on the request and on the response.  *)
Grants(v, c) ==
    /\ term[v] < TermMax
    /\ LastTerm(v) < LastTerm(c) \/ (LastTerm(v) = LastTerm(c) /\ Len(log[v]) <= Len(log[c]))
    /\ Accepts(v, c) /\ Accepts(c, v)

(* Raft::campaign and become_leader                                           *)
Elect(c) ==
    /\ term[c] < TermMax
    /\ IsVoter(Effective(c), c) \/ IsVoter(Committed(c), c)     \* Raft::may_campaign
    /\ Recorded(Effective(c), c) \in {c, "none"}                \* Members::may_tick
    /\ \E votes \in SUBSET {v \in Stores : Grants(v, c)} :
          LET all == votes \cup {c}
              t == 1 + CHOOSE t \in {term[s] : s \in all} : \A s \in all : term[s] <= t
          IN  \* Further votes would only prevent later steps.
              /\ IsQuorum(Effective(c), all) /\ \A v \in votes : ~IsQuorum(Effective(c), all \ {v})
              /\ term' = [s \in Stores |-> IF s \in all THEN t ELSE term[s]]
              /\ leaders' = (leaders \ votes) \cup {c}
              /\ AppendEntry(c, t, Effective(c))
    /\ UNCHANGED <<cluster, commit, changes>>

(* Raft::on_append. The leader addresses a node, so it cannot choose a store. *)
Replicate(l, s) ==
    /\ term[s] <= term[l] /\ (log[s] # log[l] \/ commit[s] < commit[l]) /\ Accepts(s, l)
    /\ term' = [term EXCEPT ![s] = term[l]]
    /\ log' = [log EXCEPT ![s] = log[l]]
    /\ commit' = [commit EXCEPT ![s] = IF @ < commit[l] THEN commit[l] ELSE @]
    /\ leaders' = leaders \ {s}
    /\ UNCHANGED <<cluster, changes>>

(* The stores whose acknowledgement of the whole log counts on the leader l.  *)
CaughtUp(l) == {s \in Stores : log[s] = log[l] /\ Accepts(l, s)}

(* Raft::advance_leader_commit                                                *)
Commit(l) ==
    /\ commit[l] < Len(log[l]) /\ IsQuorum(Effective(l), CaughtUp(l) \cup {l})
    /\ commit' = [commit EXCEPT ![l] = Len(log[l])]
    /\ UNCHANGED <<cluster, term, log, leaders, changes>>

(* Members::handshake and verdict_in_bootstrap: the empty store adopts the ID *)
(* of a peer whose verdict is `Awaited`, or `KnownBy` with this store.        *)
Join(r) ==
    /\ cluster["empty"] = "none" /\ Effective(r).role # "none"
    /\ Effective(r).store \in {"none", "empty"} \/ Bug = "join-under-listed-id"
    /\ cluster' = [cluster EXCEPT !["empty"] = cluster[r]]
    /\ UNCHANGED <<term, log, commit, leaders, changes>>

(* The node restarts on an old copy of its files, with the same store ID. The *)
(* storage refuses to open the copy, whose file numbers differ.               *)
StartOnCopy ==
    /\ Bug = "copy-accepted"
    /\ term' = [term EXCEPT !["first"] = 0]
    /\ log' = [log EXCEPT !["first"] = FirstLog("first")]
    /\ commit' = [commit EXCEPT !["first"] = 1]
    /\ leaders' = leaders \ {"first"}
    /\ UNCHANGED <<cluster, changes>>

-----------------------------------------------------------------------------
(* Membership changes on the leader l, whose membership is m                  *)

(* Raft::admit_change. A leader without a vote retires (Raft::drive_change).  *)
MayChange(l, m) == commit[l] = Len(log[l]) /\ IsVoter(m, l) /\ changes < ChangesMax

(* Raft::append_membership                                                    *)
Change(l, role, store) ==
    /\ AppendEntry(l, term[l], Membership(cluster[l], role, store))
    /\ changes' = changes + 1
    /\ UNCHANGED <<cluster, term, commit, leaders>>

(* AdminRequest::Remove drops the node together with its store.               *)
Remove(l, m) == "remove" \in Requests /\ m.role # "none" /\ Change(l, "none", "none")

(* AdminRequest::AddLearner                                                   *)
Add(l, m) == m.role = "none" /\ Change(l, "learner", "none")

(* Replica::record_store: the first accepted message decides.                 *)
RecordStore(l, m) ==
    m.role # "none" /\ m.store = "none" /\ \E s \in Returning : Accepts(l, s) /\ Change(l, m.role, s)

(* Members::readmit and AdminRequest::Readmit: the empty store replaces the   *)
(* damaged first store. A voter first becomes a learner.                      *)
Readmit(l, m) ==
    /\ "readmit" \in Requests /\ m.store = "first"
    /\ IF m.role = "voter" /\ Bug # "quarantine-keeps-vote"
       THEN Change(l, "learner", "first")
       ELSE Change(l, m.role, "empty")

(* AdminRequest::Promote. CatchUp::find_late requires a recorded store.       *)
Promote(l, m) ==
    /\ m.role = "learner" /\ CaughtUp(l) \cap Returning # {}
    /\ m.store # "none" \/ Bug = "promote-without-store"
    /\ Change(l, "voter", m.store)

Next ==
    \/ \E c \in Stores : Elect(c)
    \/ \E r \in Others : Join(r)
    \/ StartOnCopy
    \/ \E l \in leaders :
          \/ Commit(l)
          \/ \E s \in Stores : Replicate(l, s)
          \/ \E m \in {Effective(l)} :
                MayChange(l, m) /\ (Remove(l, m) \/ Add(l, m) \/ RecordStore(l, m) \/ Readmit(l, m) \/ Promote(l, m))

Spec == Init /\ [][Next]_vars
Symmetry == Permutations(Others)

-----------------------------------------------------------------------------
(* Properties                                                                 *)

(* Election safety: no node votes twice in a term by using 2 stores.          *)
OneLeaderPerTerm == \A a, b \in leaders : term[a] = term[b] => a = b

(* Leader completeness: a leader has every entry that a store of its cluster  *)
(* has seen committed up to its term.                                         *)
NoLostEntry ==
    \A l \in leaders, s \in Stores :
        cluster[s] = cluster[l] /\ term[s] <= term[l] =>
            commit[s] <= Len(log[l]) /\ SubSeq(log[l], 1, commit[s]) = SubSeq(log[s], 1, commit[s])

(* No store follows another cluster, or is recorded by another cluster.       *)
ClustersStayApart ==
    \A s \in Stores : log[s] # <<>> =>
        Effective(s).cluster = cluster[s] /\ (Effective(s).store = "foreign" => cluster[s] = "former")

(* An empty store under the ID of a listed member gets no entry, not even the *)
(* first entry, before the membership has changed.                            *)
WipedMemberStaysOut == changes = 0 => log["empty"] = <<>>

-----------------------------------------------------------------------------
(* States that must be reachable                                              *)

NewStoreLeads == "empty" \in leaders /\ commit["empty"] = Len(log["empty"])
ReplacedStoreStillLeads == "first" \in leaders /\ Committed("empty").store = "empty"
ForeignStoreIsRefused ==
    \E l \in leaders : Effective(l).role = "learner" /\ Admits(l, "foreign") /\ ~Accepts(l, "foreign")
LaggingVoterAcceptsNewStore == \E r \in Others : Effective(r).store = "first" /\ Accepts(r, "empty")
ReadmissionIsRolledBack ==
    Effective("empty").store = "empty" /\ \E l \in leaders : term[l] > term["empty"] /\ Effective(l).store = "first"
=============================================================================
