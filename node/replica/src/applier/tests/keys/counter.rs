//! [`Counter`]: a state machine that keeps its state in memory or in a [`Disk`].

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::internal::database::{
    Database, DigestFn, ExportFn, LastError, Records, Transaction,
};
use quorate_consensus_api::{
    ApplyContext, Failure, Index, LogTime, Raw, StateMachine, snapshot_with_serde,
};
use quorate_lock::lock;
use serde::{Deserialize, Serialize};

/// Counts its commands. A command is the length of its response.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Counter {
    pub(super) count: u64,
    #[serde(skip)]
    pub(super) disk: Option<Disk>,
    #[serde(skip)]
    pub(super) persisted: Option<Index>,
}

/// Returns the response to the command with the number `count`.
pub(super) fn response(count: u64, len: u64) -> Bytes {
    (0..len).map(|at| ((count * 7 + at) % 251) as u8).collect()
}

impl StateMachine for Counter {
    type Command = u64;
    type Response = Raw;

    fn apply(&mut self, _: ApplyContext, len: u64) -> Raw {
        self.count += 1;
        Raw(response(self.count, len))
    }

    fn applied(&self) -> Option<Index> {
        self.persisted
    }

    fn database(&self) -> Option<Arc<dyn Database<Self>>> {
        Some(Arc::new(self.disk.clone()?))
    }

    snapshot_with_serde!();
}

/// A database that outlives its appliers.
#[derive(Clone, Default)]
pub(super) struct Disk(pub(super) Arc<Mutex<Content>>);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Content {
    state: Counter,
    pub(super) records: BTreeMap<u32, Vec<u8>>,
    /// The bytes of the records in the last transaction.
    #[serde(skip)]
    pub(super) written_bytes: usize,
}

impl Database<Counter> for Disk {
    fn view(&self) -> Counter {
        Counter {
            disk: Some(self.clone()),
            ..lock(&self.0).state.clone()
        }
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, Failure> {
        Ok(lock(&self.0).records.get(&key).cloned())
    }

    fn commit(&self, _: u32, transaction: Transaction<'_, Counter>) -> Result<(), Failure> {
        let content = &mut *lock(&self.0);
        let records = transaction(&mut |at, len| Ok(content.state.apply(at, len)))?;
        content.written_bytes = records.iter().map(|(_, bytes)| bytes.len()).sum();
        content.records.extend(records);
        Ok(())
    }

    fn replace(
        &self,
        _: Index,
        _: u32,
        from: &mut dyn Read,
        records: Records,
    ) -> Result<(), Failure> {
        let content = &mut *lock(&self.0);
        content.records = records.into_iter().collect();
        content.state.restore(from)
    }

    fn initial_digest(&self) -> Option<[u8; 16]> {
        None
    }

    fn flush(&self, _: Index) -> Result<(), Failure> {
        Ok(())
    }

    fn next_timer(&self) -> Result<Option<(LogTime, u64)>, Failure> {
        Ok(None)
    }

    fn export(&self) -> Result<ExportFn, Failure> {
        Err(Failure("no files".to_owned()))
    }

    fn digest_view(&self) -> Result<DigestFn, Failure> {
        Err(Failure("no digest".to_owned()))
    }

    fn directory(&self) -> &Path {
        Path::new("")
    }

    fn last_error(&self) -> LastError {
        Box::new(|| None)
    }

    fn cancellation(&self) -> Cancellation {
        Cancellation::default()
    }
}
