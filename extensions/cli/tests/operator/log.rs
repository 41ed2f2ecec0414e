//! `quorate log`: the examination of the log of a stopped node.

use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Command, Output};
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use futures::executor::block_on;
use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_consensus_api::{
    Batch, ClusterName, Commands, EngineName, Entry, EntryKind, Generation, GroupId, GroupStorage,
    Identity, Incarnation, Index, LogStorage, LogTime, Membership, NodeId, Op, ProposalId,
    SnapshotMark, StorageError, StoreId, WriteSeq,
};
use quorate_storage_file::{FileLog, FileLogConfig, SharedFileLog};
use quorate_tests::files::{copy_directory, flip_byte};
use serde_json::Value;

use crate::QUORATE;

fn log_config() -> FileLogConfig {
    FileLogConfig::default().segment_bytes(64 << 10)
}

fn identity() -> Identity {
    Identity {
        cluster: ClusterName::new("test").unwrap(),
        node: NodeId(1),
        engine: EngineName("raft"),
        store: StoreId::default(),
        incarnation: Incarnation(1),
    }
}

/// Opens the log in `directory` as a starting node does.
fn open(directory: &Path) -> Result<FileLog, StorageError> {
    let mut log = FileLog::open_with_config(directory, log_config())?;
    log.attach(&identity())?;
    Ok(log)
}

/// Opens the log in `directory` as a starting host does.
fn open_shared(directory: &Path) -> SharedFileLog {
    let mut logs = SharedFileLog::open_with_config(directory, log_config()).unwrap();
    logs.attach(&identity()).unwrap();
    logs
}

fn entry(index: u64) -> Entry {
    let mut body = BytesMut::new();
    Commands::push(&mut body, &[index as u8; 40]).unwrap();
    let proposal = ProposalId {
        node: NodeId(1),
        incarnation: Incarnation(1),
        sequence: index,
    };
    let time = LogTime(index);
    let mut entry = Entry::new(EntryKind::Commands, 1, proposal, time, body.freeze());
    entry.index = Index(index);
    entry.generation = Generation::new(1, NodeId(1));
    entry
}

fn vote() -> Op {
    Op::HardState(Bytes::from_static(b"a vote"))
}

/// Writes the batch `seq`, and waits until it is durable.
fn write(log: &mut impl LogStorage, seq: u64, ops: impl IntoIterator<Item = Op>) {
    log.submit(WriteSeq(seq), ops.into_iter().collect())
        .unwrap();
    while block_on(poll_fn(|cx| log.poll_durable(cx))).unwrap() < WriteSeq(seq) {}
}

/// Waits for `work` on a shared log, which makes progress only while its host polls it.
fn on_host<T>(logs: &mut SharedFileLog, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    block_on(poll_fn(|cx| {
        logs.poll_work(cx, &mut Vec::new()).unwrap();
        work.as_mut().poll(cx)
    }))
}

/// Writes a snapshot of the entry `index`, and returns the operation that records it in the log.
fn take_snapshot(log: &impl LogStorage, index: u64) -> Op {
    let mark = SnapshotMark {
        index: Index(index),
        generation: Generation::new(1, NodeId(1)),
        membership: Membership::of_voters([NodeId(1)]).unwrap(),
    };
    let mut snapshot = block_on(log.snapshots().begin(&mark)).unwrap();
    block_on(snapshot.append(Bytes::from_static(b"a state"))).unwrap();
    block_on(snapshot.finish()).unwrap();
    Op::SnapshotMark(mark)
}

