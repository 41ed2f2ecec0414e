------------------------------ MODULE Protocol ------------------------------
(* Splits of partitions, and two-phase commit across them. Each group is a *)
(* linearizable state machine, so applying a command is 1 step.            *)
(*                                                                         *)
(* There is no network variable. The guard of a command says what its      *)
(* sender must have learned, and stays true afterwards. A command can thus *)
(* be applied late, repeatedly or never, and a sender can die at any time. *)
(* A command can reach any group, so a router can have any map.            *)
EXTENDS Tablet

CONSTANTS Keys,     \* 1..n
          Groups,   \* 1..m
          Cuts      \* The first keys of the initial partitions, including 1.

VARIABLES map,         \* By group: its stage, its keys, and the group from which it splits.
          shards,      \* By group: the keys that it serves, its tablet, and the half that it has sealed for `to`.
          committing,  \* The attempts whose coordinators have sent the commit.
          abandoned,   \* The attempts whose coordinators have given up instead.
          votes,       \* The first successful prepare of each access: [attempt, access, time].
          commits,     \* All commits: [attempt, time, accesses, prepared].
          finished     \* The <<attempt, key>> for which a secondary has applied the commit.

transactionVars == <<committing, abandoned, votes, commits, finished>>
vars == <<map, shards, transactionVars>>

NoGroup == 0
Entry(stage, keys, parent) == [stage |-> stage, keys |-> keys, parent |-> parent]
EmptyShard == [span |-> {}, tablet |-> EmptyTablet, to |-> NoGroup, half |-> EmptyTablet]

Init ==
    LET span(g) == {k \in Keys : Cardinality({cut \in Cuts : cut <= k}) = g}
    IN  /\ map = [g \in Groups |-> Entry(IF span(g) = {} THEN "unused" ELSE "serving", span(g), NoGroup)]
        /\ shards = [g \in Groups |-> [EmptyShard EXCEPT !.span = span(g)]]
        /\ committing = {} /\ abandoned = {} /\ votes = {} /\ commits = {} /\ finished = {}

Owners(key) == {g \in Groups : key \in shards[g].span}
Sealers(key) == {g \in Groups : shards[g].to # NoGroup /\ key \in map[shards[g].to].keys}

\* The tablet that has the state of a key: that of its owner, or else a sealed half.
Home(key) ==
    IF Owners(key) # {} THEN shards[CHOOSE g \in Owners(key) : TRUE].tablet
    ELSE IF Sealers(key) # {} THEN shards[CHOOSE g \in Sealers(key) : TRUE].half
    ELSE EmptyTablet

\* Coordinator::query_decision. A lagging replica adds no behaviour, because of VerdictsAreFinal.
Decision(a) == Verdict(Home(a.primary), a)

-----------------------------------------------------------------------------
\* Splits: extensions/partitions/src. The parameter `new` is the group that gets the upper half.

IsSplitting(g) == \E new \in Groups : map[new].parent = g /\ map[new].stage \in {"bootstrapping", "opening"}
IsNextUnused(new) == map[new].stage = "unused" /\ \A g \in 1..(new - 1) : map[g].stage # "unused"

\* Map::begin_split
BeginSplit(g, at, new) ==
    /\ map[g].stage = "serving" /\ ~IsSplitting(g) /\ {at - 1, at} \subseteq map[g].keys
    /\ IsNextUnused(new)
    /\ map' = [map EXCEPT ![new] = Entry("bootstrapping", {k \in map[g].keys : k >= at}, g)]
    /\ UNCHANGED <<shards, transactionVars>>

\* Map::rebootstrap. The hosts delete the replicas of the group that is replaced.
Rebootstrap(old, new) ==
    /\ map[old].stage = "bootstrapping" \/ (map[old].stage = "opening" /\ Bug = "open-group-given-up")
    /\ IsNextUnused(new)
    /\ map' = [map EXCEPT ![old] = Entry("deleted", {}, NoGroup),
                          ![new] = Entry("bootstrapping", map[old].keys, map[old].parent)]
    /\ shards' = [shards EXCEPT ![old] = EmptyShard]
    /\ UNCHANGED transactionVars

