//! Raft as a pure state machine: events in, effects out.
//!
//! [`Raft`] implements [`consensus_api::Engine`]. It has no clock, no disk, no network and no threads, and holds no
//! payloads: it knows the shape of the log, and names the ranges that are to be sent.
//!
//! # Raft in a page
//!
//! Time is divided into **terms**, and each has at most one **leader**. The leader puts entries into its log and sends
//! them to the followers; an entry that a quorum holds durably is **committed**, and with it all before it.
//!
//! ```text
//!               silence                quorum would               quorum votes
//!   follower ────────────► pre-candidate ──────────► candidate ──────────────► leader
//!      ▲                                                                         │
//!      └─────────────────────────────────────────────────────────────────────────┘
//!          a later term; for the leader also: no answer from a quorum, or a disk that hangs
//! ```
//!
//! *Elections.* A follower that gets no message of a leader for a random time asks whether it would be elected (*pre-vote*), and only then
//! begins a new term and asks for votes. A member votes once per term, only for a candidate whose log is at least as up to date as its own,
//! and not at all while a leader is active. So the elected member has every committed entry: the candidate's quorum and the entry's share a
//! member. A leader without answers from a quorum steps down.
//!
//! *Replication.* Each message of entries names the entry before them; a follower takes them only if it has that one, and then its log
//! agrees with the leader's up to the last. What conflicts is removed. A refusal says how far back the logs may agree, so that a whole term
//! is skipped at a time. Entries are sent ahead of their acknowledgements, as far as a window in frames and bytes allows; after a loss the
//! leader probes for where to continue. Heartbeats travel in a lane of their own.
//!
//! *Commit.* The leader commits by counting only entries of its own term, and counts itself only once its own disk has them. A new leader
//! therefore begins with an empty entry, which commits everything before it.
//!
//! *Reads.* A read takes the commit index and waits until a quorum has answered a message that was sent after the read began. One round of
//! messages confirms all reads that have gathered; entries on their way carry it. With leases (an option) a lease read is answered at once,
//! as long as a quorum that answered lately still refuses to elect another leader.
//!
//! *Crashes.* Term and vote are written as one record. A vote, an acknowledgement and a candidate's request are sent only once what they
//! assert is durable, and not at all if a later term has begun meanwhile.
//!
//! *Snapshots.* A follower that lacks what the leader has compacted needs a snapshot; the node transfers it, and the engine takes it as the
//! log up to its last entry.
//!
//! *Membership.* A configuration counts from the moment it is appended, and no longer once it is truncated. New voters receive the log as
//! learners until they have caught up; then old and new voters decide together (*joint consensus*), and once that is committed, the new
//! ones alone. A leader that lost its vote transfers leadership.
//!
//! *Leadership transfer.* On request, a leader takes no more proposals, completes its successor's log, and has it start an election at
//! once.
//!
//! # Where this departs from the thesis
//!
//! The reference is Diego Ongaro, *Consensus: Bridging Theory and Practice* (2014), "the thesis" in all comments.
//!
//! * Heartbeats are a message of their own rather than empty appends, so that they never wait behind entries. They carry the commit index
//!   with that entry's generation: a follower that has this very entry has all before it, too.
//! * Snapshots are transferred by the node, not in messages of Raft; the node reports to the engine that one has arrived. That is not an
//!   acknowledgement: the leader probes the follower's log.
//! * A leader whose own disk hangs steps down. The thesis would let it continue, by the disks of the others.
//! * A member that is no voter in its newest membership starts elections only as long as that membership is not known to be committed.
//!   Until then it may be the only member that can be elected (thesis, section 4.2.2).
//! * Once the leader of a term is known, votes for other candidates of that term are refused, which the thesis does not require: they could
//!   not win.
//! * A second leader in one term, or a leader that contradicts a committed entry, cannot exist under the assumptions of the protocol.
//!   Rather than to trust one of the two, the engine stops with an error.
//!
//! * Changes of one voter at a time (section 4.1) are not made: every change of voters goes through a joint membership.
//! * Removed members still get heartbeats and entries for a while, so that they learn of their removal and start no elections.
//!
//! # On networks that carry only some links
//!
//! The three cases of Omni-Paxos (Ng, Haridi, Carbone 2023), on three members and five, in virtual time
//! (`partitions` in the protocol tests; election timeout 1 to 2 s; twelve runs of each case):
//!
//! | | what happens |
//! |---|---|
//! | quorum loss: all reach one hub only | of three the leader stays; of five the hub leads after 2 to 3 s: it follows the old leader until that one, after 1 s, notices that no quorum answers |
//! | constrained: so, and the hub lacks the newest entries | of three the other one leads, within one timeout; of five **no member can**, until one link more is back: the members with the newest entries reach no quorum, and the others get no votes |
//! | chained: each reaches its neighbours only | of three the leader stays; of five one that reaches a quorum, and whose neighbours have no leader, leads within one timeout; then it stays. A member that does not reach the leader lags until it does: only a leader sends entries |
//!
//! That is the protocol's design, not an accident: the vote's condition is what makes a leader's log complete. Where links
//! fail one by one, Multi-Paxos recovers from more.
//!
//! [`incidents`] lists what went wrong elsewhere, and which test would catch it here.
//!
//! # Where things are
//!
//! | module | chapter |
//! |---|---|
//! | `raft` | state, dispatch of events |
//! | `recovery` | start from log and snapshot |
//! | `election` | timeouts, pre-votes, votes, first steps of a leader |
//! | `replication`, `progress` | the leader's side: what to send to whom, the commit rule |
//! | `following` | the follower's side: consistency, conflicts |
//! | `reads` | linearizable reads |
//! | `membership`, `change` | which configuration counts; how it is changed |
//! | `transfer` | leadership transfer |
//! | `snapshot`, `options` | snapshots, options |
//! | `log`, `hard_state` | questions to the log; term and vote on disk |
//! | `messages` | the messages between members, and their encoding |
//! | `invariants` | the laws, as asserts |

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types)]

#[doc = include_str!("../incidents.md")]
pub mod incidents {}

mod change;
mod election;
mod following;
mod hard_state;
mod invariants;
mod log;
mod membership;
mod messages;
mod options;
mod progress;
mod raft;
mod reads;
mod recovery;
mod replication;
mod rest;
mod snapshot;
mod transfer;

pub use election::Candidacy;
pub use messages::{Body, Message, Term};
pub use options::{Options, RaftConfig};
pub use raft::Raft;
