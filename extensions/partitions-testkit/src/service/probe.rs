//! [`Probe`]: wraps a user's partition in memory, and reports its commands to the history.

use std::fmt::{self, Debug};
use std::io::{self, Read};
use std::marker::PhantomData;
use std::sync::Arc;

use quorate_consensus_api::internal::OutboxHooks;
use quorate_consensus_api::{
    ApplyContext, Engine, Failure, Index, LogTime, Outbox, Queryable, StateMachine, TypeSchema,
};
use quorate_node::{DiskError, Host};
use quorate_partitions::{Key, Partition, PartitionedOutbox, Partitions, PartitionsBuilder};
use quorate_testkit::internal::{Source, Tagged, tag_timer};

use super::history::Recorder;
use super::program::Storage;
use crate::events::Event;
use crate::instance::Open;

/// The type parameter of a [`Service`](super::Service) whose partitions `S` are in memory.
pub struct InMemory<S>(PhantomData<S>);

impl<S> Debug for InMemory<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InMemory")
    }
}

impl<S: Partition> Storage for InMemory<S> {
    type State = S;
    type Probe = Probe<S>;
    type Factory = Arc<dyn Fn() -> S + Send + Sync>;

    fn unsplit(make: Self::Factory) -> Open<S> {
        Arc::new(move |_| Ok(make()))
    }

    fn open<E: Engine>(
        make: Self::Factory,
        host: &Host<(), E>,
        recorder: Recorder<S>,
    ) -> io::Result<PartitionsBuilder<Probe<S>, (), E>> {
        Ok(Partitions::open_with(host, move || Probe {
            state: make(),
            recorder: recorder.clone(),
        }))
    }
}

/// The state machine of a simulated partition in memory.
pub struct Probe<S> {
    state: S,
    recorder: Recorder<S>,
}

impl<S: Partition> StateMachine for Probe<S> {
    type Command = Tagged<S::Command>;
    type Response = S::Response;
    type Snapshot = S::Snapshot;

    const OUTBOX: Option<OutboxHooks<Self, Self::Command>> = match S::OUTBOX {
        Some(_) => Some(OutboxHooks {
            pending: |probe| S::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(&probe.state)),
            is_acknowledgement: |tagged| tagged.source == Source::Outbox,
        }),
        None => None,
    };

    /// Not used by a partition, which calls [`try_apply`](Self::try_apply).
    fn apply(&mut self, at: ApplyContext, tagged: Self::Command) -> S::Response {
        self.state.apply(at, tagged.command)
    }

    fn try_apply(
        &mut self,
        at: ApplyContext,
        tagged: Self::Command,
    ) -> Result<S::Response, Failure> {
        let Self { state, recorder } = self;
        let response = recorder.apply(at, tagged, |command| state.try_apply(at, command));
        recorder.watch("a command", response)
    }

    fn snapshot(&self) -> S::Snapshot {
        self.state.snapshot()
    }

    fn snapshot_at(&self, version: u32) -> S::Snapshot {
        self.state.snapshot_at(version)
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.recorder.watch("`restore`", self.state.restore(from))
    }

    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        let restored = self.state.restore_at(version, from);
        self.recorder.watch("`restore`", restored)
    }

    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        S::proofread(version, from)
    }

    fn state_schema(version: u32) -> TypeSchema {
        S::state_schema(version)
    }

    fn applied(&self) -> Option<Index> {
        self.state.applied()
    }

    fn may_block(&self) -> bool {
        self.state.may_block()
    }

    fn machine_version(&self) -> u32 {
        self.state.machine_version()
    }

    fn version_needed(tagged: &Self::Command) -> u32 {
        S::version_needed(&tagged.command)
    }

    fn version_agreed(&mut self, version: u32) {
        self.state.version_agreed(version);
    }

    fn digest(&self) -> Option<u64> {
        self.state.digest()
    }

    fn next_timer(&self) -> Option<(LogTime, Self::Command)> {
        self.state.next_timer().map(tag_timer)
    }

    fn is_internal_command(tagged: &Self::Command) -> bool {
        S::is_internal_command(&tagged.command)
    }
}

impl<S: Partition> Queryable for Probe<S> {
    type Query = S::Query;
    type Answer = S::Answer;

    fn query(&self, query: S::Query) -> S::Answer {
        self.state.query(query)
    }
}

impl<S: Partition> Partition for Probe<S> {
    fn keys(tagged: &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        S::keys(&tagged.command)
    }

    fn query_keys(query: &S::Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        S::query_keys(query)
    }

    fn is_internal(tagged: &Self::Command) -> bool {
        S::is_internal(&tagged.command)
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self {
            state: self.state.split_off(at),
            recorder: self.recorder.clone(),
        }
    }

    fn size_bytes(&self) -> Option<u64> {
        self.state.size_bytes()
    }

    fn split_key(&self) -> Option<Key> {
        self.state.split_key()
    }
}

impl<S> Outbox<Tagged<S::Command>> for Probe<S>
where
    S: Partition + PartitionedOutbox<S::Command, Event: Debug>,
{
    type Event = Event;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, Event)>, DiskError> {
        Event::pending_in(&self.state, count_max)
    }

    fn acknowledge(sequence: u64) -> Tagged<S::Command> {
        Tagged {
            source: Source::Outbox,
            command: S::acknowledge(sequence),
        }
    }
}

impl<S> PartitionedOutbox<Tagged<S::Command>> for Probe<S>
where
    S: Partition + PartitionedOutbox<S::Command, Event: Debug>,
{
    fn event_key(event: &Event) -> impl AsRef<[u8]> {
        &event.key
    }
}
