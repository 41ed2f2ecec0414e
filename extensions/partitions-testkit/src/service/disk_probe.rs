//! [`DiskProbe`]: wraps a user's partition on disk. It reports the commands to the history, and the
//! flushes to the simulated disk.

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};

use quorate_consensus_api::internal::OutboxHooks;
use quorate_consensus_api::{Engine, Failure, LogTime, Outbox};
use quorate_node::internal::commit;
use quorate_node::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, Host, OnDisk,
};
use quorate_partitions::{
    DiskPartition, Key, KeyRange, Page, PartitionedOutbox, Partitions, PartitionsBuilder,
};
use quorate_testkit::internal::{Source, Tagged, tag_timer};

use super::history::Recorder;
use super::program::Storage;
use crate::events::Event;
use crate::instance::{Open, failure, on_disk};

impl<D: DiskPartition> Storage for OnDisk<D> {
    type State = Self;
    type Probe = OnDisk<DiskProbe<D>>;
    type Factory = Open<D>;

    fn unsplit(open: Open<D>) -> Open<Self> {
        on_disk(open)
    }

    fn open<E: Engine>(
        open: Open<D>,
        host: &Host<(), E>,
        recorder: Recorder<Self>,
    ) -> io::Result<PartitionsBuilder<Self::Probe, (), E>> {
        recorder.drive.recover_databases()?;
        Partitions::open_on_disk(host, recorder.drive.directory(), move |path| {
            let probe = DiskProbe::open(&open, path, recorder.clone());
            recorder.watch("opening a database", probe)
        })
    }
}

/// The database of a simulated partition.
pub struct DiskProbe<D> {
    database: D,
    /// The state directory of the replica, or `None` for a temporary database of the host.
    root: Option<PathBuf>,
    recorder: Recorder<OnDisk<D>>,
}

impl<D: DiskPartition> DiskProbe<D> {
    /// Opens the database in `path`. Its files are durable, because they are new, were synced after
    /// their transfer, or have survived a crash.
    fn open(open: &Open<D>, path: &Path, recorder: Recorder<OnDisk<D>>) -> Result<Self, DiskError> {
        let host_directory = recorder.drive.directory();
        let is_of_replica = |root: &&Path| root.parent() == Some(&host_directory);
        let probe = Self {
            database: open(path)?,
            root: path.parent().filter(is_of_replica).map(Path::to_owned),
            recorder,
        };
        probe.record_durable()?;
        Ok(probe)
    }

    fn record_durable(&self) -> io::Result<()> {
        let root = self.root.as_ref();
        root.map_or(Ok(()), |root| self.recorder.drive.database_flushed(root))
    }
}

/// Tags a page or a deletion.
const fn of_split<C>(command: C) -> Tagged<C> {
    Tagged {
        source: Source::Split,
        command,
    }
}

impl<D: DiskPartition> DiskStateMachine for DiskProbe<D> {
    type Command = Tagged<D::Command>;
    type Response = D::Response;

    const OUTBOX: Option<OutboxHooks<Self, Self::Command>> = match D::OUTBOX {
        Some(_) => Some(OutboxHooks {
            pending: |probe| D::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(&probe.database)),
            is_acknowledgement: |tagged| tagged.source == Source::Outbox,
        }),
        None => None,
    };

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let recorder = &self.recorder;
        let version = batch.version();
        let mut batch = Some(batch);
        let committed = commit(&self.database, version, &mut |execute| {
            let batch = batch.take();
            let batch = batch.ok_or_else(|| Failure("a batch is applied twice".to_owned()))?;
            batch
                .apply(|at, tagged| Ok(recorder.apply(at, tagged, |it| execute(at, it))?))
                .map_err(failure)
        });
        recorder.watch("`apply`", committed)
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        self.recorder.watch("`record`", self.database.record(key))
    }

    fn flush(&self) -> Result<(), DiskError> {
        self.recorder.watch("`flush`", self.database.flush())?;
        Ok(self.record_durable()?)
    }

    fn export(&self) -> Result<Export, DiskError> {
        self.recorder.watch("`export`", self.database.export())
    }

    fn export_bytes(database_bytes: u64) -> Option<u64> {
        D::export_bytes(database_bytes)
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        self.database.digest_view()
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Self::Command)>, DiskError> {
        let timer = self
            .recorder
            .watch("`next_timer`", self.database.next_timer());
        Ok(timer?.map(tag_timer))
    }

    fn is_internal_command(tagged: &Self::Command) -> bool {
        D::is_internal_command(&tagged.command)
    }

    fn machine_version(&self) -> u32 {
        self.database.machine_version()
    }

    fn version_needed(tagged: &Self::Command) -> u32 {
        D::version_needed(&tagged.command)
    }
}

impl<D: DiskPartition> DiskQueryable for DiskProbe<D> {
    type Query = D::Query;
    type Answer = D::Answer;

    fn query(&self, query: D::Query) -> D::Answer {
        self.database.query(query)
    }
}

impl<D: DiskPartition> DiskPartition for DiskProbe<D> {
    fn keys(tagged: &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        D::keys(&tagged.command)
    }

    fn query_keys(query: &D::Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        D::query_keys(query)
    }

    fn copy_range(
        &self,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<Option<Page<Self::Command>>, DiskError> {
        let page = self.database.copy_range(range, bytes_max);
        let page = self.recorder.watch("`copy_range`", page)?;
        Ok(page.map(|Page { command, next }| Page {
            command: of_split(command),
            next,
        }))
    }

    fn delete_range(range: KeyRange) -> Self::Command {
        of_split(D::delete_range(range))
    }

    fn size_bytes(&self) -> Option<u64> {
        self.database.size_bytes()
    }

    fn split_key(&self) -> Option<Key> {
        self.database.split_key()
    }
}

impl<D> Outbox<Tagged<D::Command>> for DiskProbe<D>
where
    D: DiskPartition + PartitionedOutbox<D::Command, Event: Debug>,
{
    type Event = Event;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, Event)>, DiskError> {
        Event::pending_in(&self.database, count_max)
    }

    fn acknowledge(sequence: u64) -> Tagged<D::Command> {
        Tagged {
            source: Source::Outbox,
            command: D::acknowledge(sequence),
        }
    }
}

impl<D> PartitionedOutbox<Tagged<D::Command>> for DiskProbe<D>
where
    D: DiskPartition + PartitionedOutbox<D::Command, Event: Debug>,
{
    fn event_key(event: &Event) -> impl AsRef<[u8]> {
        &event.key
    }
}
