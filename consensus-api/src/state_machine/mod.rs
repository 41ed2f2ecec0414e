//! The [`StateMachine`] trait, which every user implements for the replicated service, and
//! [`Snapshot`].

mod acknowledgement;
pub(crate) mod cancellation;
pub(crate) mod canonical;
pub mod database;
pub(crate) mod member;
pub(crate) mod outbox;
pub(crate) mod queryable;

use std::fmt::Write as _;
use std::io::{self, Read, Write};
use std::sync::Arc;

use thiserror::Error;

use self::canonical::Canonical;
use self::database::Database;
use self::outbox::OutboxHooks;
use self::queryable::QuerySchemas;
use crate::{ApplyContext, ClusterId, Index, LogTime, Member, Payload, TypeSchema};

/// The replicated service: a deterministic state machine that applies the commands of the log.
///
/// The same commands in the same order must give the same state and the same responses, on every
/// node and in every replay of the log.
///
/// # The required methods
///
/// | method | purpose |
/// |---|---|
/// | [`apply`](Self::apply) | applies a command, and returns its response |
/// | [`snapshot`](Self::snapshot) | copies the state, so that the node can compact its log |
/// | [`restore`](Self::restore) | replaces the state with such a copy |
/// | [`proofread`](Self::proofread) | checks that such a copy can be restored |
///
/// [`snapshot_with_serde!`](crate::snapshot_with_serde) implements the last three, so most
/// services write only `apply`. A service that keeps its state in a database implements
/// `quorate::disk::DiskStateMachine` instead of this trait.
///
/// ```
/// use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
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
///         self.0 = self.0.saturating_add(add);
///         self.0
///     }
///
///     snapshot_with_serde!();
/// }
/// ```
///
/// # Optional methods
///
/// All other methods have defaults. Override them only for these purposes:
///
/// | purpose | methods |
/// |---|---|
/// | apply commands without a thread, with failures, or in batches | [`may_block`](Self::may_block), [`try_apply`](Self::try_apply), [`apply_batch`](Self::apply_batch) |
/// | get a command when a timer fires or the members change | [`next_timer`](Self::next_timer), [`members_changed`](Self::members_changed) |
/// | keep clients from sending such commands | [`is_internal_command`](Self::is_internal_command) |
/// | change commands or the state in a [rolling upgrade](#upgrades) | [`machine_version`](Self::machine_version), [`version_needed`](Self::version_needed), [`version_agreed`](Self::version_agreed), [`snapshot_at`](Self::snapshot_at), [`restore_at`](Self::restore_at) |
/// | keep a counter from repeating its values after a restore | [`cluster_restored`](Self::cluster_restored) |
/// | detect changed types and diverged replicas | [`state_schema`](Self::state_schema), [`digest`](Self::digest) |
/// | persist the state without `DiskStateMachine` | [`applied`](Self::applied), [`cluster_id`](Self::cluster_id), [`set_cluster_id`](Self::set_cluster_id) |
///
/// # Contract
///
/// 1. **Deterministic.** [`apply`](Self::apply) depends only on its arguments and the state. It
///    uses no clock, randomness, environment or hash order. Take the time from
///    [`ApplyContext::time`].
/// 2. **Total.** Every command has a response. Report an invalid command as an error value inside
///    [`Response`](Self::Response); the entry still counts as applied.
/// 3. **Restorable.** Restoring a snapshot reproduces the state from which the snapshot was taken.
///
/// A panic stops the node. A command that cannot be decoded stops every node that reaches the
/// command, again at every start, until the node runs a version that can apply the command.
///
/// # Upgrades
///
/// In a rolling upgrade, the log and the newest snapshot remain. A new version must therefore read
/// what the old version wrote, and must write nothing that the members with the old version cannot
/// read:
/// * Declare the version in [`machine_version`](Self::machine_version). The members agree on the
///   lowest version that any member runs.
/// * Add new variants **at the end** of the command enum, even if only to add a field, and return
///   their version from [`version_needed`](Self::version_needed). Until the last member is
///   upgraded, the node rejects such commands and names that member.
/// * Change nothing else about a command: not the order, number or types of its fields. Serde types
///   use the `postcard` format, which stores no field or variant names, so `#[serde(default)]` does
///   not help. A program with such a change does not start.
/// * Write the state in its old format until all members can read the new format, with
///   [`snapshot_with_serde!`](crate::snapshot_with_serde), or with
///   [`snapshot_at`](Self::snapshot_at) and [`restore_at`](Self::restore_at).
/// * Change the effect of an existing command only after [`version_agreed`](Self::version_agreed),
///   which marks a common log position.
///
/// `docs/upgrading.md` has the details, including rollbacks.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a state machine",
    note = "implement `StateMachine` for it: a command, a response, `apply`, and `snapshot_with_serde!()`"
)]
pub trait StateMachine: Send + 'static {
    /// The type of the commands that clients propose.
    type Command: Payload;
    /// The type of the response to a command.
    type Response: Payload;
    /// A point-in-time copy of the whole state.
    type Snapshot: Snapshot;

    /// Reads the state's [`Outbox`](crate::Outbox), if it has one. Do not set it by hand:
    /// [`snapshot_with_serde!`](crate::snapshot_with_serde) and
    /// [`declare_outbox!`](crate::declare_outbox) do.
    const OUTBOX: Option<OutboxHooks<Self, Self::Command>> = None;

    /// Derives the schemas of the [queries and answers](crate::Queryable), which the cluster stores.
    /// Do not set it by hand: [`snapshot_with_serde!`](crate::snapshot_with_serde) does.
    const QUERIES: Option<QuerySchemas> = None;

    // The required methods.

    /// Applies a committed command, and returns the response for the client.
    fn apply(&mut self, at: ApplyContext, command: Self::Command) -> Self::Response;

    /// Returns a point-in-time copy of the state. This method runs on the apply path and should be
    /// cheap: clone shared or persistent data structures, and leave the serialization to
    /// [`Snapshot::write_to`].
    fn snapshot(&self) -> Self::Snapshot;

    /// Replaces the state with the snapshot read from `from`.
    ///
    /// Free the old state before reading, so that the node never holds two states. The node does
    /// not use a state whose restore has failed.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the bytes are not a valid snapshot. The node then stops.
    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure>;

    /// Verifies a snapshot in the format of `version` by restoring it into an empty state machine.
    /// Implement it as `Self::default().restore_at(version, from)`, or create the empty state
    /// machine in another way. It runs beside the live state, so if `restore` writes to a disk or
    /// to shared data, only decode the bytes.
    ///
    /// The node verifies each snapshot of up to 8 MiB. Of the larger snapshots, it verifies the
    /// first of each version and then every sixteenth, if its memory has room for a second state. A
    /// snapshot that fails is discarded, so the node keeps the previous snapshot and the log. The
    /// cause appears in the node's status.
    ///
    /// # Errors
    /// Returns the same errors as [`restore`](Self::restore).
    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure>;

    // Applying commands.

    /// Returns whether [`apply`](Self::apply) or a read closure may block on a lock, a channel, a
    /// disk or a future.
    ///
    /// With the default, `true`, the state machine runs on a dedicated thread. Return `false` if it
    /// only computes, as `snapshot_with_serde!(nonblocking)` does. The node then applies commands
    /// inline on its own task for as long as applying is fast, which serves a small number of
    /// clients several times as fast.
    ///
    /// On the node's task, code that blocks on tokio panics or hangs, and a command that outlasts
    /// the election timeout causes an election. Return `true` if even a rare command can take that
    /// long. If the first result is `false`, the node calls this method again after each batch of
    /// commands or reads, so the result may depend on the size of the state.
    fn may_block(&self) -> bool {
        true
    }

    /// Applies a command in a state machine that can fail, for example because it writes to disk.
    /// If you override this method, the node never calls [`apply`](Self::apply). A failure stops
    /// the node with its cause, and the entry is not skipped.
    ///
    /// # Errors
    /// Returns [`Failure`] if the state machine can no longer apply commands.
    fn try_apply(
        &mut self,
        at: ApplyContext,
        command: Self::Command,
    ) -> Result<Self::Response, Failure> {
        Ok(self.apply(at, command))
    }

    /// Applies the commands of an entry in order, and passes each response to `reply`. Override
    /// this method to benefit from batching, for example with a single transaction per entry. The
    /// default calls [`try_apply`](Self::try_apply) for each command.
    ///
    /// # Errors
    /// Returns a [`Failure`] if a command cannot be applied, or if `commands` yields a failure.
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

    // Commands that the cluster creates.

    /// Returns the earliest timer of the state: a log time, and the command to apply at that time.
    /// The default has no timer.
    ///
    /// The node calls this method after each batch of entries, so it should be cheap. Once log time
    /// reaches the timer, the cluster applies the command once, even if the leader changes or the
    /// cluster is idle. [`ApplyContext::time`] is then at least the timer's time.
    ///
    /// The command must remove or postpone the timer, or the timer fires again. Another command may
    /// cancel the timer just before its command is applied, so let the command check what is due.
    fn next_timer(&self) -> Option<(LogTime, Self::Command)> {
        None
    }

    /// Returns the command that passes the cluster's members to the state machine. The default
    /// returns `None`, and ignores the members.
    ///
    /// Every replica applies the command at the same log positions: soon after the bootstrap, and
    /// at each entry that changes the members, their addresses or their labels. So the command is
    /// atomic with the change. Consecutive commands may list equal members. `members` is sorted by
    /// ID.
    ///
    /// The command is skipped until the members have agreed on its [version](Self::version_needed).
    /// Give it a new version if you add it to a running service.
    fn members_changed(members: &[Member]) -> Option<Self::Command> {
        let _ = members;
        None
    }

    /// Returns whether only the service itself may send `command`; `false` by default. Return
    /// `true` for the commands of timers and of [`members_changed`](Self::members_changed), so that
    /// no client can forge them. The [outbox's acknowledgement](crate::Outbox::acknowledge) is
    /// internal in any case.
    ///
    /// A node refuses an internal command from a remote client. The node's own process may propose
    /// any command.
    fn is_internal_command(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    // Rolling upgrades.

    /// Returns the newest version of commands and state that this program supports; 0 by default.
    /// The program must also support all earlier versions. The node calls this method once, at
    /// startup.
    ///
    /// The members agree on the lowest version that any member runs. The agreed version rises once
    /// the last member is upgraded, and never falls: from then on the cluster rejects programs with
    /// an earlier version.
    fn machine_version(&self) -> u32 {
        0
    }

    /// Returns the version that every member must run to apply `command`; 0 by default. The node
    /// rejects a command that needs more than the agreed version, and names the member to upgrade
    /// first.
    fn version_needed(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// Notifies the state machine that all members run at least `version`. Before the first call,
    /// the agreed version is 0.
    ///
    /// The node calls this method at the same log position on every member, and again after
    /// restoring a snapshot. Store the version if a new version applies *existing* commands
    /// differently.
    fn version_agreed(&mut self, version: u32) {
        let _ = version;
    }

    /// Like [`snapshot`](Self::snapshot), but in the format of the agreed `version`. Override this
    /// method if the state's format has changed. While `version` is the agreed version, restoring
    /// this snapshot must give the same state, including the fields that its format lacks.
    /// [`snapshot_with_serde!`](crate::snapshot_with_serde) implements it for serde types.
    fn snapshot_at(&self, version: u32) -> Self::Snapshot {
        let _ = version;
        self.snapshot()
    }

    /// Like [`restore`](Self::restore), for a snapshot that [`snapshot_at`](Self::snapshot_at)
    /// wrote for `version`.
    ///
    /// # Errors
    /// Returns the same errors as [`restore`](Self::restore).
    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        let _ = version;
        self.restore(from)
    }

    // Restores.

    /// Notifies the state machine that a restore or a recovery begins a new cluster with this
    /// state. The log of that cluster begins after `start`, which is above every index that the old
    /// cluster has issued. The default does nothing.
    ///
    /// The old cluster may have issued further values of a counter in the state. If such values
    /// leave the service, raise the counter with [`Index::skip_issued`]. IDs from [`ApplyContext`]
    /// need no such step. A state machine that contains another must pass the call on.
    ///
    /// Each initial member calls this method before the first command. After a crash, a state that
    /// persists itself may get a second call, with the same or a higher `start` and with no command
    /// in between. States on disk and partitions get no call.
    fn cluster_restored(&mut self, start: Index) {
        let _ = start;
    }

    // Detecting faults of the state machine.

    /// Returns the schema of the snapshots of `version`. The cluster stores it, and refuses a
    /// program that would read those snapshots as another type. The default is an unknown schema,
    /// which checks nothing.
    ///
    /// [`snapshot_with_serde!`](crate::snapshot_with_serde) implements this method. If your own
    /// snapshot holds a serde type `T` in postcard, return [`T::type_schema()`](Payload::type_schema).
    fn state_schema(version: u32) -> TypeSchema {
        let _ = version;
        TypeSchema::default()
    }

    /// Returns a digest of the whole state, which the replicas compare. With the default, `None`,
    /// they compare a digest of the [snapshot](Snapshot::write_canonical).
    ///
    /// Implement this method for a hand-written snapshot: a replica that differs then stops, while
    /// different snapshots are only reported. Equal states must give equal digests on every machine
    /// that runs the same [version](Self::machine_version). This method runs on the apply path and
    /// should be cheap: update the digest with each command instead of hashing the whole state.
    fn digest(&self) -> Option<u64> {
        None
    }

    // A state that persists itself.

    /// Returns the last index whose effect is durable, for a state machine that persists its own
    /// state; initially [`Index::ZERO`]. The default, `None`, means that the state is in memory.
    ///
    /// Prefer `quorate::disk::DiskStateMachine`, which needs neither a sync for each entry nor
    /// periodic copies, and supports sessions.
    ///
    /// The node calls this method once, at startup. The node neither reapplies the entries up to
    /// the index nor restores a snapshot of them.
    ///
    /// A persistent state machine must make each entry durable atomically, together with its index;
    /// [`apply_batch`](Self::apply_batch) gets the commands of exactly one entry. Snapshots must
    /// include the index too. The node rejects client sessions, because their responses could not
    /// be persisted with the state.
    #[doc(alias = "last_durable_index")]
    fn applied(&self) -> Option<Index> {
        None
    }

    /// Returns the ID that [`set_cluster_id`](Self::set_cluster_id) stored last, for a state
    /// machine that persists its own state.
    ///
    /// The node fails to start if the ID differs from the ID in its log. With the default, `None`,
    /// the node cannot detect the data of another cluster.
    fn cluster_id(&self) -> Option<ClusterId> {
        None
    }

    /// Stores the cluster ID with the state, for a state machine that persists its own state.
    ///
    /// The node calls this method before it applies the cluster's first entry, and after a restore.
    /// `None` removes the ID, because the state is about to become the initial state of a new
    /// cluster.
    ///
    /// # Errors
    /// Returns [`Failure`] if the ID cannot be stored; the node then stops.
    fn set_cluster_id(&mut self, id: Option<ClusterId>) -> Result<(), Failure> {
        let _ = id;
        Ok(())
    }

    /// Returns the database of a state on disk. Only `OnDisk` implements this method; keep the
    /// default.
    fn database(&self) -> Option<Arc<dyn Database<Self>>>
    where
        Self: Sized,
    {
        None
    }
}