\* Map::advance, for Change::Bootstrapped
Bootstrapped(new) ==
    /\ map[new].stage = "bootstrapping"
    /\ map' = [map EXCEPT ![new].stage = "opening"]
    /\ UNCHANGED <<shards, transactionVars>>

\* Applying::seal. The sender, reconciler::split::run, has seen the stage "opening" in some map.
Seal(g, new) ==
    LET upper == shards[g].span \cap map[new].keys
        lower == shards[g].span \ upper
    IN  /\ map[new].parent = g /\ map[new].stage \in {"opening", "serving"}
        /\ shards[g].to = NoGroup /\ upper # {}
        /\ shards' = [shards EXCEPT ![g] = [span |-> IF Bug = "sealed-keys-served" THEN @.span ELSE lower,
                                            tablet |-> Part(@.tablet, lower),
                                            to |-> new, half |-> UpperHalf(@.tablet, upper)]]
        /\ UNCHANGED <<map, transactionVars>>

\* Applying::take_half, with the last chunk
Take(g, new) ==
    /\ shards[g].to = new /\ map[new].stage # "deleted"
    /\ shards[new].span = {} \/ Bug = "open-group-takes-half"
    /\ shards' = [shards EXCEPT ![new].span = map[new].keys, ![new].tablet = shards[g].half]
    /\ UNCHANGED <<map, transactionVars>>

\* Applying::release, once Transfer::run has seen that the new group is open
Release(g, new) ==
    /\ shards[g].to = new
    /\ shards[new].span # {} \/ Bug = "released-too-early"
    /\ shards' = [shards EXCEPT ![g].to = NoGroup, ![g].half = EmptyTablet]
    /\ UNCHANGED <<map, transactionVars>>

\* Map::mark_opened, once the old group has released the half
Opened(g, new) ==
    /\ map[new].parent = g /\ map[new].stage = "opening"
    /\ shards[g].to # new /\ shards[g].span \cap map[new].keys = {}
    /\ map' = [map EXCEPT ![new].stage = "serving",
                          ![g].keys = IF Bug = "old-range-kept" THEN @ ELSE @ \ map[new].keys]
    /\ UNCHANGED <<shards, transactionVars>>

-----------------------------------------------------------------------------
\* Transactions: extensions/transactions/src. The parameter `g` is the group that applies the command.

TabletOf(g) == shards[g].tablet

\* Applying::apply. A group rejects a command without effect unless it serves all keys of the command.
Serves(g, keys) == shards[g].span # {} /\ (keys \subseteq shards[g].span \/ Bug = "writes-any-key")
Apply(g, tablet) == shards' = [shards EXCEPT ![g].tablet = tablet] /\ UNCHANGED map

VotesOf(a) == {v \in votes : v.attempt = a}

\* Tablet::prepare. A rejected prepare changes nothing.
Prepare(g, a, accesses, after, time) ==
    /\ Serves(g, KeysOf(accesses))
    /\ IsUndecided(TabletOf(g), a) \/ Bug = "late-prepare-locks"
    /\ IsValid(TabletOf(g), a, accesses)
    /\ time > Max(TabletOf(g).clock, after)
    /\ Apply(g, Lock(TabletOf(g), a, accesses, time))
    /\ LET voted == {v.access.key : v \in VotesOf(a)}
       IN  votes' = votes \cup {[attempt |-> a, access |-> x, time |-> time] : x \in {x \in accesses : x.key \notin voted}}
    /\ UNCHANGED <<committing, abandoned, commits, finished>>

\* Coordinator::run_attempt. It sends the commit once the secondaries have locked the keys `prepared`.
SendCommit(g, a, accesses, prepared, after) ==
    /\ a \notin abandoned \/ Bug = "silence-taken-for-abort"
    /\ prepared \subseteq {v.access.key : v \in {v \in VotesOf(a) : v.time <= after \/ Bug = "votes-times-ignored"}}
    /\ Serves(g, KeysOf(accesses) \cup {a.primary})
    /\ committing' = committing \cup {a}
    /\ UNCHANGED <<abandoned, votes, finished>>

