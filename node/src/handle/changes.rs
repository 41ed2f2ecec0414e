//! [`Changes`]: the stream of the commands that the state machine has applied.
//!
//! The consumer pulls entries from the cache or the log, so the node neither buffers nor waits for
//! it.
//!
//! A *cursor* is a position with the ID of its cluster.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use futures::Stream;
use quorate_consensus_api::{
    ChangeCursor, ChangePosition, ClusterId, Entry, EntryKind, Error, Index, LogTime, Payload,
    StateMachine,
};
use quorate_mutation::mutated;
use quorate_replica::Status;
use quorate_replica::internal::{RequestHeader, Skipped};
use tokio::sync::oneshot;

use crate::handle::Node;
use crate::handle::request::{LogRead, Request};

/// A command that the state machine has applied.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Change<C> {
    /// The position of the command. Resume at [`position.next()`](ChangePosition::next).
    pub position: ChangePosition,
    /// The log time at which the command was applied, as in
    /// [`ApplyContext::time`](quorate_consensus_api::ApplyContext::time). `None` for the oldest retained
    /// commands, if their time depends on entries that this node has compacted.
    pub time: Option<LogTime>,
    /// The command.
    pub command: C,
}

/// The error of a change stream.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// This node no longer has the commands at the stream's position. Another member may still have
    /// them, unless a restore has discarded them.
    #[error(
        "the changes at {wanted} are compacted or precede a restore, and this node has them from {first} on; read the state again, and raise `keep_bytes` or `keep_duration` to keep more"
    )]
    Compacted {
        /// The position of the stream.
        wanted: ChangePosition,
        /// The first position that this node has.
        first: ChangePosition,
    },
    /// The cursor comes from another cluster, such as the cluster before a restore.
    #[error(
        "the cursor belongs to cluster ID {cluster}, and this node belongs to another cluster, perhaps after a restore; read the state again"
    )]
    OtherCluster {
        /// The cluster of the cursor.
        cluster: ClusterId,
    },
    /// The node has stopped, or its log cannot be read.
    #[error(transparent)]
    Node(#[from] Error),
}

/// A stream of the applied commands, in log order. See [`Node::changes`].
pub struct Changes<S: StateMachine> {
    node: Node<S>,
    /// The cluster that the node must belong to, if the stream began at a cursor.
    cluster: Option<ClusterId>,
    /// The position after the commands in `buffer`.
    unread: ChangePosition,
    /// The log time so far. `None` if the stream has read no entry since it began or jumped.
    clock: Option<Clock>,
    buffer: VecDeque<Change<Bytes>>,
}

/// The log time as a stream computes it: the highest timestamp so far.
#[derive(Clone, Copy)]
struct Clock {
    /// The next entry to read. It precedes the stream's position while the time catches up.
    next: Index,
    /// The log time before `next`, or zero if the timestamp of `next` is its log time.
    time: LogTime,
    /// The last entry whose log time depends on compacted entries, or zero.
    unknown_upto: Index,
}

impl<S: StateMachine, D> Node<S, D> {
    /// Returns the stream of the commands that are applied at `from` or later. It is the same on
    /// every member, including learners, so a consumer can resume on another member.
    ///
    /// The stream has each applied command once: it omits the retries of client sessions and of
    /// idempotency keys. It includes the commands of timers, and the commands that the state
    /// machine rejected in its response. It omits the commands of
    /// [`StateMachine::members_changed`].
    ///
    /// A slow consumer neither delays the node nor retains the log, and buffers about 1 MiB. The
    /// stream keeps the node alive, like any handle.
    ///
    /// In a restored cluster, a stream continues if it has read exactly the restored commands. Any
    /// other position of the old cluster fails with [`ChangeError::Compacted`].
    /// [`resume_changes`](Self::resume_changes) also detects the position of an unrelated cluster.
    pub fn changes(&self, from: ChangePosition) -> Changes<S> {
        Changes {
            node: self.of_any_engine(),
            cluster: None,
            unread: from.max(ChangePosition::START),
            clock: None,
            buffer: VecDeque::new(),
        }
    }

