//! Opens the measured log, and waits for its writes.

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;

use futures::executor::block_on;
use quorate_consensus_api::{
    ClusterName, EngineName, Identity, Incarnation, LogStorage, NodeId, Recovered, StorageError,
    StoreId, WriteSeq,
};
use quorate_storage_file::disk::Folder;
use quorate_storage_file::{FileLog, FileLogConfig};

/// An attached log and its recovered state.
type Opened = Result<(FileLog, Recovered), StorageError>;

/// Opens and attaches the log in `directory`.
pub(crate) fn open_in(directory: Arc<dyn Folder>, config: FileLogConfig) -> Opened {
    attached(FileLog::open_in_with_config(directory, config)?)
}

/// Opens and attaches the log in a real directory.
pub(crate) fn open_at(path: &Path, config: FileLogConfig) -> Opened {
    attached(FileLog::open_with_config(path, config)?)
}

fn attached(mut log: FileLog) -> Opened {
    let recovered = log.attach(&Identity {
        cluster: ClusterName::new("test").unwrap(),
        node: NodeId(1),
        engine: EngineName("raft"),
        store: StoreId::default(),
        incarnation: Incarnation(1),
    })?;
    Ok((log, recovered))
}

/// Blocks until the durable sequence number advances, and returns it.
pub(crate) fn durable(log: &mut FileLog) -> Result<WriteSeq, StorageError> {
    block_on(poll_fn(|cx| log.poll_durable(cx)))
}
