//! A state on disk: [`DiskStateMachine`] connects an embedded database, and [`OnDisk`] makes it a
//! state machine.
//!
//! The log provides durability, so the database commits many entries in one transaction, without a
//! sync. The node's own records, such as the applied index and the client sessions, are part of
//! that transaction. Before the node compacts its log, it flushes the database and writes a small
//! checkpoint in place of a snapshot. The database is copied only for a new or lagging member, and
//! for a backup.

pub(crate) mod archive;
mod digest;
pub(crate) mod directory;
mod export_watch;
mod on_disk;
pub(crate) mod snapshots;
pub(crate) mod store;
pub(crate) mod usage;

use std::error::Error;
use std::fmt;
use std::io::Read;
use std::path::Path;

use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::internal::OutboxHooks;
use quorate_consensus_api::internal::database::Transaction;
use quorate_consensus_api::{ApplyContext, Failure, LogTime, Member, Payload};

pub use self::digest::{DigestView, RowDigest};
pub use self::on_disk::{DiskSnapshot, OnDisk};

/// An error of the database. `?` converts any error to this type, and keeps its sources.
///
/// Such an error stops the node. Report an invalid command inside the response instead, because all
/// replicas must reject it alike.
pub type DiskError = Box<dyn Error + Send + Sync>;

/// A replicated service whose state is in an embedded database. Pass it to the node as an
/// [`OnDisk`].
///
/// All methods take `&self`, because reads run on other threads beside [`apply`](Self::apply). The
/// node calls the methods of this trait from one thread at a time.
///
/// # Contract
///
/// 1. **Deterministic.** The effect and the response of a command depend only on the command, its
///    context and the database.
/// 2. **Atomic.** After a crash or a power failure, the database holds a prefix of the committed
///    transactions, each of them completely.
/// 3. **Durable after a flush.** That prefix includes all transactions that were committed before
///    the last [`flush`](Self::flush).
/// 4. **Isolated.** Reads see only committed transactions.
/// 5. **Self-contained.** All files of the database are in the directory that it was opened in.
///    They open in another directory too.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a state machine on disk",
    note = "implement `DiskStateMachine` for it: a command, a response, `apply`, `record`, `flush` and `export`"
)]
pub trait DiskStateMachine: Send + Sync + Sized + 'static {
    /// The type of the commands that clients propose.
    type Command: Payload;
    /// The type of the response to a command.
    type Response: Payload;

    /// Reads the database's [`Outbox`](quorate_consensus_api::Outbox), if it has one. Do not set it
    /// by hand: [`declare_outbox!`](quorate_consensus_api::declare_outbox) does.
    const OUTBOX: Option<OutboxHooks<Self, Self::Command>> = None;

    /// Commits a batch in one transaction: begin the transaction, call [`ApplyBatch::apply`], store
    /// the records that it returns, and commit. The commit needs no sync.
    ///
    /// # Errors
    /// An error of the database. The node stops, and applies the batch again at its next start.
    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError>;

    /// Returns the value that [`apply`](Self::apply) stored last for `key`, or `None` if there is
    /// no such record.
    ///
    /// # Errors
    /// An error of the database.
    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError>;

    /// Makes all committed transactions durable. The node calls this method before it compacts its
    /// log.
    ///
    /// # Errors
    /// An error of the database. The node stops, because it is unknown which transactions are
    /// durable after a failed sync.
    fn flush(&self) -> Result<(), DiskError>;

    /// Takes a consistent view of the database, such as a read transaction, and returns the
    /// function that copies the view. No command is applied during this call, so it should be fast.
    /// The copy runs on another thread while commands are applied.
    ///
    /// # Errors
    /// An error of the database. The transfer or the backup fails, and the node keeps running.
    fn export(&self) -> Result<Export, DiskError>;

    /// Returns the disk space in bytes that an [`export`](Self::export) takes at most, if the files
    /// of the database take `database_bytes`. The node starts a copy only if this much space is
    /// free beside the disk's reserve, and reports a health problem otherwise.
    ///
    /// The default is `None`. The node then expects `database_bytes` for [`Export::cancellable`],
    /// and measures the cost of [`Export::new`].
    fn export_bytes(database_bytes: u64) -> Option<u64> {
        let _ = database_bytes;
        None
    }

    /// Takes a consistent view of the database like [`export`](Self::export), and returns the
    /// function that reads its rows. The replicas compare the digests of these rows, and a replica
    /// that differs from a majority stops.
    ///
    /// Leave out all that differs between equal replicas, such as the node's records and local
    /// caches. Raise [`machine_version`](Self::machine_version) when you change the rows that this
    /// method reads, because only programs of the same version are compared.
    ///
    /// # Errors
    /// An error of the database. The node keeps running, and reports a health problem.
    fn digest_view(&self) -> Result<DigestView, DiskError>;

    /// Returns the earliest timer of the state. See
    /// [`StateMachine::next_timer`](quorate_consensus_api::StateMachine::next_timer).
    ///
    /// # Errors
    /// An error of the database. The node stops.
    fn next_timer(&self) -> Result<Option<(LogTime, Self::Command)>, DiskError> {
        Ok(None)
    }

    /// Returns the command that passes the cluster's members to the state. See
    /// [`StateMachine::members_changed`](quorate_consensus_api::StateMachine::members_changed).
    fn members_changed(members: &[Member]) -> Option<Self::Command> {
        let _ = members;
        None
    }

    /// Returns whether only the service itself may send `command`. See
    /// [`StateMachine::is_internal_command`](quorate_consensus_api::StateMachine::is_internal_command).
    fn is_internal_command(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Returns the newest version of the commands and the schema that this program supports. See
    /// [`StateMachine::machine_version`](quorate_consensus_api::StateMachine::machine_version) and
    /// [`ApplyBatch::version`].
    fn machine_version(&self) -> u32 {
        0
    }

    /// Returns the version that every member must run to apply `command`. See
    /// [`StateMachine::version_needed`](quorate_consensus_api::StateMachine::version_needed).
    fn version_needed(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// Loads a snapshot into this new, empty database. The snapshot comes from an earlier program
    /// of this service, which implemented [`StateMachine`](quorate_consensus_api::StateMachine) and wrote
    /// it for `version`. Implement this method to move such a service to disk.
    ///
    /// # Errors
    /// An error of the database or of the snapshot. The default always fails.
    fn import(&self, version: u32, snapshot: &mut dyn Read) -> Result<(), DiskError> {
        let _ = (version, snapshot);
        Err("the snapshot was not written by a `DiskStateMachine`; implement `DiskStateMachine::import` to load it".into())
    }
}

/// A state on disk that serves the queries of remote clients. See
/// [`Queryable`](quorate_consensus_api::Queryable).
pub trait DiskQueryable: DiskStateMachine {
    /// The type of the queries that clients send.
    type Query: Payload;
    /// The type of the response to a query.
    type Answer: Payload;

    /// Evaluates `query`. Queries run concurrently with each other and with
    /// [`apply`](DiskStateMachine::apply).
    fn query(&self, query: Self::Query) -> Self::Answer;
}

/// The commands of one or more committed entries, which belong in one transaction. A batch may have
/// no commands.
pub struct ApplyBatch<'a, D: DiskStateMachine> {
    version: u32,
    transaction: Transaction<'a, OnDisk<D>>,
}