    /// Continues the stream that has returned `cursor`, like [`changes`](Self::changes). The stream
    /// fails with [`ChangeError::OtherCluster`] if the cursor comes from another cluster. It waits
    /// until this node has a [cluster ID](Node::cluster_id) to compare.
    pub fn resume_changes(&self, cursor: ChangeCursor) -> Changes<S> {
        if mutated("node/cursor-of-any-cluster") {
            return self.changes(cursor.position);
        }
        Changes {
            cluster: Some(cursor.cluster),
            ..self.changes(cursor.position)
        }
    }
}

impl<S: StateMachine> Changes<S> {
    /// Returns the next command, and waits if there is none yet. Dropping the future loses no
    /// command.
    ///
    /// # Errors
    /// [`ChangeError`]. The position stays, so no command is ever skipped.
    pub async fn next(&mut self) -> Result<Change<S::Command>, ChangeError> {
        loop {
            let Some(change) = self.buffer.front().cloned() else {
                match self.fill().await {
                    Err(compacted @ ChangeError::Compacted { .. }) => {
                        let unread = self.unread;
                        self.unread = self
                            .node
                            .on_applier(move |applier| applier.skip_gap(unread))
                            .await?
                            .ok_or(compacted)?;
                        self.clock = None;
                    }
                    filled => filled?,
                }
                continue;
            };
            let position = change.position;
            let command = S::Command::decode(change.command)
                .map_err(|error| unreadable(position.index, error))?;
            self.buffer.pop_front();
            return Ok(Change {
                position,
                time: change.time,
                command,
            });
        }
    }

    /// Returns the position from which a new stream continues this stream.
    pub fn position(&self) -> ChangePosition {
        self.buffer
            .front()
            .map_or(self.unread, |change| change.position)
    }

    /// Returns the [position](Self::position) with its cluster. Returns `None` while the node has
    /// no [cluster ID](Node::cluster_id).
    pub fn cursor(&self) -> Option<ChangeCursor> {
        let cluster = self.cluster.or_else(|| self.node.cluster_id())?;
        Some(ChangeCursor {
            cluster,
            position: self.position(),
        })
    }

