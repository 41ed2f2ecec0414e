//! [`Records`]: the latest known record of each machine. Records are sent whole, and a newer
//! version replaces an older version.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::machine::MachineId;
use crate::version_vector::{Version, VersionVector};

/// The state that a machine publishes about itself through gossip.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) machine: MachineId,
    pub(crate) version: Version,
    /// The UDP address for gossip.
    pub(crate) endpoint: SocketAddr,
    /// The `host:port` at which other members reach the machine's node.
    pub(crate) address: String,
    /// The start time, in milliseconds since the Unix epoch on the machine's own clock.
    pub(crate) started_at: u64,
    /// The ID of the machine's node, once assigned.
    pub(crate) node: Option<u64>,
    /// The ID of the machine's cluster, if any.
    pub(crate) cluster: Option<u64>,
    /// True if the machine's node was removed on purpose.
    pub(crate) has_left: bool,
}

/// Maximum number of records. Records of further machines are ignored.
pub(crate) const MACHINES_MAX: usize = 1000;

/// The latest known [`Record`] of each machine.
#[derive(Debug, Default)]
pub(crate) struct Records(BTreeMap<MachineId, Record>);

impl Records {
    pub(crate) fn get(&self, machine: MachineId) -> Option<&Record> {
        self.0.get(&machine)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Record> {
        self.0.values()
    }

    /// Stores `record` if it is newer than the known version, and returns whether it was stored.
    pub(crate) fn merge(&mut self, record: Record) -> bool {
        let is_new = match self.0.get(&record.machine) {
            Some(known) => known.version < record.version,
            None => self.0.len() < MACHINES_MAX,
        };
        if is_new {
            self.0.insert(record.machine, record);
        }
        is_new
    }

    pub(crate) fn remove(&mut self, machine: MachineId) {
        self.0.remove(&machine);
    }

    pub(crate) fn versions(&self) -> VersionVector {
        self.0
            .values()
            .map(|record| (record.machine, record.version))
            .collect()
    }

    /// Returns the records that are newer than their versions in `peer_versions`.
    pub(crate) fn newer_than(
        &self,
        peer_versions: &VersionVector,
    ) -> impl Iterator<Item = &Record> {
        self.0
            .values()
            .filter(|record| record.version > peer_versions.get(record.machine))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(machine: u64, change: u64, address: &str) -> Record {
        Record {
            machine: MachineId(machine),
            version: Version { start: 1, change },
            endpoint: ([127, 0, 0, 1], 1).into(),
            address: address.to_owned(),
            started_at: 0,
            node: None,
            cluster: None,
            has_left: false,
        }
    }

    #[test]
    fn merge_out_of_order_keeps_newest_version() {
        let mut records = Records::default();
        assert!(records.merge(record(1, 2, "b:1")));
        assert!(!records.merge(record(1, 1, "a:1")));
        assert!(
            !records.merge(record(1, 2, "b:1")),
            "the version is already known"
        );
        assert_eq!(records.get(MachineId(1)).unwrap().address, "b:1");
    }

    #[test]
    fn records_after_exchange_converge() {
        let mut one = Records::default();
        let mut other = Records::default();
        for machine in 0..40 {
            let side = if machine % 3 == 0 {
                &mut one
            } else {
                &mut other
            };
            side.merge(record(machine, 1, &format!("a:{machine}")));
        }
        other.merge(record(0, 2, "b:0"));
        assert_ne!(one.versions().digest(), other.versions().digest());
        let to_other: Vec<Record> = one.newer_than(&other.versions()).cloned().collect();
        let to_one: Vec<Record> = other.newer_than(&one.versions()).cloned().collect();
        to_other
            .into_iter()
            .for_each(|record| assert!(other.merge(record), "a known record was sent"));
        to_one
            .into_iter()
            .for_each(|record| assert!(one.merge(record), "a known record was sent"));
        assert!(one.iter().eq(other.iter()) && one.iter().count() == 40);
        assert_eq!(one.versions().digest(), other.versions().digest());
    }
}
