//! Paxos as pure state machines: events in, effects out.
//!
//! [`MultiPaxos`] and [`Paxos`] implement [`consensus_api::Engine`]. They have no clock, no disk, no network and no threads, and hold the
//! shape of the log rather than its payloads: they name the ranges that are to be sent. [`register`] keeps one value for each key, without
//! a log, and is a pure state machine, too.
//!
//! # Multi-Paxos in a page
//!
//! The log is a sequence of **slots**, each a Paxos instance of its own. A **ballot** is a number that belongs to one node. Each member is
//! an **acceptor**: it promises ballots, one promise for all slots, and accepts values, slot by slot. A value is **chosen** in a slot once
//! a quorum has accepted it there at the same ballot; it stays so.
//!
//! ```text
//!              silence              quorums agree           quorum promises        open slots are proposed
//!   following ─────────► asking ──────────────────► proposing ─────────────► recovering ──────────────► serving
//!       ▲                                                                                                  │
//!       └──────────────────────────────────────────────────────────────────────────────────────────────────┘
//!             a higher ballot; no answer from a quorum; a disk that hangs
//! ```
//!
//! *Elections.* A member whose leader is silent asks the others whether they have an active leader. Only if a quorum has none, it begins a
//! ballot, higher than all that it has seen. Its own promise is durable before it sends the ballot to others, so no ballot is begun twice.
//!
//! *Phase 1*, once per leadership. A member that promises reports what it has accepted above the chosen prefix. Of the values reported for
//! a slot, the leader proposes the one of the highest ballot: if any was chosen, it is this one. Slots for which a quorum reports nothing,
//! below others, get a no-op. The first slot above all of them gets a no-op, too, the **barrier**; the clients' commands follow it.
//!
//! *Phase 2*, per slot. The leader writes a value to its own log and sends it to the others at the same time. Acceptances are counted by
//! slot and by member, so slots may be chosen out of order; the chosen *prefix* is announced, and applied. A follower takes an announced
//! slot as chosen only if it holds what this leader proposed there. The values of all other slots it requests: any member that knows them
//! answers.
//!
//! *Ranges of no-ops.* Sixty-four or more no-ops in a row are sent to each member as one message with the first and the last slot. Each
//! slot is written, acknowledged, counted and learnt by itself, as if it had been sent as an entry. No leader proposes further than a
//! window above what is chosen, so a hole is at least one slot narrower than the window. With 1,024 slots, filling the widest hole, or the
//! window after a change of voters, takes 69 bytes to each member; as entries it takes 74 kB.
//!
//! *Reads.* The leader takes the chosen prefix, and answers once a quorum has answered a message that was sent after the read began, and
//! the barrier is chosen. With leases (an option) a member that answers the leader promises no ballot to other members for a while, and the
//! leader answers lease reads at once as long as a quorum of these grants is valid.
//!
//! *Membership.* A membership is a value like any other. It decides about the slots from a **window** above its own. No leader proposes
//! further than that above what is chosen, so a leader that proposes in a slot knows its voters. New voters catch up as learners first. A
//! membership is proposed once all slots below its own are chosen, so that no other can be undecided at the same time. The leader fills the
//! window with no-ops, and asks the new voters for promises where their slots begin. It reports a change as done once a quorum of them has
//! on disk everything that the old ones decided, and that it is chosen.
//!
//! *Leadership transfer.* On request, a leader takes no more proposals, and asks its successor to begin a ballot at once.
//!
//! *Crashes.* A promise and an acceptance are sent only once they are durable, and not at all if a higher ballot has been promised
//! meanwhile. The leader's own vote counts from the same moment. The log is never truncated.
//!
//! # Single-decree Paxos in a page
//!
//! [`Paxos`] is the log without the leader: each slot is decided on its own, and any member proposes in the first slot that
//! it does not know to be chosen.
//!
//! ```text
//!            a value is wanted,                quorum promises           value is there       quorum accepts
//!            or a slot was left open     ┌─────────────────────► fetching ────────────┐
//!   idle ────────────────────────► preparing                  a member had accepted   ├─► accepting ─────────► chosen
//!     │                                  └────────────────────────────────────────────┘       ▲                  │
//!     │                                     none had: its own value, or a no-op               │         next slot│
//!     └───────────────────────────────────────────────────────────────────────────────────────┘◄─────────────────┘
//!                        the ballot is still promised, and no member had accepted anything there
//! ```
//!
//! *Proposer.* One attempt at a time: phase 1 in the first open slot, then phase 2 with the value of the highest ballot that a member
//! reports, or with its own. Another proposer may have adopted its value, too. So it proposes the value in another slot only once the first
//! one is *learnt* to hold something else. No member proposes above a slot that is not chosen, so a member's values are chosen in the order
//! in which it got them.
//!
//! *Duels.* A member that wins keeps its ballot, and needs no phase 1 in the next slots until another member wants to write. A proposer
//! that sees a higher ballot ends its attempt, and lets that ballot have its turn: about twice as long as a ballot takes to get a value
//! chosen. Then the next member in the membership begins its own. So all members that want to write have their turn.
//!
//! *Acceptor.* The same as in Multi-Paxos: one promise, for all slots. A proposer that asks about a slot that is known to be chosen gets no
//! promise; it has to learn the slot first.
//!
//! *Learner.* The proposer announces what was chosen. A member that lacks entries asks any other; compacted ones come as a snapshot. A slot
//! that a proposer left open is finished by another member, after a random wait.
//!
//! *Reads.* A quorum is asked for its highest accepted slots. The read waits until everything up to the highest of them is chosen, and
//! finishes slots that are left open.
//!
//! # Where this departs from the papers
//!
//! The references are Leslie Lamport, *Paxos Made Simple* (2001), and, for quorums, Howard, Malkhi and Spiegelman,
//! *Flexible Paxos* (2016).
//!
//! * Phase 1 reports are requested one run of slots of one ballot at a time, rather than sent as a whole: no message grows with the log.
//!   The first answer to a ballot carries no entries, because messages with entries cannot wait for the promise to be durable.
//! * A proposer reads its own log as it reads the others': by a message to itself, to which the node adds the entries.
//! * Agreement to an election takes quorums of both phases: a leader without a phase 2 quorum could not get any value chosen.
//! * A member also promises a ballot at the first heartbeat of its leader, which has a quorum by then.
//! * A value that is learnt as chosen is stored with the ballot at which it was learnt, which promises that ballot. A slot that is known to
//!   be chosen is not written again, and not acknowledged to later ballots: their proposers learn what it holds.
//! * [`Paxos`] keeps one promise for all slots where single-decree Paxos keeps one per instance. It forbids more, so it is as safe. A
//!   proposer could lose an attempt in a slot without competition, but all proposers compete for the first open one anyway.
//! * A promise contains the ballot at which a value was accepted, not the value. The proposer requests that from one member that reported
//!   the highest ballot. So no message grows, and none with entries has to wait for a disk.
//! * A membership names the voters before it and the slot from which it decides, so that a snapshot needs no history. The window is fixed
//!   by the first promise, and only a proposer with the same window gets promises (Lamport, Malkhi and Zhou, *Reconfiguring a State
//!   Machine*, 2009, assume that it is known).
//! * The sizes of quorums are fixed in the same way ([`QuorumConfig`]). They could change as voters do, by an entry that decides from a
//!   window above its own; they do not. A configured size stays the same when voters are added or removed, and a change of voters after
//!   which quorums might not intersect is refused. Majorities, the default, grow and shrink with the voters.
//! * A membership is proposed only once all slots below are chosen; in the paper it need not wait. Otherwise a membership that a failed
//!   leader left in a slot below could still be chosen, and the later one would name the wrong predecessors.
//! * A range of no-ops is a kind of message, not of entry: the log holds one entry for each slot, 12 bytes each, 12 kB in a window of
//!   1,024, written at once. An operation for ranges would be one more for every author of a storage to implement, and entries that cover
//!   many slots could not be overwritten slot by slot, each at its own ballot. Phase 1 reports and learnt values are entries, too: both
//!   come in frames of bounded size.
//! * A ballot with the node's own id of which the node has no record stops it: its disk was restored to an earlier state.
//!
//! A value that an earlier leader left in a slot, and that no report contains, may still be adopted by a later leader. So Multi-Paxos never
//! reports that a proposal will *not* happen; it reports the outcome as unknown ([`consensus_api::Effects::forget_below`]).
//!
//! [`Paxos`] refuses changes of membership as unsupported in this version, and has no leadership to transfer. What went wrong in other
//! implementations, and which test shows that it does not here, is in [`pitfalls`].
//!
//! # On networks that carry only some links
//!
//! The three cases of Omni-Paxos (Ng, Haridi, Carbone 2023), on three members and five, in virtual time (`partitions`
//! in the tests of either engine; election timeout 1 to 2 s; twelve runs of each case where a leader is elected):
//!
//! | | [`MultiPaxos`] | [`Paxos`] |
//! |---|---|---|
//! | quorum loss: all reach one hub only | of three the leader stays; of five the hub leads after 2 to 3 s: it follows the old leader until that one, after 1 s, notices that no quorum answers | a member that reaches a quorum writes at once |
//! | constrained: so, and the hub lacks the newest entries | a member that reaches a quorum leads within one timeout, and learns | the hub writes at once, and learns |
//! | chained: each reaches its neighbours only | of three the leader stays; of five one that reaches a quorum, and whose neighbours have no leader, leads within one timeout; then it stays | a member that reaches a quorum writes within ten heartbeats |
//!
//! # Where things are
//!
//! | module | chapter |
//! |---|---|
//! | `acceptor` | the promise |
//! | `chosen` | learning what is chosen, entries to send to others, and the invariants of both engines |
//! | `log`, `quorum`, `quorum_config`, `start` | common to both engines: log, quorums, settings that all members share, recovery |
//! | `single::acceptor`, `proposer`, `learner` | the leaderless log, role by role |
//! | `single::reads`, `supply`, `snapshot`, `messages`, `timers`, `invariants` | reads, entries to send, snapshots, messages, timers, invariants |
//! | `register` | registers: state, acceptor and its journal, proposer, and how a lost disk is replaced |
//! | `multi`, `multi::arrivals` | state, dispatch of events and messages |
//! | `multi::start` | start from log and snapshot |
//! | `multi::election` | timeouts, agreement, ballots |
//! | `multi::phase_one` | phase 1: reports, and the values adopted from them |
//! | `multi::proposer`, `accepts`, `peer`, `slots` | phase 2: what to send to whom, what is chosen |
//! | `multi::proposals` | clients' proposals that wait for a slot |
//! | `multi::following` | the acceptor's side |
//! | `multi::learner`, `supply` | learning chosen slots, and entries to send to others |
//! | `multi::configurations`, `change` | which voters decide about which slot; how they are changed |
//! | `multi::watermark` | the chosen prefix on disk |
//! | `multi::transfer` | leadership transfer |
//! | `multi::reads`, `snapshot`, `options`, `messages` | reads, snapshots, options, messages |
//! | `multi::invariants` | the invariants, as asserts |

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types)]

mod acceptor;
mod ballot_backoff;
mod chosen;
mod former;
mod log;
mod multi;
pub mod pitfalls;
mod quorum;
mod quorum_config;
pub mod register;
pub mod single;
mod start;

#[allow(deprecated, reason = "former names")]
pub use former::{Sizes, Tidings};
pub use multi::{Body, LeaderInfo, Message, MultiPaxos, NOOPS_MAX, Options, Options as MultiPaxosConfig};
pub use quorum::Quorums;
pub use quorum_config::QuorumConfig;
pub use single::{Paxos, PaxosConfig};
