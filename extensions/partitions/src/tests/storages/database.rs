//! Tests of a shard on disk without a node: reads beside a split, and the stored records.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::internal::database::Database;
use quorate_consensus_api::{ApplyContext, Failure, Index, LogTime, Payload, StateMachine};

use super::disk_table::{DiskCommand, DiskTable};
use super::{Disk, FIRST, SECOND_GROUP, all};
use crate::directories::Directories;
use crate::mutation;
use crate::shard::backend::Disk as _;
use crate::shard::contents::{AnyShard, GroupIdentity};
use crate::shard::once::RequestId;
use crate::shard::request::{
    Reply, ShardCommand, ShardQuery, command_bytes, once_bytes, query_bytes, step_bytes,
};
use crate::shard::transfer::ShardStep;
use crate::shard::{Shard, database};
use crate::tests::table::{Append, INDEX, Lookup};

const AT: ApplyContext = ApplyContext {
    index: Index(1),
    offset: 0,
    time: LogTime(9),
};
const IDENTITY: GroupIdentity = GroupIdentity {
    id: None,
    can_inherit: true,
};
/// The records of the shard that [`opened`] returns, as an earlier program wrote them.
const STORED_RECORDS: [(u32, &[u8]); 2] = [
    (u32::MAX, include_bytes!("../data/a999b19a/head")),
    (u32::MAX - 1, include_bytes!("../data/a999b19a/bucket")),
];

fn once_command() -> Bytes {
    let append = DiskCommand::Append(Append(vec!["m".into()], 1))
        .into_bytes()
        .unwrap();
    once_bytes(
        RequestId {
            client: 5,
            sequence: 6,
            acknowledged: 2,
            issued_ms: 8,
        },
        &append,
    )
    .unwrap()
}

/// Opens a shard for all keys, with a value at `m` from an exactly-once command.
pub(super) fn opened(root: &Path) -> Arc<dyn Database<Shard<Disk>>> {
    let disk = Arc::new(Directories::new(root, Arc::new(DiskTable::open)).unwrap());
    let database = database::open(disk.open(FIRST, false).unwrap(), disk)
        .unwrap()
        .database()
        .unwrap();
    commit(
        &*database,
        [step_bytes(&ShardStep::Open(all())).unwrap(), once_command()],
    );
    database
}

fn commit<const N: usize>(database: &dyn Database<Shard<Disk>>, commands: [Bytes; N]) {
    let mut commands = commands
        .into_iter()
        .map(|bytes| ShardCommand::decode(bytes).unwrap());
    let committed = database.commit(1, &mut |execute| {
        commands
            .try_for_each(|command| execute(AT, command).map(drop))
            .map(|()| Vec::new())
    });
    committed.unwrap();
}

#[test]
fn query_overlapping_release_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    let database = opened(root.path());
    let view = database.view();
    let query = || {
        view.query(
            ShardQuery::decode(query_bytes(&Lookup::Last("m".into()), None, false).unwrap())
                .unwrap(),
        )
    };
    assert_eq!(query(), Reply::Done([("m".into(), vec![1])].into()));
    let steps = [
        ShardStep::Seal {
            at: "i".into(),
            to: SECOND_GROUP,
        },
        ShardStep::Release(SECOND_GROUP),
    ];
    commit(&*database, steps.map(|step| step_bytes(&step).unwrap()));
    assert_eq!(query(), Reply::NotServed);
    mutation::ON.set(Some("shard/read-during-release"));
    assert_eq!(
        query(),
        Reply::Done([].into()),
        "without the check, the key seems to be missing"
    );
    mutation::ON.set(None);
}

#[test]
fn image_after_failed_transaction_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let database = opened(root.path());
    let view = database.view();
    assert!(view.image(1024, IDENTITY).is_ok());
    let failed = database.commit(1, &mut |_| Err(Failure("the disk failed".to_owned())));
    failed.unwrap_err();
    assert!(view.image(1024, IDENTITY).is_err());
}

#[test]
fn records_match_stored_bytes() {
    let root = tempfile::tempdir().unwrap();
    let database = opened(root.path());
    STORED_RECORDS
        .iter()
        .for_each(|(key, bytes)| assert_eq!(database.record(*key).unwrap().unwrap(), *bytes));
}

#[test]
fn skipped_indexes_match_stored_head_and_reach_commands() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(Directories::new(root.path(), Arc::new(DiskTable::open)).unwrap());
    let state = disk.open(FIRST, false).unwrap();
    let user = state.database().unwrap();
    let database = database::open(state, disk.clone()).unwrap();
    let steps = [ShardStep::SkipIndexes(Index::ZERO), ShardStep::Open(all())];
    commit(
        &*database.database().unwrap(),
        steps.map(|step| step_bytes(&step).unwrap()),
    );
    let stored = include_bytes!("../data/a1548ed6/head");
    assert_eq!(user.record(u32::MAX).unwrap().unwrap(), stored);
    let reopened = database::open(user.view(), disk).unwrap();
    let database = reopened.database().unwrap();
    let command = DiskCommand::Append(Append(vec!["m".into()], INDEX));
    commit(&*database, [command_bytes(&command).unwrap()]);
    let rows = database.view().state().rows(&all().bounds()).unwrap();
    assert_eq!(rows, [("m".into(), vec![9000])].into());
}

#[test]
fn open_stored_records_recognizes_retry() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(Directories::new(root.path(), Arc::new(DiskTable::open)).unwrap());
    let state = disk.open(FIRST, false).unwrap();
    let records = STORED_RECORDS.map(|(key, bytes)| (key, bytes.to_vec()));
    state
        .database()
        .unwrap()
        .commit(1, &mut |_| Ok(records.to_vec()))
        .unwrap();
    let database = database::open(state, disk).unwrap().database().unwrap();
    commit(&*database, [once_command()]);
    assert_eq!(database.view().span(), Some(&all()));
    assert_eq!(
        database.view().state().rows(&all().bounds()).unwrap(),
        [].into(),
        "the retry has no effect"
    );
}

#[test]
fn repeated_start_without_log_keeps_only_used_database_as_orphan() {
    let root = tempfile::tempdir().unwrap();
    opened(root.path()).flush(AT.index).unwrap();
    let disk = Directories::new(root.path(), Arc::new(DiskTable::open)).unwrap();
    (0..3).for_each(|_| drop(disk.open(FIRST, false).unwrap()));
    let orphans = [1, 2].map(|number| {
        root.path()
            .join(format!("orphan-{}-{number}", FIRST.0))
            .exists()
    });
    assert_eq!(orphans, [true, false]);
}

#[test]
fn directory_in_use_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    let _first = opened(root.path());
    let second = Directories::new(root.path(), Arc::new(DiskTable::open));
    assert!(second.is_err_and(|error| error.to_string().contains("another host uses it")));
}

#[cfg(target_os = "linux")]
#[test]
fn directory_of_host_is_durable_on_any_file_system() {
    quorate_tests::strace::check_directory_creation(|root| {
        Directories::new(root, Arc::new(DiskTable::open)).map(drop)
    });
}
