//! [`DiskPartition`]: a partition whose state is in an embedded database.

use quorate_node::{DiskError, DiskQueryable, OnDisk};

use crate::key::{Key, KeyRange};
use crate::partition::Partition;

/// The state machine of a partition on disk. Each replica has its own database. Open the partitions
/// with [`Partitions::open_on_disk`](crate::Partitions::open_on_disk); `examples/disk-partitions`
/// implements the trait for redb.
///
/// Splits and backups copy a range in [pages](Page), and a split then deletes the range. Both
/// changes are commands of your own command type, so they are applied in your transactions like any
/// other command.
///
/// An implementation must guarantee the following, in addition to the contract of
/// [`DiskStateMachine`](quorate_node::DiskStateMachine):
/// 1. **Declared keys.** A command or a query touches only the keys that [`keys`](Self::keys) and
///    [`query_keys`](Self::query_keys) return. A query without keys touches only the span that it
///    was made for: during a split, the database also holds other keys.
/// 2. **Complete pages.** All state belongs to some key. Applying the pages of a range to a new
///    database reproduces the state of its keys, with their timers and index entries.
/// 3. **No keys for pages and deletions.** `keys` returns no key for these commands, so a client
///    cannot send them.
/// 4. **Any record key.** [`record`](quorate_node::DiskStateMachine::record) accepts every `u32`. The
///    partition stores its range, its responses and its idempotency keys under high keys.
/// 5. **Stable pages.** Old variants of the page command stay in the command type, because logs and
///    backups contain them.
/// 6. **Versioned pages.** All pages have the schema of their database, or of the later version
///    that [`version_needed`](quorate_node::DiskStateMachine::version_needed) returns for each. A
///    migration converts the state of each key by itself, and keeps the key: a restore, a split or
///    a recovery may run it on a single page, in a temporary database.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be partitioned on disk",
    note = "implement `DiskPartition` for it: `keys`, `query_keys`, `copy_range` and `delete_range`"
)]
pub trait DiskPartition: DiskQueryable {
    /// Returns the keys of a command: one key, or several keys of the same partition.
    fn keys(command: &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>>;

    /// Returns the keys of a query: one key, or several keys of the same partition. A query for
    /// [`scan`](crate::Partitions::scan) needs none.
    fn query_keys(query: &Self::Query) -> impl IntoIterator<Item = impl AsRef<[u8]>>;

    /// Returns the page with the lowest keys of `range`, or `None` if the database has no key in
    /// `range`. A page has at least one key, and no further key once it has about `bytes_max`
    /// bytes. Runs beside [`apply`](quorate_node::DiskStateMachine::apply), like a query.
    ///
    /// # Errors
    /// An error of the database. A split tries again, and a backup fails.
    fn copy_range(
        &self,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<Option<Page<Self::Command>>, DiskError>;

    /// Returns the command that deletes the state of all keys in `range`.
    fn delete_range(range: KeyRange) -> Self::Command;

    /// Returns the approximate size of the live data in bytes. It must fall when keys are deleted,
    /// which the size of a file may not. With the default, `None`, the host reads all pages, and
    /// caches their size.
    ///
    /// The leader repeats that measurement after its start, after an eighth of the size was
    /// written, and at most 1 minute after any other write. For much data, keep a counter in the
    /// database instead. If the size does not fall after a split, the planner splits the same range
    /// again.
    fn size_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns a key that divides the data into two parts of about equal size. With the default,
    /// `None`, the host reads pages to find it.
    fn split_key(&self) -> Option<Key> {
        None
    }
}

/// The state of consecutive keys, as [`DiskPartition::copy_range`] returns it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<C> {
    /// The command that inserts the state of these keys into another database.
    pub command: C,
    /// The lowest key of the range that the page lacks, or `None` if the page reaches the end of
    /// the range.
    pub next: Option<Key>,
}

impl<D: DiskPartition> Partition for OnDisk<D> {
    fn keys(command: &D::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        D::keys(command)
    }

    fn query_keys(query: &D::Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        D::query_keys(query)
    }

    /// Panics. A partition on disk splits through [`DiskPartition::copy_range`], and never calls
    /// this method.
    fn split_off(&mut self, _: &[u8]) -> Self {
        unreachable!(
            "`PartitionsBuilder::start` rejects a state on disk that is opened as a state in memory"
        )
    }

    fn size_bytes(&self) -> Option<u64> {
        D::size_bytes(self)
    }

    fn split_key(&self) -> Option<Key> {
        D::split_key(self)
    }
}