fn run(arguments: &[&str], directory: &Path) -> Output {
    Command::new(QUORATE)
        .arg("log")
        .args(arguments)
        .arg(directory)
        .output()
        .unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Runs the tool, asserts that it rejects the log with exit code 1, and returns its standard error.
fn refusal(arguments: &[&str], directory: &Path) -> String {
    let refused = run(arguments, directory);
    assert_eq!(refused.status.code(), Some(1), "{}", text(&refused.stdout));
    text(&refused.stderr)
}

/// Runs `verify`, asserts success, and returns the standard output.
fn verify(directory: &Path) -> String {
    let output = run(&["verify"], directory);
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

/// Returns a directory with a log of several segments, and the number of entries in the log.
fn written_log() -> (tempfile::TempDir, u64) {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path()).unwrap();
    let mut count = 0;
    // The log continues in a segment until the next segment has been allocated.
    while !has_segment(directory.path(), 3) {
        count += 1;
        write(&mut log, count, [Op::Put(entry(count)), vote()]);
    }
    (directory, count)
}

/// Returns whether the log has begun the segment `seq`.
fn has_segment(directory: &Path, seq: u64) -> bool {
    std::fs::read(directory.join(format!("{seq:016x}.wal")))
        .is_ok_and(|bytes| bytes.starts_with(b"QRMWAL"))
}

#[test]
fn intact_log_is_verified_inspected_and_exported() {
    let (directory, count) = written_log();
    let message: Value =
        serde_json::from_slice(&run(&["verify", "--json"], directory.path()).stdout).unwrap();
    assert_eq!(
        (message["clean"].as_bool(), message["entries"].as_u64()),
        (Some(true), Some(count))
    );
    let exported = text(&run(&["export"], directory.path()).stdout);
    let indices = exported.lines().map(|line| {
        serde_json::from_str::<Value>(line).unwrap()["index"]
            .as_u64()
            .unwrap()
    });
    assert!(indices.eq(1..=count));
    let shown = text(&run(&["inspect"], directory.path()).stdout);
    assert!(
        shown.starts_with("segment ") && shown.lines().count() >= 2,
        "{shown}"
    );
    let all = text(&run(&["inspect", "--records", "--json"], directory.path()).stdout);
    let puts = all
        .lines()
        .filter(|line| serde_json::from_str::<Value>(line).unwrap()["record"] == "put")
        .count();
    assert_eq!(puts as u64, count);
    let as_text = text(&run(&["inspect", "--records"], directory.path()).stdout);
    assert!(
        as_text.contains("    put 1 1 commands") && as_text.contains("    hard state"),
        "{as_text}"
    );
}

/// Returns path, modification time and content of `path` and everything below it.
fn contents(path: &Path) -> Vec<(PathBuf, SystemTime, Vec<u8>)> {
    let changed = std::fs::metadata(path).unwrap().modified().unwrap();
    if path.is_file() {
        return vec![(path.to_owned(), changed, std::fs::read(path).unwrap())];
    }
    let mut items: Vec<_> = std::fs::read_dir(path)
        .unwrap()
        .map(|item| item.unwrap().path())
        .collect();
    items.sort();
    let within = items.iter().flat_map(|item| contents(item));
    [(path.to_owned(), changed, Vec::new())]
        .into_iter()
        .chain(within)
        .collect()
}

#[test]
fn tool_leaves_directory_unchanged() {
    let (directory, _) = written_log();
    for missing in [None, Some("LOCK"), Some("snapshots")] {
        match missing.map(|name| directory.path().join(name)) {
            Some(path) if path.is_dir() => std::fs::remove_dir_all(path).unwrap(),
            Some(path) => std::fs::remove_file(path).unwrap(),
            None => {}
        }
        let before = contents(directory.path());
        for command in [&["verify"][..], &["inspect", "--records"], &["export"]] {
            let output = run(command, directory.path());
            assert!(output.status.success(), "{}", text(&output.stderr));
            assert!(
                contents(directory.path()) == before,
                "{command:?}, without {missing:?}"
            );
        }
    }
}

#[test]
fn broken_pipe_exits_141_without_message() {
    let (directory, _) = written_log();
    for command in ["verify", "inspect", "export"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut tool = Command::new(QUORATE);
        let ended = tool
            .args(["log", command])
            .arg(directory.path())
            .stdout(writer)
            .output()
            .unwrap();
        assert_eq!(
            (ended.status.code(), text(&ended.stderr)),
            (Some(141), String::new()),
            "{command}"
        );
    }
}

/// The log `storage-file/corpus/torn` ends in the middle of its last batch.
#[test]
fn verify_torn_tail_succeeds_with_warning() {
    let torn = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../storage-file/corpus/torn");
    let message = verify(&torn);
    assert!(
        message.starts_with("clean: store ") && message.contains(" 3 entries up to 3,"),
        "{message}"
    );
    assert!(
        message.contains("\nits last write is torn or damaged, and is not part of the log"),
        "{message}"
    );
    let in_json = |directory: &Path| -> (Value, Value) {
        let message: Value =
            serde_json::from_slice(&run(&["verify", "--json"], directory).stdout).unwrap();
        (
            message["clean"].clone(),
            message["unfinished_batch"].clone(),
        )
    };
    assert_eq!(in_json(&torn), (true.into(), true.into()));
    let whole = torn.with_file_name("compacted");
    assert!(!verify(&whole).contains("being written"));
    assert_eq!(in_json(&whole), (true.into(), false.into()));
}

#[test]
fn damaged_log_exits_1_and_inaccessible_log_exits_2() {
    let (directory, _) = written_log();
    flip_byte(&directory.path().join("0000000000000002.wal"), 4240);
    assert!(
        refusal(&["verify"], directory.path()).contains("0000000000000002.wal is damaged at byte")
    );
    let empty = tempfile::tempdir().unwrap();
    assert_eq!(run(&["verify"], empty.path()).status.code(), Some(2));
    assert_eq!(
        std::fs::read_dir(empty.path()).unwrap().count(),
        0,
        "nothing is created"
    );
    let (directory, _) = written_log();
    let _log = open(directory.path()).unwrap();
    let locked = run(&["inspect"], directory.path());
    assert_eq!(locked.status.code(), Some(2));
    assert!(text(&locked.stderr).contains("in use by another process"));
}

/// Returns the error of a node that starts in `directory`.
fn start_error(directory: &Path) -> String {
    open(directory).unwrap_err().to_string()
}

/// Returns the lines that the tool prints for the error of a node that starts in `directory`.
fn exit_message_like_start(directory: &Path) -> String {
    let Explanation { cause, remedy, .. } = open(directory).unwrap_err().explain();
    format!(
        "quorate log: {cause}\nquorate log: remedy: {}\n",
        remedy.unwrap()
    )
}

/// Asserts that the tool rejects the log with the same message as a starting node, and that the
/// message contains `words`.
fn assert_rejected_like_start(directory: &Path, words: &str) {
    let message = refusal(&["verify"], directory);
    assert!(message.contains(words), "{message}");
    assert_eq!(message, exit_message_like_start(directory));
}

/// Applies `change` to the version field of each header at the offsets `headers`, and fixes the
/// checksum over its first `covered` bytes.
fn change_version(path: &Path, headers: &[usize], covered: usize, change: impl Fn(&mut [u8])) {
    let mut bytes = std::fs::read(path).unwrap();
    for at in headers {
        let header = &mut bytes[*at..];
        change(&mut header[8..12]);
        let end = covered.min(header.len());
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &header[16..end]);
        header[12..16].copy_from_slice(&checksum.to_le_bytes());
    }
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn verify_copied_directory_needs_copy_flag() {
    let (directory, _) = written_log();
    let copied = tempfile::tempdir().unwrap();
    copy_directory(directory.path(), copied.path());
    assert_rejected_like_start(copied.path(), "was copied or moved, or its file system");
    let output = run(&["verify", "--copy"], copied.path());
    assert!(output.status.success(), "{}", text(&output.stderr));
    let message = text(&output.stdout);
    assert!(
        message.starts_with("a copy, from which no node would start; its content is clean: "),
        "{message}"
    );
    assert!(!verify(directory.path()).contains("copy"));
    assert!(
        run(&["export"], copied.path()).status.success(),
        "a copy can be exported"
    );
}

#[test]
fn verify_missing_snapshot_fails() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path()).unwrap();
    let mark = take_snapshot(&log, 5);
    write(&mut log, 1, [mark]);
    drop(log);
    verify(directory.path());
    std::fs::remove_file(directory.path().join("snapshots/0000000000000005.snap")).unwrap();
    let message = refusal(&["verify"], directory.path());
    let expected = "the log of node 1 cannot be used: it continues a snapshot of entry 5, but the newest there is of 0";
    assert!(message.contains(expected), "{message}");
}

