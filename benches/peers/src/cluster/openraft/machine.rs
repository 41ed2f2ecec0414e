//! [`Machine`]: openraft's state machine. Like quorate, it clones the state for a snapshot, and
//! encodes and syncs the clone on another thread.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tempfile::NamedTempFile;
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

#[derive(Clone)]
pub(super) struct Machine {
    state: Arc<Mutex<State>>,
    directory: PathBuf,
}

impl Machine {
    pub(super) fn new(directory: PathBuf, table: Table) -> Self {
        let state = State {
            table,
            meta: Meta::default(),
            snapshot: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            directory,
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

    /// Creates the file for a snapshot. Its name shows that the snapshot is unfinished.
    fn create_file(&self) -> io::Result<NamedTempFile> {
        NamedTempFile::with_suffix_in(".new", &self.directory)
    }

    /// Makes a snapshot durable, and then the current snapshot. Blocks.
    fn store(&self, mut file: NamedTempFile, snapshot: Snapshot) -> io::Result<()> {
        file.write_all(&postcard::to_stdvec(&snapshot.meta).map_err(io::Error::other)?)?;
        file.write_all(&snapshot.snapshot)?;
        file.as_file().sync_all()?;
        fs::rename(file.keep()?.1, self.directory.join("snapshot"))?;
        File::open(&self.directory)?.sync_all()?;
        if self.snapshot_log_id() < snapshot.meta.last_log_id {
            self.state().snapshot = Some(snapshot);
        }
        Ok(())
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
        let build = move || {
            let file = machine.create_file()?;
            let snapshot = Snapshot {
                meta,
                snapshot: postcard::to_stdvec(&table)
                    .map_err(io::Error::other)?
                    .into(),
            };
            machine.store(file, snapshot.clone()).map(|()| snapshot)
        };
        spawn_blocking(build).await?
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
        let snapshot = Snapshot {
            meta: meta.clone(),
            snapshot,
        };
        spawn_blocking(move || machine.store(machine.create_file()?, snapshot)).await??;
        let mut state = self.state();
        (state.table, state.meta) = (table, meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.state().snapshot.clone())
    }
}
