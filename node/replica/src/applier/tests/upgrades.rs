//! Tests of version agreements in the applier, and of snapshot verification on a thread.

use std::io::Write;

use quorate_consensus_api::{ProposalId, Snapshot, snapshot_with_serde};
use serde::{Deserialize, Serialize};

use super::super::*;
use super::write_snapshot;
use crate::fixtures::{entry, voters};

/// Adds up its commands. From version 1 on, it adds each command twice.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter {
    sum: u64,
    #[serde(skip)]
    version: u32,
    #[serde(skip)]
    supported_version: u32,
}

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.sum += if self.version < 1 { add } else { 2 * add };
        self.sum
    }

    fn machine_version(&self) -> u32 {
        self.supported_version
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
    }

    snapshot_with_serde!();
}

fn applier(supported_version: u32) -> Applier<Counter> {
    Applier::new(
        Counter {
            supported_version,
            ..Counter::default()
        },
        voters(&[1]),
    )
}

fn add_entry(index: u64, add: u8) -> Entry {
    entry(index, vec![1, 0, 0, 0, add])
}

fn agreement_entry(index: u64, machine: u32) -> Entry {
    let body = ClusterVersion::with_machine(machine).agreement(ClusterId([1; 16]));
    Entry {
        index: Index(index),
        ..Entry::new(
            EntryKind::Sessions,
            1,
            ProposalId::default(),
            LogTime::ZERO,
            body,
        )
    }
}

#[test]
fn agreed_version_applies_from_next_entry_and_after_restore() {
    let mut original = applier(1);
    original.apply(&add_entry(1, 5), drop).unwrap();
    assert_eq!(
        write_snapshot(&original).1[..8],
        2_u64.to_le_bytes(),
        "the format without an agreed version"
    );
    original.apply(&agreement_entry(2, 1), drop).unwrap();
    original.apply(&add_entry(3, 5), drop).unwrap();
    assert_eq!(
        (original.machine().sum, original.cluster_version()),
        (15, ClusterVersion::with_machine(1))
    );
    let (mark, bytes) = write_snapshot(&original);
    let mut restored = applier(2);
    restored.restore(mark, &mut &bytes[..]).unwrap();
    restored.apply(&add_entry(4, 5), drop).unwrap();
    assert_eq!(
        (restored.machine().sum, restored.cluster_version()),
        (25, ClusterVersion::with_machine(1))
    );
}

#[test]
fn agreed_version_unsupported_fails_apply_and_restore() {
    let mut old = applier(1);
    let failure = old.apply(&agreement_entry(1, 2), drop).unwrap_err();
    let expected =
        "as entry 1 says, and this node runs version 1; start it with version 2 or a later one";
    assert!(failure.0.contains(expected), "{failure}");
    let mut new = applier(2);
    new.apply(&agreement_entry(1, 2), drop).unwrap();
    let (mark, bytes) = write_snapshot(&new);
    let failure = applier(1).restore(mark, &mut &bytes[..]).unwrap_err();
    assert!(
        failure
            .0
            .contains("as the snapshot says, and this node runs version 1"),
        "{failure}"
    );
}

/// A state machine that cannot restore a snapshot which contains the byte 7.
#[derive(Default)]
struct RejectsSeven(Vec<u8>);

impl Snapshot for RejectsSeven {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.0)
    }
}

impl StateMachine for RejectsSeven {
    type Command = u64;
    type Response = u64;
    type Snapshot = Self;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.0.extend(vec![add as u8; 100_000]);
        add
    }

    fn snapshot(&self) -> Self {
        Self(self.0.clone())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        from.read_to_end(&mut self.0)?;
        if self.0.contains(&7) {
            Err(Failure("the snapshot contains a 7".to_owned()))
        } else {
            Ok(())
        }
    }

    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        StateMachine::restore_at(&mut Self::default(), version, from)
    }
}

#[test]
fn verify_any_size_unreadable_snapshot_fails_write() {
    let mut applier = Applier::new(RejectsSeven::default(), voters(&[1]));
    for (index, add, is_readable) in [(1, 6, true), (2, 7, false)] {
        applier.apply(&add_entry(index, add), drop).unwrap();
        let point = applier.snapshot().unwrap().verify_any_size();
        let written = point
            .write_to(&mut Vec::new())
            .map_err(|error| error.to_string());
        let expected = "the snapshot that the state machine wrote cannot be restored: the snapshot contains a 7; fix its snapshot() or restore()";
        assert_eq!(
            written,
            if is_readable {
                Ok(())
            } else {
                Err(expected.to_owned())
            }
        );
    }
}
