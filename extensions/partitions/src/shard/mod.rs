//! [`Shard`]: the state machine of a partition's group. It wraps the user's state machine, and
//! decides by its own log which keys to serve.
//!
//! A split moves the state of the keys from the split key on (the *half*) to a new group. The old
//! group first *seals* the half: it stops serving those keys, and keeps their state unchanged. The
//! new group then opens, and so starts to serve them.
//!
//! At most one group serves a key, whatever any map says. A group gets keys only when it opens. A
//! new group opens only with a half that an old group has sealed. The old group serves the sealed
//! keys again only after the new group has recorded that it will never open.

mod apply;
mod apply_events;
mod apply_import;
mod apply_inheritance;
mod apply_transfer;
pub(crate) mod backend;
pub(crate) mod contents;
pub(crate) mod database;
pub(crate) mod events;
pub(crate) mod factory;
mod format;
pub(crate) mod import;
pub(crate) mod inheritance;
pub(crate) mod keyed;
pub(crate) mod metadata;
pub(crate) mod once;
pub(crate) mod outbox;
pub(crate) mod request;
pub(crate) mod responses;
pub(crate) mod size;
mod snapshot;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;
mod usage;

use std::io::Read;
use std::sync::Arc;

use quorate_consensus_api::internal::database::Database;
use quorate_consensus_api::internal::{QueriesOf, QuerySchemas};
use quorate_consensus_api::{ApplyContext, Failure, LogTime, StateMachine};
use quorate_node::internal::{Keys, is_internal_command};
use quorate_serde_check::TypeSchema;

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::apply::{Applying, UserState};
use crate::shard::backend::Empty;
use crate::shard::database::DiskView;
use crate::shard::metadata::Metadata;
use crate::shard::request::{CommandKind, Reply, ShardCommand, ShardQuery};
use crate::shard::responses::Responses;
use crate::shard::snapshot::ShardSnapshot;
use crate::shard::transfer::Progress;
use crate::shard::usage::Usage;

/// The user's state machine, with the keys that it serves and the state of a split in progress.
pub(crate) struct Shard<S> {
    metadata: Metadata,
    state: S,
    /// The version of the user's state machine that the members have agreed on.
    version: u32,
    usage: Arc<Usage>,
    storage: Storage<S>,
}

/// The parts of a [`Shard`] that depend on where its state is.
enum Storage<S> {
    Memory(Memory<S>),
    /// The shard is a read-only view. The node applies commands through [`StateMachine::database`].
    Disk(DiskView<S>),
}

/// The parts of a shard in memory, besides the state that it serves.
struct Memory<S> {
    /// The sealed half, until its new group has received it.
    half: Option<S>,
    /// The records by which the shard detects retries of exactly-once commands.
    responses: Responses,
    keys: Box<Keys>,
    empty: Empty<S>,
}

impl<S: Partition> Shard<S> {
    /// Returns an empty shard in memory.
    pub(crate) fn new(empty: Empty<S>) -> Self {
        let state = empty();
        let storage = Storage::Memory(Memory {
            half: None,
            responses: Responses::default(),
            keys: Box::default(),
            empty,
        });
        Self {
            metadata: Metadata::default(),
            state,
            version: 0,
            usage: Arc::default(),
            storage,
        }
    }

    #[cfg(test)]
    pub(crate) const fn state(&self) -> &S {
        &self.state
    }

    /// Runs a query on the user's state, if the shard serves all keys of the query.
    pub(crate) fn query(&self, shard_query: ShardQuery<S::Query>) -> Reply<S::Answer> {
        let mut is_served = self
            .metadata
            .served()
            .is_some_and(|span| shard_query.is_within::<S>(span));
        is_served |= mutated("shard/reads-any-key");
        if !is_served {
            return Reply::NotServed;
        }
        let answer = self.state.query(shard_query.query);
        if self.is_current() {
            Reply::Done(answer)
        } else {
            Reply::NotServed
        }
    }

    /// Returns false if the state may no longer match the metadata. A read of a state on disk runs
    /// beside the commands, and a split may delete its keys meanwhile. So call this method after
    /// the read.
    fn is_current(&self) -> bool {
        match &self.storage {
            Storage::Memory(_) => true,
            Storage::Disk(view) => view.is_current(),
        }
    }
}

impl<S: Partition> StateMachine for Shard<S> {
    type Command = ShardCommand<S::Command>;
    type Response = Reply<S::Response>;
    type Snapshot = ShardSnapshot<S::Snapshot>;

    // The hosts route encoded queries to each other.
    const QUERIES: Option<QuerySchemas> = QueriesOf::<S>::SCHEMAS;

    /// Not used by the node, which calls [`try_apply`](Self::try_apply).
    fn apply(&mut self, at: ApplyContext, shard_command: Self::Command) -> Self::Response {
        self.try_apply(at, shard_command)
            .unwrap_or_else(|failure| Reply::Step(Progress::Refused(failure.0)))
    }

    fn try_apply(
        &mut self,
        at: ApplyContext,
        shard_command: Self::Command,
    ) -> Result<Self::Response, Failure> {
        let Self {
            metadata,
            state,
            version,
            usage,
            storage,
        } = self;
        let Storage::Memory(Memory {
            half,
            responses,
            keys,
            empty,
        }) = storage
        else {
            return Err(read_only());
        };
        let user = UserState::Memory {
            state,
            half,
            empty,
            version: *version,
        };
        Applying {
            at,
            metadata,
            responses,
            keys,
            usage,
            user,
        }
        .apply(shard_command)
    }

    fn next_timer(&self) -> Option<(LogTime, Self::Command)> {
        self.metadata.served_timer::<S>(self.state.next_timer()?)
    }

    fn is_internal_command(shard_command: &Self::Command) -> bool {
        shard_command
            .user_command()
            .is_none_or(is_internal_command::<S>)
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.snapshot_at(self.version)
    }

    fn snapshot_at(&self, version: u32) -> Self::Snapshot {
        ShardSnapshot::of(self, version)
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.restore_at(self.version, from)
    }

    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        snapshot::restore(self, version, from)
    }

    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        snapshot::proofread::<S>(version, from)
    }

    fn state_schema(version: u32) -> TypeSchema {
        S::state_schema(version)
    }

    /// Returns true during a split or an import, because the state is restored in a single call,
    /// whatever its size.
    fn may_block(&self) -> bool {
        self.metadata.is_transferring() || self.state.may_block()
    }

    fn machine_version(&self) -> u32 {
        self.state.machine_version()
    }

    fn version_needed(shard_command: &Self::Command) -> u32 {
        match &shard_command.kind {
            CommandKind::Command(command)
            | CommandKind::ExactlyOnce(_, command)
            | CommandKind::Keyed(_, _, command)
            | CommandKind::Acknowledgement(_, command) => S::version_needed(command),
            CommandKind::Step(step) => step.version_needed(),
        }
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
        self.state.version_agreed(version);
        if let Storage::Memory(Memory {
            half: Some(half), ..
        }) = &mut self.storage
        {
            half.version_agreed(version);
        }
    }

    fn digest(&self) -> Option<u64> {
        self.state.digest()
    }

    fn database(&self) -> Option<Arc<dyn Database<Self>>> {
        match &self.storage {
            Storage::Memory(_) => None,
            Storage::Disk(view) => Some(view.database()),
        }
    }
}

fn read_only() -> Failure {
    Failure("a partition on disk changes only in the transactions of its database".to_owned())
}
