//! [`StateMachine`]: the service that is replicated. The one trait that every user implements.

use std::io::{self, Read, Write};

use thiserror::Error;

use crate::{ApplyContext, ClusterId, Index, Payload};

/// A deterministic service: the same commands in the same order give the same state and the same answers, on every node and in every
/// later replay of the log.
///
/// What a state machine promises:
/// 1. **Deterministic.** [`apply`](Self::apply) uses only the position, the command and its own state: no clock, no randomness, no
///    environment, no hash order. Time is in [`ApplyContext::time`].
/// 2. **Total.** Every command has an answer. A command that makes no sense gets an error *of the user's* inside
///    [`Response`](Self::Response); the entry counts as applied.
/// 3. **Restorable.** Restoring a snapshot gives the state it was taken from.
///
/// A panic stops the node. So does a command that cannot be decoded: every node stops when it reaches that command, and again at every
/// start, until it runs a version that can apply it.
///
/// # Upgrades
///
/// Members are upgraded one after the other, and the log and the newest snapshot stay. So a new version of a state machine reads what the
/// old version wrote. It writes nothing that a member still to be upgraded cannot read:
/// * It declares its version: [`machine_version`](Self::machine_version). The members agree on the lowest version that any of them runs.
/// * New variants go **at the end** of the command's enum, also to add a field. [`version_needed`](Self::version_needed) says which
///   version they need. Until the last member is upgraded, the node refuses them and names that member.
/// * Nothing else about a command may change: not the order, number or type of its fields. Serde types use the `postcard` format, which
///   records no names of fields or variants: `#[serde(default)]` does not help.
/// * A state with a new format is written in the old one until all members can read the new one:
///   [`snapshot_with_serde!`](crate::snapshot_with_serde), or [`snapshot_at`](Self::snapshot_at) and [`restore_at`](Self::restore_at).
/// * A command whose effect changes does so from one log position on: [`version_agreed`](Self::version_agreed).
///
/// `docs/upgrading.md` describes all of it, rollbacks included.
///
/// ```
/// use quorate_consensus_api::{ApplyContext, StateMachine, snapshot_with_serde};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Counter(u64);
///
/// impl StateMachine for Counter {
///     type Command = u64;
///     type Response = u64;
///
///     fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
///         self.0 += add;
///         self.0
///     }
///
///     snapshot_with_serde!();
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a state machine",
    note = "implement `StateMachine` for it: a command, a response, `apply`, and `snapshot_with_serde!()`"
)]
pub trait StateMachine: Send + 'static {
    /// What clients send.
    type Command: Payload;
    /// What clients receive as the answer.
    type Response: Payload;
    /// A point-in-time copy of the whole state.
    type Snapshot: Snapshot;

    /// Applies one command.
    fn apply(&mut self, at: ApplyContext, command: Self::Command) -> Self::Response;

    /// A copy of the current state. Called on the apply path, so it should be cheap: a clone of shared or persistent structures, not a
    /// serialisation.
    fn snapshot(&self) -> Self::Snapshot;

    /// Replaces the state with that of a snapshot.
    ///
    /// # Errors
    /// [`Failure`] when the bytes are no snapshot; the node then stops.
    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure>;

    /// Like [`apply`](Self::apply), for state machines that can fail, such as those with a disk. A failure stops the node with its cause,
    /// and the entry is not skipped. Implement it *instead of* `apply`, which the node then never calls.
    ///
    /// # Errors
    /// [`Failure`] when the state machine can no longer apply commands.
    fn try_apply(&mut self, at: ApplyContext, command: Self::Command) -> Result<Self::Response, Failure> {
        Ok(self.apply(at, command))
    }

    /// Applies the commands of one entry in order and hands each answer to `reply`. For state machines that gain from batches, such as
    /// one transaction per entry. By default each command goes to [`try_apply`](Self::try_apply).
    ///
    /// # Errors
    /// [`Failure`] as for [`try_apply`](Self::try_apply), or when an item of `commands` is one.
    fn apply_batch(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, Self::Command), Failure>>,
        mut reply: impl FnMut(Self::Response),
    ) -> Result<(), Failure> {
        for command in commands {
            let (at, command) = command?;
            reply(self.try_apply(at, command)?);
        }
        Ok(())
    }

    /// For a state machine that keeps its state on a disk of its own: the last entry whose effect is durable, [`Index::ZERO`] at first.
    /// The node asks once, at its start. It does not apply entries up to there again, and does not restore a snapshot of them.
    ///
    /// Such a state machine makes each entry durable as a whole, together with its index ([`apply_batch`](Self::apply_batch) gets exactly
    /// one entry's commands). Its snapshots hold that index too. The node refuses client sessions, because their answers could not become
    /// durable with the state.
    #[doc(alias = "last_durable_index")]
    fn applied(&self) -> Option<Index> {
        None
    }

    /// For a state machine that keeps its state on a disk of its own: the ID that [`set_cluster_id`](Self::set_cluster_id) stored last.
    /// The node refuses to start if the ID differs from the ID of its log. By default there is none, and the node cannot recognize the data
    /// of another cluster.
    fn cluster_id(&self) -> Option<ClusterId> {
        None
    }

    /// For a state machine that keeps its state on a disk of its own: stores the ID of the cluster with the state. The node calls it before
    /// it applies the cluster's first entry, and after a restore. `None` removes the ID: the state is about to begin a new cluster.
    ///
    /// # Errors
    /// [`Failure`] when the ID cannot be stored; the node then stops.
    fn set_cluster_id(&mut self, id: Option<ClusterId>) -> Result<(), Failure> {
        let _ = id;
        Ok(())
    }

    /// Whether [`apply`](Self::apply), or the closure of a read, may wait: for a lock, a channel, a disk, or a future. `true` by default: the
    /// state machine then has a thread of its own. If they only compute, return `false`: the node applies commands on its own task while
    /// that is quick, and answers few clients several times as fast. `snapshot_with_serde!(nonblocking)` does so.
    ///
    /// On the node's task, code that waits for tokio panics or hangs. Elections happen if a rare command takes longer than the followers
    /// wait for their leader: then return `true`. A state machine that begins with `false` is asked again after each batch of commands or
    /// reads, so the answer may depend on the size of the state.
    fn may_block(&self) -> bool {
        true
    }

    /// The newest version of commands and state that this program knows; it must know all earlier ones too. 0 by default. The node asks
    /// once, at its start.
    ///
    /// The members agree on the lowest version that any of them runs. The agreed version rises once the last member is upgraded, and
    /// never falls: the cluster then refuses a program of an earlier version.
    fn machine_version(&self) -> u32 {
        0
    }

    /// The version that every member must run to apply this command. 0 by default. The node refuses a command that needs more than the
    /// agreed version, and names the member to upgrade first.
    fn version_needed(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// All members now run this version or a later one. Called at the same log position on every member, and again after a snapshot was
    /// restored. Before the first call the version is 0. For a state machine that applies the *same* commands differently: it remembers
    /// the number.
    fn version_agreed(&mut self, version: u32) {
        let _ = version;
    }

    /// Like [`snapshot`](Self::snapshot), in the format of `version`, which is the one that the members agreed on. For a state with a new
    /// format; [`snapshot_with_serde!`](crate::snapshot_with_serde) does it for serde types.
    fn snapshot_at(&self, version: u32) -> Self::Snapshot {
        let _ = version;
        self.snapshot()
    }

    /// Like [`restore`](Self::restore), from what [`snapshot_at`](Self::snapshot_at) wrote for this version.
    ///
    /// # Errors
    /// As [`restore`](Self::restore).
    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        let _ = version;
        self.restore(from)
    }

    /// Restores a snapshot into an empty state machine to check that it is readable. The node does this for each new snapshot of up to
    /// 8 MiB while the log still holds all entries; in debug builds and with `verify_snapshots`, for any size. It discards a snapshot
    /// that fails, and reports the cause in its status.
    ///
    /// [`snapshot_with_serde!`](crate::snapshot_with_serde) implements it. With a `restore` of your own it is
    /// `Self::default().restore_at(version, from)`, or another way to make an empty state machine. By default it checks nothing.
    ///
    /// # Errors
    /// As [`restore`](Self::restore).
    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        let _ = (version, from);
        Ok(())
    }

    /// A digest of the whole state, for the comparison of replicas (an option of the node); `None` when there is none. Equal states must
    /// give equal digests on every machine and version. Called on the apply path at intervals, so it should be cheap: updated with each
    /// command rather than computed from the whole state.
    fn digest(&self) -> Option<u64> {
        None
    }
}

/// Why a state machine cannot continue. It stops the node; the process keeps running.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Failure(pub String);

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

/// A point-in-time copy of a state machine's state, written out beside the apply path.
pub trait Snapshot: Send + 'static {
    /// Writes it in the format that [`StateMachine::restore`] reads. May take long: it runs on a thread of its own.
    ///
    /// # Errors
    /// Whatever the writer reports.
    fn write_to(self, out: &mut dyn Write) -> io::Result<()>;

    /// Writes bytes that are equal for equal states and differ for different states. The initial members of a cluster compare a digest of
    /// these bytes. Nothing reads them back.
    ///
    /// The default is [`write_to`](Self::write_to). Implement this method if equal states can have different snapshots, for example because
    /// a snapshot has hash order or a creation time. [`snapshot_with_serde!`](crate::snapshot_with_serde) implements it, and ignores the
    /// order within maps and hash sets.
    ///
    /// # Errors
    /// Whatever the writer reports.
    fn write_canonical(self, out: &mut dyn Write) -> io::Result<()>
    where
        Self: Sized,
    {
        self.write_to(out)
    }
}
