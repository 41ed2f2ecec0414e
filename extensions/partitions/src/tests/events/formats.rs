//! The stored forms of idempotency keys and of the origins of events. `data/55b52ee4` has them, and
//! every later version must read it.
//!
//! To write the data of a new format, run these tests with `QUORATE_WRITE_DATA=<directory>`.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{
    ApplyContext, ClusterId, Index, LogTime, Payload, Snapshot, StateMachine,
};
use quorate_node::IdempotencyKey;
use quorate_node::internal::key_hashes;

use super::cluster::MailCluster;
use super::mailbox::{Command, DiskMailbox};
use super::{FIRST, Memory};
use crate::directories::Directories;
use crate::shard::backend::Disk as _;
use crate::shard::contents::{AnyShard, GroupIdentity, Source};
use crate::shard::events::Acknowledged;
use crate::shard::inheritance::Inherited;
use crate::shard::keyed::KeyedOutcome;
use crate::shard::request::{Reply, ShardCommand, keyed_bytes, step_bytes};
use crate::shard::transfer::{Progress, ShardStep};
use crate::shard::{Shard, database};
use crate::{KeyRange, Span, mutation};

const AT: ApplyContext = ApplyContext {
    index: Index(1),
    offset: 0,
    time: LogTime(9),
};
const ORIGINS: [(ClusterId, u64); 1] = [(ClusterId([3; 16]), 5)];
/// An index above the log time in microseconds.
const ISSUED: Index = Index(70_000);
/// The keys of the head record, and of the first pages of the keys and of their responses.
const RECORDS: [u32; 3] = [u32::MAX, 0x6000_0000, 0x7000_0000];

/// Returns the stored file `name`. Writes `current` first if the variable asks for it.
#[allow(clippy::disallowed_methods, reason = "test data")]
fn stored(name: &str, current: &[u8]) -> Vec<u8> {
    if let Some(directory) = std::env::var_os("QUORATE_WRITE_DATA") {
        fs::write(Path::new(&directory).join(name), current).unwrap();
    }
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/data/55b52ee4");
    fs::read(data.join(name)).unwrap()
}

fn decoded(bytes: Bytes) -> ShardCommand<Command> {
    ShardCommand::decode(bytes).unwrap()
}

fn keyed() -> ShardCommand<Command> {
    let command = Command::Append("m".into(), 1).into_bytes().unwrap();
    let key = key_hashes(&IdempotencyKey::new("key").unwrap(), &command);
    decoded(keyed_bytes(&key, 1, &command))
}

/// Returns the commands that give a shard skipped indexes, origins and a key.
fn history() -> impl Iterator<Item = ShardCommand<Command>> {
    let steps = [
        ShardStep::Inherit(Inherited::Index(ISSUED)),
        ShardStep::Inherit(Inherited::Origins(ORIGINS.into())),
        ShardStep::Open(Span::Range(KeyRange::all())),
    ];
    let steps = steps.map(|step| decoded(step_bytes(&step).unwrap()));
    steps.into_iter().chain([keyed()])
}

fn in_memory() -> Shard<Memory> {
    let mut shard = Shard::new(Arc::new(Memory::default));
    history().for_each(|command| _ = shard.apply(AT, command));
    shard
}

#[track_caller]
fn assert_remembers(shard: &dyn AnyShard, retry: &Reply<usize>) {
    let identity = GroupIdentity {
        id: None,
        can_inherit: true,
    };
    let origins = shard
        .inheritance(Source::Survivor, identity)
        .unwrap()
        .origins;
    assert_eq!(origins, Some(ORIGINS.into()));
    let response = Some(0_usize.into_bytes().unwrap());
    assert_eq!(
        *retry,
        Reply::Keyed(KeyedOutcome::Replayed(ISSUED, response))
    );
}

#[test]
fn stored_snapshot_keeps_keys_and_origins() {
    let mut current = Vec::new();
    in_memory().snapshot().write_to(&mut current).unwrap();
    let snapshot = stored("snapshot", &current);
    Shard::<Memory>::proofread(0, &mut &snapshot[..]).unwrap();
    let mut shard = Shard::new(Arc::new(Memory::default));
    shard.restore(&mut &snapshot[..]).unwrap();
    let retry = shard.apply(AT, keyed());
    assert_remembers(&shard, &retry);
}

#[test]
fn stored_records_keep_keys_and_origins() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(Directories::new(root.path(), Arc::new(DiskMailbox::open)).unwrap());
    let open = |state| {
        database::open(state, disk.clone())
            .unwrap()
            .database()
            .unwrap()
    };
    let current = open(disk.open(FIRST, false).unwrap());
    let committed = current.commit(1, &mut |execute| {
        history().try_for_each(|command| execute(AT, command).map(drop))?;
        Ok(Vec::new())
    });
    committed.unwrap();
    let record = |key| stored(&format!("{key:x}"), &current.record(key).unwrap().unwrap());
    let records = RECORDS.map(|key| (key, record(key)));
    let state = disk.open(super::SECOND_GROUP, false).unwrap();
    let user = state.database().unwrap();
    user.commit(1, &mut |_| Ok(records.to_vec())).unwrap();
    let reopened = open(state);
    let mut retry = Reply::NotServed;
    let committed = reopened.commit(1, &mut |execute| {
        retry = execute(AT, keyed())?;
        Ok(Vec::new())
    });
    committed.unwrap();
    assert_remembers(&reopened.view(), &retry);
}

#[test]
fn stored_backup_keeps_keys_and_events() {
    let mut source = MailCluster::<Memory>::quiet(30, 3);
    source.outside.get().is_down = true;
    source.write("am");
    let backup = stored("backup", &source.back_up());
    let mut cluster = MailCluster::<Memory>::quiet(31, 3);
    cluster
        .outside
        .get()
        .requests
        .clone_from(&source.outside.get().requests);
    cluster.restore(&backup).unwrap();
    assert_eq!(cluster.rows().len(), 2);
    super::assert_no_violation("in memory", cluster.finish());
}

#[test]
fn acknowledgement_from_before_an_import_removes_no_event() {
    let mut shard = in_memory();
    let skipped = shard.skipped_indexes();
    let mut acknowledge = |epoch| {
        let command = ShardCommand::of_acknowledgement(
            Acknowledged { epoch, sequence: 0 },
            Command::Delivered(0),
        );
        shard.apply(AT, decoded(command.into_bytes().unwrap()))
    };
    let applied = Reply::Step(Progress::Acknowledged(ISSUED));
    assert_eq!(acknowledge(0), Reply::NotServed);
    assert_eq!(acknowledge(skipped), applied);
    mutation::ON.set(Some("shard/old-acknowledgement-applied"));
    assert_eq!(acknowledge(0), applied, "without the check, it is applied");
    mutation::ON.set(None);
}
