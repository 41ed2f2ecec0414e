//! [`DiskPartitions`]: `examples/disk-partitions`, whose ranges keep their state in redb. A
//! transaction is limited to one partition.

use anyhow::Result;
use disk_partitions::{CLUSTER, Command, Operation, Texts};
use quorate::disk::OnDisk;
use quorate_partitions::{Key, RemotePartitions};
use tokio::runtime::Runtime;

use super::partitions::{Hosts, Service};
use super::{Operator, System};
use crate::cluster::NemesisCluster;
use crate::options::Options;
use crate::workloads::random_prefix;
use crate::workloads::store::{Action, Failure, Step, Store, is_read_only};

const SERVICE: Service = Service {
    name: CLUSTER,
    // The data is small. With these sizes the databases still flush often, a lagging replica needs a
    // copy, and a split has several pages.
    program: "disk-partitions serve --node.snapshot-every-bytes 2Ki --node.keep-bytes 2Ki \
              --partitions.piece-bytes-max 64",
    cuts: &["50"],
    split_key: random_prefix,
};

pub(super) struct DiskPartitions<'a>(Hosts<'a, OnDisk<Texts>>);

struct Client<'a> {
    partitions: RemotePartitions<OnDisk<Texts>>,
    runtime: &'a Runtime,
}

impl<'a> DiskPartitions<'a> {
    pub(super) fn start(cluster: &'a NemesisCluster, options: &Options) -> Result<Self> {
        Hosts::start(cluster, options, SERVICE).map(Self)
    }
}

impl System for DiskPartitions<'_> {
    fn connect(&self, _member: u64) -> Result<Box<dyn Store + '_>> {
        Ok(Box::new(Client {
            partitions: self.0.connect()?,
            runtime: &self.0.runtime,
        }))
    }

    fn operator(&self) -> &dyn Operator {
        &self.0
    }
}

fn operation(action: Action) -> Operation {
    let text = action.apply("").unwrap_or_default();
    match action {
        Action::Read => Operation::Get,
        Action::Write(_) => Operation::Put(text),
        Action::Append(_) => Operation::Append(text),
    }
}

impl Store for Client<'_> {
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure> {
        let keys = steps.iter().map(|step| Key::from(step.key.as_str()));
        let result = if is_read_only(steps) {
            self.runtime.block_on(self.partitions.query(keys.collect()))
        } else {
            let operations = keys
                .zip(steps.iter().map(|step| operation(step.action)))
                .collect();
            self.runtime
                .block_on(
                    self.partitions
                        .propose(Command::Transaction(operations).into()),
                )
                .map(Ok)
        };
        result
            .map_err(|error| Failure::new(error.may_have_happened(), error))?
            .map_err(Failure::refused)
    }

    fn divide(&self, steps: Vec<Step>) -> Vec<Vec<Step>> {
        self.partitions
            .group_by_partition(steps, |step| step.key.as_bytes())
    }
}