\* Tablet::commit
Commit(g, a, accesses, prepared, after, time) ==
    /\ SendCommit(g, a, accesses, prepared, after)
    /\ IF IsUndecided(TabletOf(g), a)
       THEN /\ IsValid(TabletOf(g), a, accesses)
            /\ time > Max(TabletOf(g).clock, after)
            /\ Apply(g, Decide(TabletOf(g), a, accesses, prepared, time))
            /\ commits' = commits \cup {[attempt |-> a, time |-> time, prepared |-> prepared,
                                         accesses |-> accesses \cup {v.access : v \in VotesOf(a)}]}
       ELSE UNCHANGED <<map, shards, commits>>

\* Tablet::commit, if a check fails. Queues, alarms and clocks can reject any commit.
RejectCommit(g, a, accesses, prepared, after) ==
    /\ SendCommit(g, a, accesses, prepared, after)
    /\ IsUndecided(TabletOf(g), a)
    /\ Apply(g, End(TabletOf(g), a))
    /\ UNCHANGED commits

\* Tablet::step, for Step::Abort. A request that has waited for a lock can send it at any time.
Abort(g, a) ==
    /\ Serves(g, {a.primary})
    /\ Apply(g, IF IsUndecided(TabletOf(g), a) THEN End(TabletOf(g), a) ELSE TabletOf(g))
    /\ UNCHANGED transactionVars

\* Tablet::withdraw
Withdraw(g, a) ==
    /\ Serves(g, {a.primary})
    /\ Apply(g, WithdrawName(TabletOf(g), a))
    /\ UNCHANGED transactionVars

\* Tablet::finish, from Coordinator::finish_commit or finish_foreign_commit
FinishCommit(g, a, time) ==
    /\ \E c \in commits : c.attempt.name = a.name /\ (c.attempt = a \/ Bug = "number-ignored") /\ c.time = time
    /\ Serves(g, {})
    /\ Apply(g, End(Unlock(TabletOf(g), a, time), a))
    /\ finished' = finished \cup ({a} \X ({v.access.key : v \in VotesOf(a)} \cap shards[g].span))
    /\ UNCHANGED <<committing, abandoned, votes, commits>>

\* Coordinator::resolve and break_lock release the locks of an attempt after this response of the primary.
IsRuledOut(a) ==
    \/ Decision(a).kind # "undecided" /\ CommitTime(Decision(a), a) = 0
    \/ Decision(a).kind = "undecided" /\ Bug = "undecided-taken-for-aborted"

\* Tablet::finish, from Coordinator::finish_abort. A coordinator that has not sent the commit needs no decision.
\* A tablet records no name from the future, and has never prepared such a name.
FinishAbort(g, a, isRecorded) ==
    /\ IF IsRuledOut(a) THEN UNCHANGED abandoned ELSE a \notin committing /\ abandoned' = abandoned \cup {a}
    /\ Serves(g, {})
    /\ IF isRecorded THEN TRUE ELSE \A v \in VotesOf(a) : v.access.key \notin shards[g].span
    /\ LET unlocked == Unlock(TabletOf(g), a, 0) IN Apply(g, IF isRecorded THEN End(unlocked, a) ELSE unlocked)
    /\ UNCHANGED <<committing, votes, commits, finished>>

\* Tablet::settle, once Coordinator::count_finished has counted all secondaries
Settle(g, name) ==
    /\ \E c \in commits :
        /\ c.attempt.name = name /\ Serves(g, {c.attempt.primary})
        /\ IF Bug = "settled-by-the-first" THEN \E k \in c.prepared : <<c.attempt, k>> \in finished
           ELSE \A k \in c.prepared : <<c.attempt, k>> \in finished
    /\ Apply(g, MarkSettled(TabletOf(g), name))
    /\ UNCHANGED transactionVars

\* Outcomes::collect. Records can expire at any time.
Expire(g, floor, names) ==
    /\ Serves(g, {}) /\ floor >= TabletOf(g).floor /\ names \subseteq Expirable(TabletOf(g), floor)
    /\ Apply(g, Collect(TabletOf(g), floor, names))
    /\ UNCHANGED transactionVars

