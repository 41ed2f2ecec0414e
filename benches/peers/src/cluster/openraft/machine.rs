//! [`Machine`]: openraft's state machine. Like quorate, it clones the state for a snapshot, and
//! encodes and syncs the clone on another thread. Two buffers and two files hold the snapshots in
//! turn, so that a snapshot needs no new pages.

use std::fs::{self, File};
use std::io::{self, Write};
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use super::Types;
use crate::cluster::table::Table;

type LogId = LogIdOf<Types>;
type Meta = SnapshotMetaOf<Types>;
type Snapshot = SnapshotOf<Types, Bytes>;

struct State {
    table: Table,
    /// The applied log ID and membership.
    meta: Meta,
    snapshot: Option<Snapshot>,
}

/// The log positions at which a member takes its snapshots. The members have different offsets, so
/// that the disks of a quorum are free while one member writes.
pub(super) struct Turn {
    pub(super) interval: u64,
    pub(super) offset: u64,
    pub(super) is_due: Notify,
}

/// The files of the snapshots, and the buffer of the snapshot before the current one.
struct Store {
    directory: PathBuf,
    snapshots: u64,
    spare: Bytes,
}

impl Store {
    /// Overwrites the older file with the result of `encode`, and syncs it. Meanwhile, the file's
    /// name shows that the snapshot is unfinished.
    fn write(
        &mut self,
        meta: Meta,
        encode: impl FnOnce(&mut Self) -> io::Result<Bytes>,
    ) -> io::Result<Snapshot> {
        let path = self.directory.join((self.snapshots % 2).to_string());
        let unfinished = path.with_extension("new");
        let mut file = open(&path)?;
        fs::rename(&path, &unfinished)?;
        let snapshot = encode(self)?;
        let header = (&meta, snapshot.len(), crc32c::crc32c(&snapshot));
        file.write_all(&postcard::to_stdvec(&header).map_err(io::Error::other)?)?;
        file.write_all(&snapshot)?;
        file.sync_data()?;
        fs::rename(unfinished, path)?;
        File::open(&self.directory)?.sync_all()?;
        self.snapshots += 1;
        Ok(Snapshot { meta, snapshot })
    }

    /// Encodes `table`, in the spare buffer unless a transfer still uses that buffer.
    fn encode(&mut self, table: &Table) -> io::Result<Bytes> {
        let mut buffer = mem::take(&mut self.spare)
            .try_into_mut()
            .unwrap_or_default();
        buffer.resize(table.encoded_bytes_max(), 0);
        let encoded = postcard::to_slice(table, &mut buffer).map_err(io::Error::other)?;
        let length = encoded.len();
        buffer.truncate(length);
        Ok(buffer.freeze())
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false).open(path)
}

#[derive(Clone)]
pub(super) struct Machine {
    state: Arc<Mutex<State>>,
    store: Arc<Mutex<Store>>,
    turn: Arc<Turn>,
}

impl Machine {
    pub(super) fn new(directory: PathBuf, table: Table, turn: Arc<Turn>) -> Self {
        let state = State {
            table,
            meta: Meta::default(),
            snapshot: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            store: Arc::new(Mutex::new(Store {
                directory,
                snapshots: 0,
                spare: Bytes::new(),
            })),
            turn,
        }
    }

    pub(super) fn applied(&self) -> Option<LogId> {
        self.state().meta.last_log_id
    }

    /// Returns the last log ID of the newest durable snapshot.
    pub(super) fn snapshot_log_id(&self) -> Option<LogId> {
        self.state().snapshot.as_ref()?.meta.last_log_id
    }

    pub(super) fn digest(&self) -> (u64, u32) {
        self.state().table.digest()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the result of `encode` durable, and then the current snapshot. Blocks.
    fn store(
        &self,
        meta: Meta,
        encode: impl FnOnce(&mut Store) -> io::Result<Bytes>,
    ) -> io::Result<Snapshot> {
        let mut store = self.store.lock().unwrap_or_else(PoisonError::into_inner);
        let snapshot = store.write(meta, encode)?;
        if self.snapshot_log_id() < snapshot.meta.last_log_id {
            let previous = self.state().snapshot.replace(snapshot.clone());
            store.spare = previous.map(|it| it.snapshot).unwrap_or_default();
        }
        Ok(snapshot)
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (meta, table) = {
            let state = self.state();
            (state.meta.clone(), state.table.clone())
        };
        let machine = self.clone();
        spawn_blocking(move || machine.store(meta, |store| store.encode(&table))).await?
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<Types>)> {
        let meta = self.state().meta.clone();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut state = self.state();
            state.meta.last_log_id = Some(entry.log_id);
            if (entry.log_id.index + self.turn.offset).is_multiple_of(self.turn.interval) {
                self.turn.is_due.notify_one();
            }
            match entry.payload {
                EntryPayload::Normal(command) => state.table.store(&command.0),
                EntryPayload::Membership(members) => {
                    state.meta.last_membership =
                        StoredMembershipOf::<Types>::new(Some(entry.log_id), members);
                }
                EntryPayload::Blank => {}
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Bytes) -> io::Result<()> {
        let table = postcard::from_bytes(&snapshot).map_err(io::Error::other)?;
        let machine = self.clone();
        let stored = meta.clone();
        spawn_blocking(move || machine.store(stored, |_| Ok(snapshot))).await??;
        let mut state = self.state();
        (state.table, state.meta) = (table, meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.state().snapshot.clone())
    }
}