impl<D: DiskStateMachine> ApplyBatch<'_, D> {
    /// Returns the version that all members have agreed on for the commands of this batch. It rises
    /// at the same log position on every member, so migrate the schema in the first batch with a
    /// new version.
    pub const fn version(&self) -> u32 {
        self.version
    }

    /// Calls `apply` for each command, in order. Returns the node's records as pairs of a key and a
    /// value. Store each value under its key in the same transaction, and replace an earlier value.
    ///
    /// Replicas divide the log into different batches. So the result of a command must not depend
    /// on the other commands in its batch, except through the database.
    ///
    /// # Errors
    /// The first error of `apply`, or the reason why a command cannot be decoded. Return the error
    /// without committing.
    pub fn apply(
        self,
        mut apply: impl FnMut(ApplyContext, D::Command) -> Result<D::Response, DiskError>,
    ) -> Result<Vec<(u32, Vec<u8>)>, DiskError> {
        let mut original = None;
        let records = (self.transaction)(&mut |at, command| {
            apply(at, command).map_err(|error| Failure::with_sources(&**original.insert(error)))
        });
        records.map_err(|failure| original.unwrap_or_else(|| failure.into()))
    }
}

impl<D: DiskStateMachine> fmt::Debug for ApplyBatch<'_, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApplyBatch")
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

/// A consistent view of a database, with the function that copies it. See
/// [`DiskStateMachine::export`].
pub struct Export {
    copy: Box<CopyFn>,
    is_cancellable: bool,
}

type CopyFn = dyn FnOnce(&Path, &Cancellation) -> Result<(), DiskError> + Send;

impl Export {
    /// Creates an export. `copy` gets an empty directory, and creates a closed database with the
    /// content of the view in it.
    ///
    /// The directory is on the file system of the database, so `copy` may create hard links to
    /// files that never change. The copy needs no sync, and need not contain the node's records.
    ///
    /// The node cannot interrupt `copy`. Unless [`DiskStateMachine::export_bytes`] states the cost,
    /// the node runs `copy` to measure it, and removes the directory if the disk reaches its
    /// reserve or the node stops. Use [`cancellable`](Self::cancellable) if `copy` may take long.
    pub fn new(copy: impl FnOnce(&Path) -> Result<(), DiskError> + Send + 'static) -> Self {
        Self {
            copy: Box::new(|directory, _| copy(directory)),
            is_cancellable: false,
        }
    }

    /// Creates an export like [`new`](Self::new) that does not delay a shutdown. `copy` calls
    /// [`Cancellation::check`] for each row or page, and returns its error.
    pub fn cancellable(
        copy: impl FnOnce(&Path, &Cancellation) -> Result<(), DiskError> + Send + 'static,
    ) -> Self {
        Self {
            copy: Box::new(copy),
            is_cancellable: true,
        }
    }

    /// Copies the view into the empty directory `directory`.
    ///
    /// # Errors
    /// The error of the function that was passed to [`new`](Self::new).
    pub fn copy_to(self, directory: &Path) -> Result<(), DiskError> {
        self.copy_until(directory, &Cancellation::default())
    }

    /// Copies the view. Fails after the cancellation, even if the copy has ended without an error.
    fn copy_until(self, directory: &Path, cancellation: &Cancellation) -> Result<(), DiskError> {
        (self.copy)(directory, cancellation)?;
        Ok(cancellation.check()?)
    }
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").finish_non_exhaustive()
    }
}
