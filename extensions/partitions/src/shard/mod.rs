//! [`Shard`]: the state machine of a partition's group. It wraps the user's state machine, and decides by its own log which keys to serve.
//!
//! A split moves the state of the keys from the split key on (the *half*) to a new group. The old group first *seals* the half: it stops
//! serving those keys, and sets their state aside. A group *opens* when it starts to serve.
//!
//! At most one group serves a key, whatever any map says. A group gets keys only when it opens, a new group opens only with a half that
//! an old group has sealed, and the old group never serves sealed keys again.

pub(crate) mod request;
mod snapshot;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;

use std::io::Read;
use std::sync::Arc;

use consensus_api::{ApplyContext, Failure, GroupId, LogTime, StateMachine};

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::request::{Content, Reply, ShardCommand, ShardQuery};
use crate::shard::snapshot::ShardSnapshot;
use crate::shard::transfer::{Incoming, Progress};
use crate::span::Span;

/// A function that creates an empty state machine.
pub(crate) type Factory<S> = Arc<dyn Fn() -> S + Send + Sync>;

/// The user's state machine, with the keys that it serves and the state of a split in progress.
pub(crate) struct Shard<S> {
    /// The keys that the shard serves; `None` until it opens.
    span: Option<Span>,
    state: S,
    /// The sealed half and its new group, until that group has received it.
    outgoing: Option<(GroupId, S)>,
    /// The received part of the half with which the shard will open.
    incoming: Option<Incoming>,
    /// The version of the user's state machine that the members have agreed on.
    version: u32,
    factory: Factory<S>,
}

impl<S: Partition> Shard<S> {
    pub(crate) fn new(factory: Factory<S>) -> Self {
        Self { span: None, state: factory(), outgoing: None, incoming: None, version: 0, factory }
    }

    pub(crate) const fn span(&self) -> Option<&Span> {
        self.span.as_ref()
    }

    pub(crate) const fn version(&self) -> u32 {
        self.version
    }

    pub(crate) fn query(&self, shard_query: ShardQuery<S::Query>) -> Reply<S::Answer> {
        let mut is_served = self.span().is_some_and(|span| shard_query.is_within::<S>(span));
        is_served |= mutated("shard/reads-any-key");
        if is_served { Reply::Done(self.state.query(shard_query.query)) } else { Reply::Elsewhere }
    }
}

impl<S: Partition> StateMachine for Shard<S> {
    type Command = ShardCommand<S::Command>;
    type Response = Reply<S::Response>;
    type Snapshot = ShardSnapshot<S::Snapshot>;

    /// Not used by the node, which calls [`try_apply`](Self::try_apply).
    fn apply(&mut self, at: ApplyContext, shard_command: Self::Command) -> Self::Response {
        self.try_apply(at, shard_command).unwrap_or_else(|failure| Reply::Step(Progress::Refused(failure.0)))
    }

    fn try_apply(
        &mut self,
        at: ApplyContext,
        shard_command: Self::Command,
    ) -> Result<Self::Response, Failure> {
        let command = match shard_command.content {
            Content::Command(command) => command,
            Content::Step(step) => return self.step(step).map(Reply::Step),
        };
        let mut is_served = self.span().is_some_and(|span| span.contains_all(S::keys(&command)));
        is_served |= mutated("shard/writes-any-key");
        if is_served { self.state.try_apply(at, command).map(Reply::Done) } else { Ok(Reply::Elsewhere) }
    }

    /// Returns the user's timer if the shard serves the keys of its command. A rejected command would leave the timer set, and it would fire
    /// without end.
    fn next_timer(&self) -> Option<(LogTime, Self::Command)> {
        let (due, command) = self.state.next_timer()?;
        self.span()?.contains_all(S::keys(&command)).then(|| (due, ShardCommand::of_timer(command)))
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

    /// Returns true during a split, because the half is written and restored in a single call, whatever its size.
    fn may_block(&self) -> bool {
        self.outgoing.is_some() || self.incoming.is_some() || self.state.may_block()
    }

    fn machine_version(&self) -> u32 {
        self.state.machine_version()
    }

    fn version_needed(shard_command: &Self::Command) -> u32 {
        match &shard_command.content {
            Content::Command(command) => S::version_needed(command),
            Content::Step(step) => step.version_needed(),
        }
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
        self.state.version_agreed(version);
        if let Some((_, half)) = &mut self.outgoing {
            half.version_agreed(version);
        }
    }

    fn digest(&self) -> Option<u64> {
        self.state.digest()
    }
}