    /// Converts this value to a [`Stream`], which ends after its first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<Change<S::Command>, ChangeError>> + Send {
        futures::stream::try_unfold(self, |mut changes| async move {
            Ok(Some((changes.next().await?, changes)))
        })
    }

    /// Waits for the next entries, and buffers their applied commands.
    async fn fill(&mut self) -> Result<(), ChangeError> {
        let first = self.unread.index;
        let node = &self.node;
        let expected = self.cluster;
        // Returns the cluster of the cursor, if the node is known to belong to another cluster.
        let other_cluster =
            || expected.filter(|expected| node.cluster_id().is_some_and(|own| own != *expected));
        // A restored node has a state before it has its cluster ID.
        let awaits_cluster_id = || expected.is_some() && node.cluster_id().is_none();
        let is_ready = |status: &Status| {
            (status.applied.min(status.commit) >= first && !awaits_cluster_id())
                || status.stopped.is_some()
                || other_cluster().is_some()
        };
        drop(node.watch().wait_for(is_ready).await);
        if let Some(cluster) = other_cluster() {
            return Err(ChangeError::OtherCluster { cluster });
        }
        // An index before the cluster's first entry stands for its initial state, which has no
        // commands.
        if let Some(origin) = self.node.shared().origin.get()
            && origin.first_entry() > first
        {
            self.unread = ChangePosition {
                index: origin.first_entry(),
                offset: 0,
            };
            return Ok(());
        }
        let mut clock = match self.clock {
            Some(clock) => clock,
            None => self.start_clock(true).await?,
        };
        let mut read = self.read_entries(clock.next).await;
        if matches!(read, Err(ChangeError::Node(_))) {
            // The log may have been compacted during the read.
            read = self.read_entries(clock.next).await;
        }
        let entries = match read {
            Err(ChangeError::Compacted { .. }) if clock.next < first => {
                self.clock = Some(self.start_clock(false).await?);
                return Ok(());
            }
            entries => entries?,
        };
        let Some(last) = entries.last().map(|entry| entry.index) else {
            return Ok(());
        };
        let skipped = self
            .node
            .on_applier(move |applier| applier.skipped().within(first..=last))
            .await?;
        if skipped.known_after() >= first {
            return Err(self.compacted(skipped.known_after()));
        }
        for entry in &entries {
            clock.time = clock.time.max(entry.time);
            if entry.index >= first {
                let time = (entry.index > clock.unknown_upto).then_some(clock.time);
                let changes = applied_commands(entry, time, &skipped)?.into_iter();
                self.buffer
                    .extend(changes.filter(|change| change.position >= self.unread));
                self.unread = ChangePosition::after_entry(entry.index);
            }
            clock.next = entry.index.next();
            self.clock = Some(clock);
        }
        Ok(())
    }

    /// Returns a clock at the latest entry, up to that of `unread`, whose log time is known.
    /// Without `may_go_back`, the clock is at the entry of `unread`.
    async fn start_clock(&self, may_go_back: bool) -> Result<Clock, Error> {
        let index = self.unread.index;
        let late = self
            .node
            .on_applier(move |applier| applier.late_range(index));
        let clock = Clock {
            next: index,
            time: LogTime::ZERO,
            unknown_upto: Index::ZERO,
        };
        let first_entry = match self.node.shared().origin.get() {
            Some(origin) => origin.first_entry(),
            None => Index(1),
        };
        Ok(match late.await? {
            None => clock,
            Some(late) if late.time_before == late.time_after => Clock {
                time: late.time_before,
                ..clock
            },
            Some(late) if may_go_back => Clock {
                next: late.first.max(first_entry),
                time: late.time_before,
                ..clock
            },
            Some(late) => Clock {
                time: late.time_after,
                unknown_upto: late.last,
                ..clock
            },
        })
    }

    /// Returns consecutive applied entries, beginning with the entry `first`. Returns no entries if
    /// the caller has to try again.
    pub(super) async fn read_entries(&self, first: Index) -> Result<Vec<Entry>, ChangeError> {
        let shared = self.node.shared();
        let (response, receiver) = oneshot::channel();
        shared.send(Request::ReadLog { first, response })?;
        let Ok(log_read) = receiver.await else {
            return Err(shared.wait_until_stopped().await.into());
        };
        let reading = match log_read {
            LogRead::Entries(reading) => reading,
            LogRead::Compacted(upto) => return Err(self.compacted(upto)),
            LogRead::NotReadableYet => {
                // After a restart, Paxos may write an earlier slot again. The log is readable
                // beyond that slot once the write is durable.
                shared.sleep(shared.timing.heartbeat).await;
                return Ok(Vec::new());
            }
        };
        let entries = reading.await.map_err(|error| unreadable(first, error))?;
        if entries.is_empty()
            || !(first.0..)
                .zip(&entries)
                .all(|(index, entry)| entry.index.0 == index)
        {
            return Err(unreadable(first, "the log lacks it").into());
        }
        Ok(entries)
    }

    const fn compacted(&self, upto: Index) -> ChangeError {
        ChangeError::Compacted {
            wanted: self.unread,
            first: ChangePosition::after_entry(upto),
        }
    }
}

/// Returns the commands of `entry` that were applied, without their session operations. `time` is
/// the entry's log time.
fn applied_commands(
    entry: &Entry,
    time: Option<LogTime>,
    skipped: &Skipped,
) -> Result<Vec<Change<Bytes>>, Error> {
    let mut commands = Vec::new();
    for (offset, command) in (0..).zip(entry.commands()) {
        let position = ChangePosition {
            index: entry.index,
            offset,
        };
        let mut command = command.map_err(|error| unreadable(entry.index, error))?;
        let is_command = entry.kind == EntryKind::Commands
            || RequestHeader::decode(&mut command).is_ok_and(|header| header.has_command());
        if is_command && !skipped.contains(position) {
            commands.push(Change {
                position,
                time,
                command,
            });
        }
    }
    Ok(commands)
}

fn unreadable(index: Index, cause: impl fmt::Display) -> Error {
    Error::Refused {
        reason: format!("the changes in entry {index} cannot be read: {cause}"),
    }
}

impl<S: StateMachine> fmt::Debug for Changes<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes")
            .field("position", &self.position())
            .finish_non_exhaustive()
    }
}
