//! [`Prices`]: the test table in memory, with the migration from euros to cents. Also the steps
//! that the tests of migrations and restores share.

use std::io::{Cursor, Read};
use std::path::Path;

use bytes::Bytes;
use quorate::engine::Engine;
use quorate_consensus_api::{ApplyContext, Failure, Queryable, SerdeSnapshot, StateMachine};
use quorate_node::Host;

use super::cluster::{Memory, Storage, StorageSimulation};
use super::versions::{CENTS, EUROS, install, program_version};
use crate::backup::{Error, Summary};
use crate::tests::actors::all_keys;
use crate::tests::table::{Append, Lookup, Rows, Table};
use crate::{Partition, Partitions, PartitionsBuilder};

pub(super) struct Prices {
    table: Table,
    /// The version that determines the unit of the values.
    version: u32,
    program_version: u32,
}

impl StateMachine for Prices {
    type Command = Append;
    type Response = usize;
    type Snapshot = SerdeSnapshot<Table>;

    fn apply(&mut self, at: ApplyContext, append: Append) -> usize {
        self.table.apply(at, append)
    }

    fn snapshot(&self) -> Self::Snapshot {
        SerdeSnapshot(self.table.clone())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.restore_at(self.version, from)
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }

    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        self.version = version;
        self.table.restore(from)
    }

    fn machine_version(&self) -> u32 {
        self.program_version
    }

    fn version_agreed(&mut self, version: u32) {
        if self.version < CENTS && version >= CENTS {
            self.table.0.retain(|_, euros| *euros != [0]);
            let values = self.table.0.values_mut().flatten();
            values.for_each(|value| *value *= 100);
        }
        self.version = version;
    }
}

impl Queryable for Prices {
    type Query = Lookup;
    type Answer = Rows;

    fn query(&self, lookup: Lookup) -> Rows {
        self.table.query(lookup)
    }
}

impl Partition for Prices {
    fn keys(append: &Append) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Table::keys(append)
    }

    fn query_keys(lookup: &Lookup) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Table::query_keys(lookup)
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self {
            table: self.table.split_off(at),
            ..*self
        }
    }
}

impl Storage for Prices {
    fn open<E: Engine>(host: &Host<(), E>, _: &Path) -> PartitionsBuilder<Self, (), E> {
        let program_version = program_version(host.id());
        Partitions::open_with(host, move || Self {
            table: Table::default(),
            version: 0,
            program_version,
        })
    }

    fn command(append: Append) -> Append {
        append
    }

    fn rows_of(chunks: &[Bytes]) -> Rows {
        Memory::rows_of(chunks)
    }
}

/// Returns the rows of a table in which each key has `value` three times.
pub(super) fn all_at(value: u64) -> Rows {
    all_keys().map(|key| (key, vec![value; 3])).collect()
}

impl<S: Storage> StorageSimulation<S> {
    /// Returns an empty cluster that serves, and whose hosts run `version`.
    pub(super) fn running(version: u32, hosts: u64) -> Self {
        install(version, 1..=hosts);
        let mut cluster = Self::new(30, hosts, false);
        let world = &mut cluster.world;
        world.run_ok_on(1, async |actor| actor.partitions.ready().await);
        cluster
    }

    /// Returns a cluster with three values of 5 euros at each key. On disk, a page holds two such
    /// rows, but only one row of cents.
    pub(super) fn with_euros(hosts: u64) -> Self {
        let mut cluster = Self::running(EUROS, hosts);
        let keys = all_keys().chain(all_keys()).chain(all_keys());
        cluster.append(keys.collect(), 5);
        cluster
    }

    pub(super) fn append(&mut self, keys: Vec<crate::Key>, value: u64) {
        self.world.run_ok_on(1, async move |actor| {
            let command = S::command(Append(keys, value));
            actor.partitions.propose(command).await
        });
    }

    pub(super) fn split(&mut self, at: &'static str) {
        let world = &mut self.world;
        world.run_ok_on(1, async move |actor| actor.partitions.split(at).await);
    }

    pub(super) fn rows(&mut self) -> Rows {
        self.world.run_ok_on(1, async |actor| actor.scan().await)
    }

    pub(super) fn take_backup(&mut self) -> Vec<u8> {
        self.world.on(1, async |actor| {
            let mut bytes = Vec::new();
            actor.partitions.backup(&mut bytes).await.unwrap();
            bytes
        })
    }

    /// Restores a backup through the last host, which may have no replica of a partition.
    pub(super) fn restore(&mut self, backup: &[u8]) -> Result<Summary, Error> {
        let backup = Cursor::new(backup.to_vec());
        let host = self.world.sim.nodes().len() as u64;
        let world = &mut self.world;
        world.on(host, async |actor| actor.partitions.restore(backup).await)
    }
}