#[test]
fn verify_missing_identity_fails() {
    let (directory, _) = written_log();
    std::fs::remove_file(directory.path().join("IDENTITY")).unwrap();
    assert_rejected_like_start(
        directory.path(),
        "it is missing, though the snapshots of store",
    );
    std::fs::remove_file(directory.path().join("snapshots/IDENTITY")).unwrap();
    assert_rejected_like_start(directory.path(), "it is missing, though there are segments");
}

#[test]
fn verify_damaged_identity_fails() {
    let (directory, _) = written_log();
    flip_byte(&directory.path().join("IDENTITY"), 20);
    assert_rejected_like_start(
        directory.path(),
        "its content is invalid, so the owner of the log is unknown",
    );
}

#[test]
fn verify_unsupported_version_names_the_version() {
    let (directory, _) = written_log();
    let identity = directory.path().join("IDENTITY");
    change_version(&identity, &[0], usize::MAX, |version| version[0] = 3);
    assert_rejected_like_start(
        directory.path(),
        "IDENTITY has format version 3\nquorate log: remedy: this program reads up to 2, use a newer one",
    );
    let (directory, _) = written_log();
    let segment = directory.path().join("0000000000000002.wal");
    change_version(&segment, &[0, 2048], 88, |versions| {
        versions.copy_from_slice(&[4, 0, 4, 0]);
    });
    assert_rejected_like_start(
        directory.path(),
        "has format version 4\nquorate log: remedy: this program reads version 5 and later",
    );
}

