//! Paxos as pure state machines: events in, effects out.
//!
//! [`MultiPaxos`] and [`Paxos`] implement [`quorate_consensus_api::Engine`]. They use no clock, disk,
//! network or thread. They hold a summary of the log rather than its payloads, and name the ranges
//! that the node must send. [`register`] keeps one value per key, without a log, and is a pure
//! state machine too.
//!
//! # Multi-Paxos in a page
//!
//! The log is a sequence of **slots** (log indices), and each slot is a separate Paxos instance. A
//! **ballot** is a round number paired with a node id; it corresponds to a Raft term. Each member
//! is an **acceptor**: it promises ballots, with one promise for all slots, and accepts values slot
//! by slot. A value is **chosen** once a quorum has accepted it in the same slot at the same
//! ballot, and then never changes. The **commit index** is the end of the gapless prefix of chosen
//! slots.
//!
//! ```text
//!              election timeout       quorums agree          quorum promises        open slots are proposed
//!   follower ──────────────────► pre-vote ─────────────► phase 1 ─────────────► recovering ──────────────► serving
//!       ▲                                                                                                     │
//!       └─────────────────────────────────────────────────────────────────────────────────────────────────────┘
//!             a higher ballot; no response from a quorum; a hung disk
//! ```
//!
//! *Elections.* After an election timeout, a member runs a pre-vote: it asks the other voters
//! whether they have an active leader. Only if a quorum has none does the member start a ballot,
//! higher than every ballot that it has seen. The member's own promise is durable before the ballot
//! is sent, so no ballot is started twice.
//!
//! *Phase 1* runs once per leadership. A member that promises reports what it has accepted above
//! its commit index. In each slot, the leader proposes the reported value with the highest ballot,
//! because only that value can have been chosen. A slot for which a quorum reports nothing gets a
//! no-op if a higher slot has a value. The first slot above all reported values gets a no-op too,
//! the **barrier**, like the first entry of a Raft term. Client commands follow the barrier.
//!
//! *Phase 2* runs per slot. The leader writes a value to its own log and sends it to the other
//! members in parallel. Acceptances are counted by slot and by member, so slots may be chosen out
//! of order. Only slots up to the commit index are announced and applied. A follower treats an
//! announced slot as chosen only if the slot holds this leader's proposal. The follower requests
//! the values of all other slots, and any member that knows them responds. A value that all peers
//! accept postpones the next heartbeats, except if the leader needs them for a lease.
//!
//! *Ranges of no-ops.* A run of 64 or more no-ops is sent to each member as one message with the
//! first and the last slot. Each slot is still written, acknowledged, counted and learnt
//! individually, as if it had been sent as an entry. No leader proposes more than a **window** of
//! slots above its commit index, so a hole is at least one slot narrower than the window. With a
//! window of 1,024 slots, filling the widest hole, or the window after a change of voters, takes 69
//! bytes per member instead of 74 kB.
//!
//! *Reads* use a read index. The leader records its commit index, and responds once the barrier is
//! chosen and a quorum has acknowledged a message that was sent after the read began. With leases
//! (an option), a member that responds to the leader promises no ballot to other members for a
//! while. The leader serves lease reads at once while a quorum of these grants is valid.
//!
//! *Membership.* A membership is a value like any other, and takes effect one window above its own
//! slot. No leader proposes more than a window above its commit index, so a leader always knows the
//! voters of the slot in which it proposes. New voters first catch up as learners. A membership is
//! proposed only when all lower slots are chosen, so that no other membership can be undecided at
//! the same time. The leader fills the window with no-ops, and runs phase 1 with the new voters
//! from their first slot on. The change is complete once a quorum of the new voters has persisted
//! all slots that the old voters decided, and a commit index that covers those slots.
//!
//! *Leadership transfer.* On request, a leader stops accepting proposals, and asks the target to
//! start a ballot at once.
//!
//! *Crashes.* A promise or an acceptance is sent only once it is durable, and is dropped if a
//! higher ballot has been promised meanwhile. The leader's own vote also counts only once it is
//! durable. The log is never truncated.
//!
//! # Single-decree Paxos in a page
//!
//! [`Paxos`] is a log without a leader. Each slot is decided separately, and any member proposes in
//! the first **open** slot: the first slot that the member does not know to be chosen.
//!
//! ```text
//!           a proposal is pending,            quorum promises           value arrives        quorum accepts
//!            or a slot was left open     ┌─────────────────────► fetching ────────────┐
//!   idle ────────────────────────► preparing                  a member had accepted   ├─► accepting ─────────► chosen
//!     │                                  └────────────────────────────────────────────┘       ▲                  │
//!     │                                     none had: its own value, or a no-op               │         next slot│
//!     └───────────────────────────────────────────────────────────────────────────────────────┘◄─────────────────┘
//!                        the ballot is still promised, and no member had accepted anything there
//! ```
//!
//! *Proposer.* A member runs one attempt at a time: phase 1 in the first open slot, then phase 2
//! with the reported value of the highest ballot, or with its own value if none is reported.
//! Another proposer may have adopted the member's value. The member therefore proposes the value in
//! the next slot only after *learning* that the previous slot holds something else. No member
//! proposes above an open slot, so a member's values are chosen in the order in which the member
//! received them.
//!
//! *Dueling proposers.* A member that wins keeps its ballot, and skips phase 1 in later slots until
//! another member proposes. A proposer that sees a higher ballot ends its attempt, and backs off
//! for about twice the time that a ballot needs to get a value chosen. Then the next member in the
//! membership starts its ballot. This round-robin order keeps any proposer from starving.
//!
//! *Acceptor.* As in Multi-Paxos, one promise covers all slots. A proposer that prepares a slot
//! that is known to be chosen gets no promise, and has to learn the slot first.
//!
//! *Learner.* The proposer announces chosen slots. A member that lacks entries requests them from
//! any other member, and gets a snapshot if they are compacted. If a proposer leaves a slot open,
//! another member finishes the slot after a random delay.
//!
//! *Reads.* The reader asks a quorum for the highest slot that each member has accepted. The read
//! waits until all slots up to the maximum are chosen, and finishes slots that were left open.
//!
//! *Membership.* A membership is a value like any other, and governs the slots after its own. A
//! proposer knows all lower slots, so it knows the voters of its slot. A new membership ends a kept
//! ballot, and restarts the pending reads. Any member executes a change: new voters first catch up
//! as learners, and the change is complete once a quorum of the new voters knows it durably.
//!
//! # Where this departs from the papers
//!
//! The references are Leslie Lamport, *Paxos Made Simple* (2001), and, for quorums, Howard, Malkhi
//! and Spiegelman, *Flexible Paxos* (2016).
//!
//! * Phase 1 reports are requested in parts, each a run of slots with the same ballot, so no
//!   message grows with the log. The first response to a ballot carries no entries, because a
//!   message with entries cannot be held back until the promise is durable.
//! * A proposer reads its own log as it reads the logs of other members: through a message to
//!   itself, to which the node adds the entries.
//! * A pre-vote needs quorums of both phases, because a leader without a phase 2 quorum could not
//!   get any value chosen.
//! * A member also promises a ballot on the first heartbeat of the ballot's leader, which has a
//!   quorum of promises by then.
//! * A learnt value is stored with the ballot at which it was learnt, which promises that ballot. A
//!   slot that is known to be chosen is not rewritten, and not acknowledged to later ballots. The
//!   proposers of those ballots learn the slot's value instead.
//! * [`Paxos`] keeps one promise for all slots, where single-decree Paxos keeps one per instance.
//!   That is stricter, so it is safe. A proposer could lose an attempt in an uncontended slot, but
//!   all proposers compete for the first open slot anyway.
//! * A promise contains the ballot at which a value was accepted, but not the value. The proposer
//!   fetches the value from a member that reported the highest ballot. So promises have a fixed
//!   size, and no message with entries has to wait for a disk.
//! * In Multi-Paxos, a membership records the previous voters and the slot at which it takes
//!   effect, so a snapshot needs no history. The window is fixed by the first promise, and only a
//!   proposer with the same window gets promises (Lamport, Malkhi and Zhou, *Reconfiguring a State
//!   Machine*, 2009, assume that the window is known).
//! * Quorum sizes are fixed in the same way ([`QuorumConfig`]). Changing them through the log, like
//!   voters, would be possible but is not implemented. A configured size stays the same when voters
//!   are added or removed, and a change of voters is rejected if quorums might not intersect
//!   afterwards. Majorities, the default, grow and shrink with the voters.
//! * A membership is proposed only when all lower slots are chosen; in the paper it need not wait.
//!   Otherwise a membership that a failed leader left in a lower slot could still be chosen, and
//!   the later membership would record the wrong previous voters.
//! * A range of no-ops is a kind of message, not a kind of entry. The log holds one entry per slot:
//!   12 bytes each, or 12 kB for a window of 1,024, in a single write. Every storage would have to
//!   implement an extra operation for ranges, and an entry that covers many slots could not be
//!   overwritten slot by slot at different ballots. Phase 1 reports and learnt values are sent as
//!   entries too, in frames of bounded size.
//! * A node stops if it sees a ballot with its own id that it has no record of, because its disk
//!   was restored to an earlier state.
//!
//! A later leader may still adopt a value that an earlier leader left in a slot and that no phase 1
//! report contained. Multi-Paxos therefore never reports that a proposal will *not* commit; it
//! reports the outcome as unknown ([`quorate_consensus_api::Effects::forget_below`]).
//!
//! [`Paxos`] has no leadership to transfer.
//! [`pitfalls`] lists bugs of other implementations, with the tests that rule them out here.
//!
//! # Partial connectivity
//!
//! The table shows the three scenarios of Omni-Paxos (Ng, Haridi, Carbone 2023) with three and five
//! members, in virtual time. The tests are `partitions` of each engine, with an election timeout of
//! 1 to 2 s and 12 runs of each scenario that elects a leader.
//!
//! | | [`MultiPaxos`] | [`Paxos`] |
//! |---|---|---|
//! | quorum loss: every member reaches only one hub | With three members the leader stays. With five the hub leads after 2 to 3 s: the hub follows the old leader until that leader loses its quorum check, after 1 s. | A member that reaches a quorum writes at once. |
//! | constrained election: as quorum loss, and the hub lacks the newest entries | A member that reaches a quorum leads within one timeout, and catches up. | The hub writes at once, and catches up. |
//! | chained: every member reaches only its neighbours | With three members the leader stays. With five, a member that reaches a quorum and whose neighbours have no leader leads within one timeout, and stays leader. | A member that reaches a quorum writes within 10 heartbeats. |
//!
//! # Source layout
//!
//! | module | contents |
//! |---|---|
//! | `acceptor` | the durable promise |
//! | `chosen` | shared by both engines: catch-up, pending sends, invariants |
//! | `log`, `quorum`, `quorum_config`, `start` | shared by both engines: log queries, quorums, cluster-wide settings, recovery |
//! | `ballot_backoff` | backoff between competing proposers |
//! | `single::acceptor`, `proposer`, `learner` | leaderless Paxos, role by role |
//! | `single::membership`, `change` | the voters of each slot; membership change |
//! | `single::reads`, `pending_send`, `snapshot`, `messages`, `timers`, `invariants` | the other parts of leaderless Paxos |
//! | `register` | registers: state, acceptor and journal, proposer, replacement of a lost disk |
//! | `multi`, `multi::dispatch` | state, dispatch of events and messages |
//! | `multi::start` | recovery from log and snapshot |
//! | `multi::election` | election timeout, pre-vote, start of a ballot |
//! | `multi::phase_one` | phase 1: reports, and the values adopted from them |
//! | `multi::proposer`, `accepts`, `peer`, `slots` | phase 2: replication, counting of acceptances |
//! | `multi::proposals` | client proposals that wait for a slot |
//! | `multi::following` | the acceptor's message handlers |
//! | `multi::learner`, `pending_send` | catch-up, and entries that other members have requested |
//! | `multi::configurations`, `change` | the voters of each slot; membership change |
//! | `multi::watermark` | the persisted commit index |
//! | `multi::transfer`, `quiescence` | leadership transfer; quiescence of idle groups |
//! | `multi::reads`, `snapshot`, `config`, `messages`, `invariants` | the other parts of Multi-Paxos |

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

mod acceptor;
mod ballot_backoff;
mod chosen;
mod log;
mod multi;
pub mod pitfalls;
mod quorum;
mod quorum_config;
pub mod register;
pub mod single;
mod start;

pub use multi::{Body, LeaderInfo, Message, MultiPaxos, MultiPaxosConfig, NOOPS_MAX};
pub use quorum::Quorums;
pub use quorum_config::QuorumConfig;
pub use single::{Paxos, PaxosConfig};
