//! Tests the checks of a log's owner and format version, and the directory lock.

use quorate_consensus_api::{
    Batch, ClusterName, EngineName, Identity, LogStorage, NodeId, StorageError, WriteSeq,
};
use quorate_storage_file::FileLog;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::fuzz::put_crc;
use crate::harness::*;

/// Attaches the log with an identity modified by `change`, and returns the error.
fn refusal(disk: &SimulatedDisk, change: impl FnOnce(&mut Identity)) -> StorageError {
    let mut identity = identity();
    change(&mut identity);
    let mut log = FileLog::open_in_with_config(disk.folder(DIRECTORY), inline_config()).unwrap();
    log.attach(&identity).unwrap_err()
}

#[test]
fn log_of_other_cluster_node_or_engine_is_rejected_with_remedy() {
    let (disk, _) = new_log(1, inline_config());
    let before = disk.counts();
    let errors = [
        (
            "cluster",
            refusal(&disk, |identity| {
                identity.cluster = ClusterName::new("other").unwrap();
            }),
        ),
        ("node", refusal(&disk, |identity| identity.node = NodeId(2))),
        (
            "engine",
            refusal(&disk, |identity| {
                identity.engine = EngineName("multi-paxos");
            }),
        ),
    ];
    for (expected, error) in errors {
        let StorageError::Foreign { field, remedy, .. } = &error else {
            panic!("{error}")
        };
        assert_eq!(*field, expected);
        assert_ne!(*remedy, "");
    }
    assert_eq!(disk.counts(), before, "a refused log is not touched");
    open(&disk, inline_config()).unwrap();
}

#[test]
fn store_id_is_stable_and_unique() {
    let disk = SimulatedDisk::new(2);
    let store = open(&disk, inline_config()).unwrap().1.store;
    assert_eq!(open(&disk, inline_config()).unwrap().1.store, store);
    assert_ne!(
        open(&SimulatedDisk::new(3), inline_config())
            .unwrap()
            .1
            .store,
        store
    );
}

#[test]
fn segment_of_other_store_is_rejected() {
    let disk = SimulatedDisk::new(4);
    let other_disk = SimulatedDisk::new(5);
    drop(open(&disk, inline_config()).unwrap());
    drop(open(&other_disk, inline_config()).unwrap());
    disk.damage(segment(2), |bytes| {
        *bytes = other_disk.bytes(segment(2)).unwrap();
    });
    let error = open(&disk, inline_config()).unwrap_err();
    assert!(
        matches!(error, StorageError::Foreign { field: "store", .. }),
        "{error}"
    );
}

#[test]
fn second_open_fails_until_first_log_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let log = FileLog::open(directory.path()).unwrap();
    assert!(matches!(
        FileLog::open(directory.path()),
        Err(StorageError::Locked { .. })
    ));
    drop(log);
    let mut log = FileLog::open(directory.path()).unwrap();
    log.attach(&identity()).unwrap();
    assert!(matches!(
        FileLog::open(directory.path()),
        Err(StorageError::Locked { .. })
    ));
    let reader = log.reader();
    drop(log);
    FileLog::open(directory.path()).unwrap();
    drop(reader);
}

#[test]
fn submit_before_attach_and_second_attach_fail() {
    let disk = SimulatedDisk::new(6);
    let mut log = FileLog::open_in_with_config(disk.folder(DIRECTORY), inline_config()).unwrap();
    assert!(matches!(
        log.submit(WriteSeq(1), Batch::new()),
        Err(StorageError::Unsupported { .. })
    ));
    assert_eq!(disk.counts().operations, 0);
    log.attach(&identity()).unwrap();
    assert!(matches!(
        log.attach(&identity()),
        Err(StorageError::Unsupported { .. })
    ));
}

#[test]
fn creation_interrupted_by_power_loss_starts_over() {
    for power_off_at in 1..20 {
        let disk = SimulatedDisk::new(power_off_at);
        power_fails_in(&disk, power_off_at);
        drop(open(&disk, inline_config()));
        disk.crash();
        let (_, recovered) = open(&disk, inline_config()).unwrap();
        assert_eq!(
            recovered.outline,
            quorate_consensus_api::LogSummary::default()
        );
    }
}

/// Returns the error for a log whose segment header has the writer version `writer` and the minimum
/// reader version `reader`.
fn version_error(writer: u8, reader: u8) -> StorageError {
    let (disk, _) = new_log(7, inline_config());
    disk.damage(segment(2), |bytes| {
        for at in [0, segment_header::COPY_AT] {
            bytes[at + segment_header::WRITER_VERSION_AT] = writer;
            bytes[at + segment_header::READER_VERSION_AT] = reader;
            let header = bytes[at..at + 88].to_vec();
            put_crc(
                bytes,
                at + segment_header::CHECKSUM_AT,
                &[&header[..12], &header[16..]],
            );
        }
    });
    open(&disk, inline_config()).unwrap_err()
}

#[test]
fn newer_and_obsolete_format_versions_are_rejected() {
    let newer = version_error(7, 7);
    assert!(
        matches!(
            newer,
            StorageError::Version {
                found: 7,
                supported: 6,
                ..
            }
        ),
        "{newer}"
    );
    let older = version_error(4, 4);
    assert!(
        matches!(
            older,
            StorageError::Version {
                found: 4,
                oldest: 5,
                ..
            }
        ),
        "{older}"
    );
    assert!(
        older
            .to_string()
            .ends_with("reads version 5 and later, use the version that wrote the file"),
        "{older}"
    );
}
