//! [`AnyMachine`] and [`AnyDatabase`]: a state machine and its database, without their types.
//!
//! The applier calls the service only through these traits and [`Executor`]. So the applier is
//! compiled once in this crate, and a service compiles only the implementations below.

use std::any::Any;
use std::io::{self, Read, Write};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::database::{Database, DigestFn, ExportFn, LastError, Records};
use quorate_consensus_api::internal::{Cancellation, Canonical};
use quorate_consensus_api::{
    ClusterId, Failure, Index, LogTime, Member, Payload, Snapshot, StateMachine,
};

use crate::applier::comparison::EncodeResponse;
use crate::applier::executor::{Executor, InTransaction};
use crate::applier::verification::Proofread;
use crate::service_schema::ServiceSchema;

/// The due time of a timer, and its encoded command or the reason why the encoding refuses the
/// command.
type EncodedTimer = (LogTime, Result<Bytes, String>);

/// A [`StateMachine`] of any type. A method without a comment calls the method of the same name.
#[allow(missing_docs, reason = "`StateMachine` documents the methods")]
pub trait AnyMachine: Any + Executor + Send {
    fn applied(&self) -> Option<Index>;

    fn set_cluster_id(&mut self, id: Option<ClusterId>) -> Result<(), Failure>;

    fn cluster_id(&self) -> Option<ClusterId>;

    fn may_block(&self) -> bool;

    fn version_agreed(&mut self, version: u32);

    fn cluster_restored(&mut self, start: Index);

    /// Returns the sequence numbers of the first and the last event in the outbox, if there are
    /// events.
    fn pending_events(&self) -> Result<Option<RangeInclusive<u64>>, Failure>;

    fn snapshot_at(&self, version: u32) -> AnySnapshot;

    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure>;

    fn digest(&self) -> Option<u64>;

    fn database(&self) -> Option<Arc<dyn AnyDatabase>>;

    /// Returns the function [`StateMachine::proofread`].
    fn proofreader(&self) -> Proofread;

    /// Returns the function that encodes a response.
    fn response_encoder(&self) -> EncodeResponse;

    /// Returns the schema of this program, with the format of its state at `version`.
    fn schema_at(&self, version: u32) -> ServiceSchema;

    /// Returns the earliest timer, unless its command needs a higher version than `version`.
    fn next_timer(&self, version: u32) -> Result<Option<EncodedTimer>, Failure>;

    /// Returns whether the state machine has a command that passes `members` to it.
    fn wants_members(&self, members: &[Member]) -> bool;
}

impl<S: StateMachine> AnyMachine for S {
    fn applied(&self) -> Option<Index> {
        StateMachine::applied(self)
    }

    fn set_cluster_id(&mut self, id: Option<ClusterId>) -> Result<(), Failure> {
        StateMachine::set_cluster_id(self, id)
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        StateMachine::cluster_id(self)
    }

    fn may_block(&self) -> bool {
        StateMachine::may_block(self)
    }

    fn version_agreed(&mut self, version: u32) {
        StateMachine::version_agreed(self, version);
    }

    fn cluster_restored(&mut self, start: Index) {
        StateMachine::cluster_restored(self, start);
    }

    fn pending_events(&self) -> Result<Option<RangeInclusive<u64>>, Failure> {
        S::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(self))
    }

    fn snapshot_at(&self, version: u32) -> AnySnapshot {
        AnySnapshot(Box::new(StateMachine::snapshot_at(self, version)))
    }

    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        StateMachine::restore_at(self, version, from)
    }

    fn digest(&self) -> Option<u64> {
        StateMachine::digest(self)
    }

    fn database(&self) -> Option<Arc<dyn AnyDatabase>> {
        let database = StateMachine::database(self)?;
        Some(Arc::new(database))
    }

    fn proofreader(&self) -> Proofread {
        S::proofread
    }

    fn response_encoder(&self) -> EncodeResponse {
        |response| {
            let mut bytes = BytesMut::new();
            response.peek::<S::Response>()?.encode(&mut bytes).ok()?;
            Some(bytes.freeze())
        }
    }

    fn schema_at(&self, version: u32) -> ServiceSchema {
        ServiceSchema::of::<S>(version)
    }

    fn next_timer(&self, version: u32) -> Result<Option<EncodedTimer>, Failure> {
        Ok(encode_timer::<S>(StateMachine::next_timer(self), version))
    }

    fn wants_members(&self, members: &[Member]) -> bool {
        S::members_changed(members).is_some()
    }
}

/// Encodes a timer. Returns `None` if its command needs a higher version than `version`.
fn encode_timer<S: StateMachine>(
    timer: Option<(LogTime, S::Command)>,
    version: u32,
) -> Option<EncodedTimer> {
    let (due, command) = timer.filter(|(_, command)| S::version_needed(command) <= version)?;
    Some((due, command.into_bytes().map_err(|error| error.to_string())))
}

