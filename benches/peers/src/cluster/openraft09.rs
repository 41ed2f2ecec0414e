//! A minimal cluster of openraft 0.9: a log in a deque, a state machine that counts commands, and function calls as the network.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::Cursor;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use openraft09::error::{
    ClientWriteError, InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft09::network::RPCOption;
use openraft09::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft09::storage::{LogFlushed, LogState, RaftLogStorage, RaftStateMachine};
use openraft09::{
    BasicNode, Config, EntryPayload, OptionalSend, Raft, RaftLogReader, RaftNetwork, RaftNetworkFactory,
    RaftSnapshotBuilder, Snapshot, SnapshotMeta, SnapshotPolicy, StorageError, StorageIOError,
    StoredMembership,
};

use super::openraft::{Command, Entries, cluster_of_openraft};
use super::{CATCH_UP_TIMEOUT, Cluster, ENTRIES_COMPACTED};
use crate::Failure;

openraft09::declare_raft_types!(
    /// The openraft type configuration of this cluster.
    pub Types:
        D = Command,
        R = (),
        Node = BasicNode,
        SnapshotData = Cursor<Vec<u8>>,
);

type Entry = openraft09::Entry<Types>;
type LogId = openraft09::LogId<u64>;
type Vote = openraft09::Vote<u64>;
type Node = Raft<Types>;
type Io<T> = Result<T, StorageError<u64>>;

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Io<Vec<Entry>> {
        self.with(|log| log.entries.read(range))
            .ok_or_else(|| StorageIOError::read_logs(&std::io::Error::other(ENTRIES_COMPACTED)).into())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Io<LogState<Types>> {
        Ok(self.with(|log| LogState {
            last_purged_log_id: log.purged,
            last_log_id: log.entries.last().map(|entry| entry.log_id).or(log.purged),
        }))
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Io<()> {
        self.with(|log| log.vote = Some(*vote));
        Ok(())
    }

    async fn read_vote(&mut self) -> Io<Option<Vote>> {
        Ok(self.with(|log| log.vote))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Io<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.with(|log| log.entries.append(entries));
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId) -> Io<()> {
        self.with(|log| log.entries.truncate(from.index));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Io<()> {
        self.with(|log| {
            log.entries.purge(upto.index);
            log.purged = Some(upto);
        });
        Ok(())
    }
}

/// A state machine that counts commands and discards them.
#[derive(Clone, Default)]
struct Sink {
    count: u64,
    applied: Option<LogId>,
    membership: StoredMembership<u64, BasicNode>,
}

fn no_snapshots<T>() -> Io<T> {
    Err(StorageIOError::read_snapshot(None, &std::io::Error::other("this cluster takes no snapshots")).into())
}

impl RaftSnapshotBuilder<Types> for Sink {
    async fn build_snapshot(&mut self) -> Io<Snapshot<Types>> {
        no_snapshots()
    }
}

impl RaftStateMachine<Types> for Sink {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Io<(Option<LogId>, StoredMembership<u64, BasicNode>)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Io<Vec<()>>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut responses = Vec::new();
        for entry in entries {
            self.applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(_) => self.count += 1,
                EntryPayload::Membership(it) => self.membership = StoredMembership::new(self.applied, it),
                EntryPayload::Blank => {}
            }
            responses.push(());
        }
        Ok(responses)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Io<Box<Cursor<Vec<u8>>>> {
        no_snapshots()
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMeta<u64, BasicNode>,
        _snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Io<()> {
        no_snapshots()
    }

    async fn get_current_snapshot(&mut self) -> Io<Option<Snapshot<Types>>> {
        Ok(None)
    }
}

type Rpc<T, E> = Result<T, RPCError<u64, BasicNode, E>>;

impl Link {
    fn node<E: std::error::Error>(&self) -> Rpc<&Node, E> {
        let not_yet = || RPCError::Unreachable(Unreachable::new(&std::io::Error::other("not started yet")));
        self.nodes.get().and_then(|nodes| nodes.get(&self.target)).ok_or_else(not_yet)
    }

    fn remote<E: std::error::Error>(&self, error: E) -> RPCError<u64, BasicNode, E> {
        RPCError::RemoteError(RemoteError::new(self.target, error))
    }
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<u64>, RaftError<u64>> {
        self.node()?.append_entries(rpc).await.map_err(|error| self.remote(error))
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        self.node()?.install_snapshot(rpc).await.map_err(|error| self.remote(error))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Rpc<VoteResponse<u64>, RaftError<u64>> {
        self.node()?.vote(rpc).await.map_err(|error| self.remote(error))
    }
}

cluster_of_openraft! {
    async fn write_many(&self, command: Bytes, count: usize) -> Result<(), Failure> {
        let mut responses = Vec::with_capacity(count);
        for _ in 0..count {
            responses.push(self.leader.client_write_ff(Command(command.clone())).await?);
        }
        for response in responses {
            response.await?.map_err(|error: ClientWriteError<u64, BasicNode>| error.to_string())?;
        }
        Ok(())
    }
}