#[test]
fn inspect_damaged_log_shows_offset_and_cause() {
    let (directory, _) = written_log();
    flip_byte(&directory.path().join("0000000000000002.wal"), 4240);
    for arguments in [&["inspect"][..], &["inspect", "--batches"]] {
        let message = refusal(arguments, directory.path());
        assert_eq!(message, exit_message_like_start(directory.path()));
    }
    // The segments after the damage are still shown.
    let shown = text(&run(&["inspect", "--batches"], directory.path()).stdout);
    let damage_at = shown
        .find("  stops here: ")
        .expect("a line reports the damage");
    assert!(
        shown[damage_at..].contains("0000000000000002.wal is damaged at byte"),
        "{shown}"
    );
    assert!(shown[damage_at..].contains("segment 3: "), "{shown}");
}

/// An entry that was corrupted in memory is written under a valid joint checksum, and recovery
/// checks only that checksum for small entries.
#[test]
fn verify_detects_entry_corrupted_before_write() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path()).unwrap();
    let mut entries = [1, 2, 3].map(entry);
    entries[2].body = Bytes::from_static(b"another one");
    write(&mut log, 1, entries.map(Op::Put));
    drop(log);
    let message = refusal(&["verify"], directory.path());
    assert!(
        message.contains("entry 3 (of 1 to 3): checksum "),
        "{message}"
    );
}

/// Runs the tool, asserts success, and parses each output line as JSON.
fn lines_of(arguments: &[&str], directory: &Path) -> Vec<Value> {
    let output = run(arguments, directory);
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn shared_log_is_verified_whole_and_shown_per_group() {
    let directory = tempfile::tempdir().unwrap();
    let mut logs = open_shared(directory.path());
    let mut store = StoreId::default();
    for (group, indices) in [(0, 1..=1), (7, 11..=13), (8, 21..=22), (9, 31..=31)] {
        let mut log = logs.log(GroupId(group)).unwrap();
        let recovered = log.attach(&identity()).unwrap();
        let mut batch: Batch = indices.map(entry).map(Op::Put).collect();
        if group == 8 {
            batch.push(vote());
            batch.push(take_snapshot(&log, 20));
            store = recovered.store;
        }
        log.submit(WriteSeq(1), batch).unwrap();
        on_host(&mut logs, poll_fn(|cx| log.poll_durable(cx))).unwrap();
    }
    let removal = logs.remove(GroupId(9));
    on_host(&mut logs, removal).unwrap();
    drop(logs);
    // The second iteration checks the log after a start has merged all batches into one batch.
    for _ in 0..2 {
        let message = verify(directory.path());
        assert!(
            message.contains(&format!("\ngroup 8: store {store}, 2 entries up to 22")),
            "{message}"
        );
        let message = &lines_of(&["verify", "--json"], directory.path())[0];
        let groups = message["groups"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| (it["group"].as_u64(), it["last"].as_u64()));
        assert!(
            groups.eq([(Some(7), Some(13)), (Some(8), Some(22))]) && message["entries"] == 6,
            "{message}"
        );
        for (group, indices) in [("0", 1..=1), ("7", 11..=13), ("8", 21..=22)] {
            let index = |line: &Value| line["index"].as_u64().unwrap();
            assert!(
                lines_of(&["export", "--group", group], directory.path())
                    .iter()
                    .map(index)
                    .eq(indices.clone())
            );
            let shown = lines_of(
                &["inspect", "--records", "--json", "--group", group],
                directory.path(),
            );
            assert!(
                shown
                    .iter()
                    .filter(|line| line["record"] == "put")
                    .map(index)
                    .eq(indices)
            );
            assert_eq!(
                shown.iter().any(|line| line["record"] == "hard state"),
                group == "8"
            );
        }
        drop(open_shared(directory.path()));
    }
    for command in ["inspect", "export"] {
        let removed = run(&[command, "--group", "9"], directory.path());
        assert!(
            removed.status.code() == Some(2)
                && text(&removed.stderr).contains("this group has no log")
        );
    }
    std::fs::remove_dir_all(directory.path().join(format!("snapshots/8-{store}"))).unwrap();
    let message = refusal(&["verify"], directory.path());
    assert!(
        message.contains("in group 8, it continues a snapshot of entry 20"),
        "{message}"
    );
}

#[test]
fn json_flag_formats_errors_as_json() {
    let (directory, _) = written_log();
    flip_byte(&directory.path().join("IDENTITY"), 20);
    for command in ["verify", "inspect"] {
        let message: Value =
            serde_json::from_str(&refusal(&[command, "--json"], directory.path())).unwrap();
        assert_eq!(message["error"], start_error(directory.path()));
    }
}

#[test]
fn directory_without_log_is_named_in_error() {
    let directory = tempfile::tempdir().unwrap();
    let refused = run(&["verify"], directory.path());
    let expected = format!("{}: there is no log", directory.path().display());
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains(&expected), "{refused:?}");
}
