//! Tests creating, removing and recreating a group's log.

use futures::FutureExt;
use quorate_consensus_api::{GroupId, GroupStorage, LogStorage, LogSummary, StorageError};
use quorate_storage_file::SharedFileLog;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use super::host::*;
use crate::harness::*;

#[test]
fn recreated_log_gets_new_store_id_even_after_cleaning() {
    let disk = SimulatedDisk::new(1);
    let mut host = Host::on(&disk);
    let mut stores = vec![host.restart(0).store, host.restart(1).store];
    assert_eq!(stores[0], host.recovered.store);
    for round in 0..6 {
        let recovered = host.restart(7);
        assert_eq!(recovered.outline, LogSummary::default());
        assert!(!stores.contains(&recovered.store), "round {round}");
        stores.push(recovered.store);
        host.write(7, put([entry(1, round, 20)]));
        host.remove(7);
        if round >= 2 {
            let last = segments(&disk).pop().unwrap();
            host.churn(1, 80);
            assert!(disk.bytes(last).is_none());
        }
        if round % 2 == 1 {
            disk.crash();
            host = Host::on(&disk);
            assert_eq!(host.groups(), [1]);
        }
    }
    assert_eq!(host.restart(1).store, stores[1]);
}

#[test]
fn unwritten_log_gets_same_store_id_after_crash() {
    let disk = SimulatedDisk::new(2);
    let mut host = Host::on(&disk);
    let store = host.restart(7).store;
    disk.crash();
    let mut host = Host::on(&disk);
    assert_eq!(host.groups(), [0; 0]);
    assert_eq!(host.restart(7).store, store);
}

#[test]
fn removal_deletes_snapshots_but_not_recreated_log() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::at(directory.path());
    let old = host.restart(7).store;
    host.take_snapshot(7, 9, b"old").unwrap();
    host.take_snapshot(8, 9, b"neighbour").unwrap();
    let snapshot_directory = directory.path().join(format!("snapshots/7-{old}"));
    assert!(snapshot_directory.join("0000000000000009.snap").exists());
    host.running.remove(&7);
    let mut removal = host.logs.remove(GroupId(7));
    assert_eq!(host.snapshot(7).unwrap(), None);
    host.take_snapshot(7, 3, b"new").unwrap();
    assert!(
        (&mut removal).now_or_never().is_none(),
        "the removal is not durable yet"
    );
    host.write(7, put([entry(4, 1, 20)]));
    removal.now_or_never().unwrap().unwrap();
    assert!(!snapshot_directory.exists());
    drop(host);
    let mut host = Host::at(directory.path());
    assert_eq!(host.entries(7).unwrap(), [entry(4, 1, 20)]);
    assert_eq!(host.snapshot(7).unwrap().unwrap(), b"new");
    assert_eq!(host.snapshot(8).unwrap().unwrap(), b"neighbour");
}

#[test]
fn removal_undone_by_crash_discards_recreated_log() {
    let disk = SimulatedDisk::new(3);
    let mut host = Host::on(&disk);
    host.write(7, vote(1));
    let old = host.running.remove(&7).unwrap().recovered.store;
    drop(host.logs.remove(GroupId(7)));
    host.take_snapshot(7, 3, b"of a log that never was")
        .unwrap();
    disk.crash();
    let mut host = Host::on(&disk);
    assert_eq!(host.restart(7).store, old);
    host.remove(7);
    assert_eq!(host.snapshot(7).unwrap(), None);
}

#[test]
fn snapshot_of_unwritten_log_is_kept_until_removal() {
    let disk = SimulatedDisk::new(4);
    let mut host = Host::on(&disk);
    host.write(1, vote(1));
    host.running.remove(&1);
    // The next log's store ID counts this removal, which the crash undoes.
    drop(host.logs.remove(GroupId(1)));
    host.take_snapshot(7, 3, b"first").unwrap();
    let store = host.restart(7).store;
    for _ in 0..2 {
        disk.crash();
        host = Host::on(&disk);
        assert_eq!(host.groups(), [1, 7]);
        assert_eq!(
            (host.restart(7).store, host.snapshot(7).unwrap().unwrap()),
            (store, b"first".to_vec())
        );
        host.poll_storage().unwrap();
    }
    disk.crash();
    let mut host = Host::on(&disk);
    host.remove(7);
    assert_eq!(snapshot_directories(&disk), [""; 0]);
    assert_ne!(host.restart(7).store, store);
}

#[test]
fn snapshot_handle_does_not_keep_directory_locked() {
    let disk = SimulatedDisk::new(5);
    let mut host = Host::on(&disk);
    let _snapshots = host.start(7).unwrap().log.snapshots();
    drop(host);
    assert_eq!(Host::on(&disk).groups(), [7]);
}

#[test]
fn api_misuse_is_rejected_without_affecting_other_groups() {
    let disk = SimulatedDisk::new(6);
    let refusal = |result: Result<(), StorageError>| result.unwrap_err().to_string();
    let mut logs = SharedFileLog::open_in(disk.folder(DIRECTORY), small_config()).unwrap();
    assert!(refusal(logs.log(GroupId(1)).map(drop)).contains("must be attached"));
    drop(logs);
    let mut host = Host::on(&disk);
    assert!(refusal(host.logs.attach(&identity()).map(drop)).contains("only once"));
    host.write(1, vote(1));
    assert!(refusal(host.logs.log(GroupId(1)).map(drop)).contains("stop the group first"));
    assert!(refusal(block_on(host.logs.remove(GroupId(1)))).contains("stop the group first"));
    assert!(refusal(block_on(host.logs.remove(GroupId::ZERO))).contains("only with its directory"));
    assert!(
        refusal(host.submit(2, put([entry(u64::MAX, 1, 1)])).map(drop))
            .contains("could not be read back")
    );
    assert!(matches!(
        host.submit(2, vote(1)),
        Err(StorageError::Poisoned)
    ));
    host.remove(3);
    host.write(1, vote(2));
    assert_eq!(host.groups(), [1, 2]);
}