/// A [`Snapshot`] of any type.
pub struct AnySnapshot(Box<dyn BoxedSnapshot>);

/// A dyn-compatible [`Snapshot`].
trait BoxedSnapshot: Send {
    fn write_boxed(self: Box<Self>, out: &mut dyn Write) -> io::Result<()>;

    fn write_boxed_canonical(self: Box<Self>, out: &mut dyn Write) -> io::Result<()>;

    fn write_boxed_compared(self: Box<Self>, out: &mut dyn Write) -> io::Result<Canonical>;
}

impl<T: Snapshot> BoxedSnapshot for T {
    fn write_boxed(self: Box<Self>, out: &mut dyn Write) -> io::Result<()> {
        (*self).write_to(out)
    }

    fn write_boxed_canonical(self: Box<Self>, out: &mut dyn Write) -> io::Result<()> {
        (*self).write_canonical(out)
    }

    fn write_boxed_compared(self: Box<Self>, out: &mut dyn Write) -> io::Result<Canonical> {
        (*self).write_compared(out)
    }
}

impl Snapshot for AnySnapshot {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        self.0.write_boxed(out)
    }

    fn write_canonical(self, out: &mut dyn Write) -> io::Result<()> {
        self.0.write_boxed_canonical(out)
    }

    fn write_compared(self, out: &mut dyn Write) -> io::Result<Canonical> {
        self.0.write_boxed_compared(out)
    }
}

/// The content of a transaction. It executes the commands, and returns the records to store.
type AnyTransaction<'a> = &'a mut dyn FnMut(&mut dyn Executor) -> Result<Records, Failure>;

/// The [`Database`] of any state machine. A method without a comment calls the method of the same
/// name.
#[allow(missing_docs, reason = "`Database` documents the methods")]
pub trait AnyDatabase: Send + Sync {
    /// Returns a state machine that reads the current database.
    fn view(&self) -> Box<dyn Any>;

    /// Replaces `machine` with a state machine that reads the current database.
    fn update_view(&self, machine: &mut dyn Any);

    fn initial_digest(&self) -> Option<[u8; 16]>;

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, Failure>;

    fn commit(&self, version: u32, transaction: AnyTransaction<'_>) -> Result<(), Failure>;

    fn flush(&self, applied: Index) -> Result<(), Failure>;

    /// Returns the earliest timer, unless its command needs a higher version than `version`.
    fn next_timer(&self, version: u32) -> Result<Option<EncodedTimer>, Failure>;

    fn replace(
        &self,
        index: Index,
        version: u32,
        from: &mut dyn Read,
        records: Records,
    ) -> Result<(), Failure>;

    fn export(&self) -> Result<ExportFn, Failure>;

    fn export_bytes(&self, database_bytes: u64) -> u64;

    fn digest_view(&self) -> Result<DigestFn, Failure>;

    fn directory(&self) -> &Path;

    fn last_error(&self) -> LastError;

    fn cancellation(&self) -> Cancellation;
}

impl<S: StateMachine> AnyDatabase for Arc<dyn Database<S>> {
    fn view(&self) -> Box<dyn Any> {
        Box::new((**self).view())
    }

    fn update_view(&self, machine: &mut dyn Any) {
        let machine = machine
            .downcast_mut()
            .expect("an applier has the database of its own state machine");
        *machine = (**self).view();
    }

    fn initial_digest(&self) -> Option<[u8; 16]> {
        (**self).initial_digest()
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, Failure> {
        (**self).record(key)
    }

    fn commit(&self, version: u32, transaction: AnyTransaction<'_>) -> Result<(), Failure> {
        (**self).commit(version, &mut |execute| {
            transaction(&mut InTransaction::<S>(execute))
        })
    }

    fn flush(&self, applied: Index) -> Result<(), Failure> {
        (**self).flush(applied)
    }

    fn next_timer(&self, version: u32) -> Result<Option<EncodedTimer>, Failure> {
        Ok(encode_timer::<S>((**self).next_timer()?, version))
    }

    fn replace(
        &self,
        index: Index,
        version: u32,
        from: &mut dyn Read,
        records: Records,
    ) -> Result<(), Failure> {
        (**self).replace(index, version, from, records)
    }

    fn export(&self) -> Result<ExportFn, Failure> {
        (**self).export()
    }

    fn export_bytes(&self, database_bytes: u64) -> u64 {
        (**self).export_bytes(database_bytes)
    }

    fn digest_view(&self) -> Result<DigestFn, Failure> {
        (**self).digest_view()
    }

    fn directory(&self) -> &Path {
        (**self).directory()
    }

    fn last_error(&self) -> LastError {
        (**self).last_error()
    }

    fn cancellation(&self) -> Cancellation {
        (**self).cancellation()
    }
}