\* Tablet::observe, for Step::Close and for every other timestamp in a command
Close(g, time) ==
    /\ Serves(g, {}) /\ time >= TabletOf(g).clock
    /\ Apply(g, [TabletOf(g) EXCEPT !.clock = time])
    /\ UNCHANGED transactionVars

-----------------------------------------------------------------------------
\* Properties

\* At most 1 group serves a key.
OneOwner == \A k \in Keys : Cardinality(Owners(k)) <= 1

\* Each key is served, or is sealed for a group that can still open.
NoKeyLost == \A k \in Keys : Owners(k) \cup Sealers(k) # {}

\* Outside of its splits, a partition serves exactly the keys that the map assigns to it.
MapIsCurrent == \A g \in Groups : map[g].stage = "serving" /\ ~IsSplitting(g) => shards[g].span = map[g].keys

History == UNION {Written(c.accesses, c.time) : c \in commits}

\* Each write of a commit is stored, or its lock is still held. Only the writes of commits are stored.
Atomic ==
    /\ \A c \in commits : \A v \in Written(c.accesses, c.time) :
        LET home == Home(v.key)
        IN  v \in home.versions \/ v \in Written({l \in home.locks : l.holder = c.attempt}, c.time)
    /\ UNION {TabletOf(g).versions : g \in Groups} \subseteq History

\* At most 1 commit has a given name.
AtMostOnce == Cardinality({c.attempt.name : c \in commits}) = Cardinality(commits)

\* The commits are serializable in the order of their timestamps.
Serializable ==
    LET history == History
    IN  \A c \in commits :
        LET others == history \ Written(c.accesses, c.time)
        IN  \A x \in c.accesses :
            LET before == VersionAt(others, x.key, c.time) IN before.time < c.time /\ Matches(x.read, before)

\* Tablet::read, and then Coordinator::resolve_row_at
ReadAt(key, time) ==
    LET timeOf(l) == CommitTime(Decision(l.holder), l.holder)
        visible == {l \in Intents(Home(key), key, time) : timeOf(l) \in 1..time}
    IN  IF visible = {} THEN VersionAt(Home(key).versions, key, time)
        ELSE CHOOSE v \in UNION {Written({l}, timeOf(l)) : l \in visible} : TRUE

\* A read at a closed timestamp returns the last commit at or before that timestamp.
SnapshotReads ==
    LET history == History
    IN  \A k \in Keys : \A time \in 1..Home(k).clock : ReadAt(k, time) = VersionAt(history, k, time)

\* Only an existing lock can still write at or before a closed timestamp, so snapshot reads are repeatable.
KeepsClosed(key) ==
    LET old == Home(key)  new == Home(key)'
    IN  /\ new.clock >= old.clock
        /\ \A l \in new.locks \ old.locks : l.key = key => l.time > old.clock
        /\ \A v \in new.versions \ old.versions : v.key = key => v.time > old.clock \/ Intents(old, key, v.time) # {}

\* A decision changes only by expiring. An aborted attempt may later report the decision about its name.
KeepsVerdict(a) ==
    LET old == Decision(a)  new == Decision(a)'
    IN  \/ old = new \/ old.kind = "undecided" \/ new.kind = "forgotten"
        \/ old.kind = "aborted" /\ new.kind # "undecided" /\ new.number # a.number

-----------------------------------------------------------------------------
\* Situations that the models and the traces must reach

SealedHalves == {shards[g].half : g \in {g \in Groups : shards[g].to # NoGroup}}

LockMoves == \E half \in SealedHalves : half.locks # {}
UnsettledCommitMoves == \E half \in SealedHalves : \E d \in half.decisions : ~d.isSettled
LockOfAbortedAttempt == \E g \in Groups : \E l \in TabletOf(g).locks : Decision(l.holder).kind = "aborted"
CoordinatorGivesUp == abandoned # {}
CommitExpires == \E c \in commits : c.prepared # {} /\ Decision(c.attempt).kind = "forgotten"
=============================================================================