/// An unrecoverable error of a state machine. A failure stops the node, but not the process.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Failure(pub String);

impl Failure {
    /// Creates a failure whose text has the messages of `error` and of all its sources.
    pub fn with_sources(error: &dyn std::error::Error) -> Self {
        let mut text = error.to_string();
        for source in std::iter::successors(error.source(), |error| error.source()) {
            // Many errors already repeat their source in their own message.
            if !text.contains(&source.to_string()) {
                let _ = write!(text, ": {source}");
            }
        }
        Self(text)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::with_sources(&error)
    }
}

/// A point-in-time copy of a state machine's state, which is serialized off the apply path.
pub trait Snapshot: Send + 'static {
    /// Writes the snapshot in the format that [`StateMachine::restore`] reads. Runs on a separate
    /// thread, so it may take long.
    ///
    /// # Errors
    /// Returns any error of `out`.
    fn write_to(self, out: &mut dyn Write) -> io::Result<()>;

    /// Writes a canonical encoding: bytes that are equal for equal states and differ for different
    /// states. The members of a cluster compare a digest of these bytes, which are never decoded.
    ///
    /// The default is [`write_to`](Self::write_to). Implement this method if equal states can have
    /// different snapshots, for example because a snapshot has hash order or a creation time.
    /// [`snapshot_with_serde!`](crate::snapshot_with_serde) implements it, and ignores the order
    /// within maps and hash sets.
    ///
    /// # Errors
    /// Returns any error of `out`.
    fn write_canonical(self, out: &mut dyn Write) -> io::Result<()>
    where
        Self: Sized,
    {
        self.write_to(out)
    }

    /// Writes the bytes that replicas compare, and returns how far they are canonical. Only
    /// quorate's own snapshots implement this method; keep the default.
    ///
    /// # Errors
    /// Returns any error of `out`.
    fn write_compared(self, out: &mut dyn Write) -> io::Result<Canonical>
    where
        Self: Sized,
    {
        self.write_canonical(out).map(|()| Canonical::Unknown)
    }
}
