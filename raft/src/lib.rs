//! Raft as a pure (sans-I/O) state machine.
//!
//! [`Raft`] implements [`quorate_consensus_api::Engine`], and is configured with [`RaftConfig`]. The engine
//! has no clock, disk, network or threads. It holds only a summary of the log, without payloads,
//! and names the index ranges that the node must send.
//!
//! # The protocol
//!
//! Time is divided into **terms**, each with at most 1 **leader**. The leader appends entries to
//! its log and replicates them to the followers. An entry that a quorum has stored durably is
//! **committed**, together with all earlier entries.
//!
//! ```text
//!           election timeout           wins pre-vote              wins vote
//!   follower ────────────► pre-candidate ──────────► candidate ──────────────► leader
//!      ▲                                                                         │
//!      └─────────────────────────────────────────────────────────────────────────┘
//!          a later term; for the leader also: no response from a quorum, or a stalled disk
//! ```
//!
//! *Elections.* After a randomized timeout without leader contact, a follower runs a *pre-vote*.
//! Only if it wins does it start a new term and request votes. A member votes once per term, only
//! for a candidate whose log is at least as up to date as its own, and never while it has a live
//! leader. The new leader therefore has every committed entry, because the quorum of the election
//! intersects the quorum of the entry. A leader that gets no responses from a quorum steps down
//! (*check-quorum*).
//!
//! *Replication.* Each append names the entry that precedes its entries. A follower accepts the
//! append only if it has that entry, and truncates any conflicting suffix. A rejection carries a
//! hint that lets the leader skip a whole conflicting term. The leader pipelines appends within a
//! window of frames and bytes. After a loss, the leader probes for the follower's match index.
//! Heartbeats use a higher-priority lane than entries. An entry that all peers acknowledge
//! postpones the next heartbeats, except if the leader needs them for a lease.
//!
//! *Commit.* The leader commits only entries of its own term by counting replicas, and counts
//! itself only once the entry is on its own disk. A new leader therefore begins with a no-op entry,
//! which commits all earlier entries.
//!
//! *Reads.* A read takes the commit index as its *read index*, and waits until a quorum has
//! responded to a message sent after the read began. A round of messages confirms all reads that
//! began before the round, and rounds overlap. With the optional *leader lease*, a lease read
//! completes immediately while a quorum that responded recently still rejects other candidates.
//!
//! *Crashes.* Term and vote are written as a single record. A vote, an acknowledgement or a vote
//! request is sent only once the state that it asserts is durable, and is dropped if a later term
//! has begun meanwhile.
//!
//! *Snapshots.* A follower that lacks entries that the leader has compacted needs a snapshot. The
//! node transfers the snapshot, and the follower's engine replaces the covered prefix of its log.
//!
//! *Membership.* A membership is active as soon as it is appended, and is rolled back if its entry
//! is truncated. New voters first catch up as learners. The old and new voters then decide together
//! (*joint consensus*), and once the joint membership is committed, the new voters decide alone. A
//! leader that was removed from the voters transfers leadership.
//!
//! *Leadership transfer.* The leader stops accepting proposals, brings the target's log up to date,
//! and sends `TimeoutNow` to the target.
//!
//! # Differences from the thesis
//!
//! The reference is Diego Ongaro, *Consensus: Bridging Theory and Practice* (2014), called "the
//! thesis" in all comments.
//!
//! * Heartbeats are separate messages instead of empty appends, so that they never queue behind
//!   entries. A heartbeat carries the commit index with the generation of that entry: a follower
//!   that has the same entry also has all earlier entries.
//! * The node transfers snapshots outside of Raft's messages, and reports the result to the engine.
//!   That report is not an acknowledgement: the leader probes the follower's log afterwards.
//! * A leader whose own disk is stalled steps down. In the thesis, the leader could continue to
//!   commit on the followers' disks.
//! * A member that is not a voter in its newest membership campaigns only while that membership is
//!   not known to be committed. Until then it may be the only member that can be elected (thesis,
//!   section 4.2.2).
//! * Once the leader of a term is known, a member rejects other candidates of that term, which
//!   could not win anyway.
//! * A second leader in a term, or a leader that contradicts a committed entry, is impossible under
//!   the protocol's assumptions. If either occurs, the engine stops with an error.
//! * There are no single-server changes (section 4.1). Every change of voters uses joint consensus.
//! * Removed members receive heartbeats and entries for a while, so that they learn of their
//!   removal and do not campaign.
//!
//! # Partial network partitions
//!
//! The table shows the three scenarios of Omni-Paxos (Ng, Haridi, Carbone 2023), simulated in
//! virtual time with an election timeout of 1 to 2 s and 12 runs per case (`partitions` in the
//! protocol tests).
//!
//! | scenario | three members | five members |
//! |---|---|---|
//! | quorum loss: all members reach only a hub | The leader stays. | The hub is elected after 2 to 3 s. It follows the old leader until check-quorum deposes that leader after 1 s. |
//! | constrained election: as above, and the hub lacks the newest entries | The other remaining member is elected within one timeout. | **No member can be elected** until another link is restored. The members with the newest entries reach no quorum, and the other members get no votes. |
//! | chained: each member reaches only its neighbours | The leader stays. | A member that reaches a quorum, and whose neighbours have no leader, is elected within one timeout and stays leader. |
//!
//! A member that does not reach the leader lags until it does, because only the leader sends
//! entries.
//!
//! These limits are inherent in Raft: the election restriction is what guarantees leader
//! completeness. Multi-Paxos recovers from more partial partitions.
//!
//! # Source layout
//!
//! | module | content |
//! |---|---|
//! | `raft` | the engine's state, and the dispatch of events |
//! | `recovery` | startup from the log and the snapshot |
//! | `election` | timeouts, pre-vote, voting, becoming leader |
//! | `replication`, `progress` | the leader's side of replication, and the commit rule |
//! | `follower` | the follower's side of replication: consistency check and conflicts |
//! | `reads` | read index and lease reads |
//! | `membership`, `change` | the active membership; membership changes |
//! | `transfer` | leadership transfer |
//! | `snapshot` | installing snapshots |
//! | `quiescence` | idle groups on a host |
//! | `log`, `hard_state` | queries on the log; the persistent term and vote |
//! | `messages` | the messages between members, and their encoding |
//! | `config` | the configuration |
//! | `invariants` | the invariants, as assertions |

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

mod change;
mod config;
mod election;
mod follower;
mod hard_state;
mod invariants;
mod log;
mod membership;
mod messages;
mod progress;
mod quiescence;
mod raft;
mod reads;
mod recovery;
mod replication;
mod snapshot;
mod transfer;

pub use config::RaftConfig;
pub use election::Candidacy;
pub use messages::{Body, Message, Term};
pub use raft::Raft;
