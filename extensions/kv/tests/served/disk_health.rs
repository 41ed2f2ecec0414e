//! The problems of a member's disk: damaged files, little space and failed snapshots.

use std::fs;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use quorate_tests::process::{RERUN, output_of};
use quorate_tests::programs::operator_tool;
use quorate_tests::small_disk::SmallDisk;
use quorate_tests::wait::eventually_blocking;

use crate::health::OBSERVED;
use crate::processes::{KvCluster, MEMBERS};

const KEYS: usize = 20;
/// The first segment that has entries.
const FIRST_SEGMENT: &str = "0000000000000002.wal";

/// Returns unstarted members that have a status page and a client port.
fn unstarted(options: &[&str]) -> KvCluster {
    // Building the program may take minutes, during which the backoff of a failed snapshot would
    // outgrow the timeouts.
    operator_tool();
    let cluster = KvCluster::unstarted(
        &[
            &OBSERVED[..],
            &["--client-admin-secret-file", "operator"],
            options,
        ]
        .concat(),
    );
    cluster.write_file("operator", "secret of the operators");
    cluster
}

impl KvCluster {
    /// Writes a backup of the state of member `id`, which needs no majority.
    fn back_up(&self, id: u64) -> Result<String, String> {
        drop(fs::remove_file(self.path("backup")));
        output_of(self.operator(id).args(["backup", "--local", "backup"]))
    }

    /// Starts all members, and writes the keys.
    fn start_with_keys(&mut self) {
        MEMBERS.into_iter().for_each(|id| self.start_member(id));
        for number in 0..KEYS {
            let words = ["SET", &format!("key-{number}"), &value(number)];
            eventually_blocking("a write", || self.query::<String>(1, &words));
        }
        MEMBERS.into_iter().for_each(|id| self.assert_has_keys(id));
    }

    fn assert_has_keys(&self, id: u64) {
        for number in 0..KEYS {
            let read = || {
                self.query::<Option<String>>(id, &["GET", &format!("key-{number}")])
                    .ok()
            };
            assert_eq!(
                eventually_blocking("a read", read),
                Some(value(number)),
                "at member {id}"
            );
        }
    }

    /// Takes a snapshot on member `id`, and returns its file.
    fn take_snapshot(&self, id: u64) -> PathBuf {
        RERUN.until_blocking("a snapshot", || self.back_up(id));
        files(&self.data(id).join("snapshots"), "snap")
            .pop()
            .expect("the snapshot has a file")
    }

    /// Makes the snapshots of member `id` fail until the returned function is called. Permissions
    /// would not stop root.
    fn block_snapshots(&self, id: u64) -> impl FnOnce() + use<> {
        let directory = self.data(id).join("snapshots");
        let moved = self.data(id).join("moved");
        fs::rename(&directory, &moved).unwrap();
        fs::write(&directory, "").unwrap();
        move || {
            fs::remove_file(&directory).unwrap();
            fs::rename(&moved, &directory).unwrap();
        }
    }
}

fn value(number: usize) -> String {
    format!("the value number {number}.")
}

/// Returns the files in `directory` that have `extension`, in ascending order.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect();
    paths.sort();
    paths
}

fn damage(file: &Path) {
    damage_value(file, 7);
}

/// Overwrites a byte of the value `number` in `file`, in place.
fn damage_value(file: &Path, number: usize) {
    let bytes = fs::read(file).unwrap();
    let value = value(number);
    let offset = bytes
        .windows(value.len())
        .position(|window| window == value.as_bytes());
    let file = fs::File::options().write(true).open(file).unwrap();
    file.write_all_at(b"?", offset.expect("the file has the value") as u64)
        .unwrap();
}

#[test]
fn damaged_snapshot_of_running_member_is_replaced() {
    let mut cluster = unstarted(&["--scrub-interval", "1s"]);
    cluster.start_with_keys();
    // The replacement needs a new entry, so it waits for a majority.
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    let file = cluster.take_snapshot(1);
    damage(&file);
    let words = ".snap is damaged at byte ";
    cluster.wait_for_problem(1, "data_damaged", words);
    cluster.start_member(2);
    cluster.wait_until_cleared(1, "data_damaged", words);
    assert!(!file.exists(), "the replacement has a higher index");
    [1, 2].into_iter().for_each(|id| cluster.kill(id));
    cluster.start_member(1);
    cluster
        .check_problem(1, "data_damaged", words, false)
        .unwrap();
    cluster.start_member(3);
    cluster.assert_has_keys(1);
}

#[test]
fn damaged_segment_of_running_member_is_compacted() {
    let mut cluster = unstarted(&["--scrub-interval", "1s"]);
    cluster.start_with_keys();
    let unblock = cluster.block_snapshots(1);
    let file = cluster.data(1).join(FIRST_SEGMENT);
    damage(&file);
    let damaged = ".wal is damaged at byte ";
    let failed = "cannot take a snapshot";
    cluster.wait_for_problem(2, "data_damaged", damaged);
    cluster.wait_for_problem(2, "snapshot_failed", failed);
    unblock();
    cluster.wait_until_cleared(2, "data_damaged", damaged);
    cluster.wait_until_cleared(2, "snapshot_failed", failed);
    assert!(!file.exists());
    cluster.kill(1);
    cluster.start_member(1);
    cluster.assert_has_keys(1);
}

#[test]
fn damaged_entry_needed_by_lagging_member_stops_nobody() {
    let mut cluster = unstarted(&["--scrub-rate", "0"]);
    cluster.start_with_keys();
    cluster.kill(3);
    eventually_blocking("a write", || {
        cluster.query::<String>(1, &["SET", "late", &value(KEYS)])
    });
    // A restart empties the cache of entries.
    for id in [1, 2] {
        cluster.kill(id);
        cluster.start_member(id);
        cluster.assert_has_keys(id);
    }
    for id in [1, 2] {
        damage_value(&cluster.data(id).join(FIRST_SEGMENT), KEYS);
    }
    cluster.start_member(3);
    for id in [3, 2, 1] {
        assert_eq!(
            eventually_blocking("a read", || cluster.query::<String>(id, &["GET", "late"])),
            value(KEYS)
        );
    }
}

#[test]
fn failed_snapshot_of_idle_member_is_retried() {
    let mut cluster = unstarted(&[]);
    cluster.start_with_keys();
    let unblock = cluster.block_snapshots(1);
    cluster
        .admin(1, &["snapshot"])
        .expect_err("the snapshot fails");
    cluster.wait_for_problem(1, "snapshot_failed", "cannot take a snapshot");
    unblock();
    cluster.wait_until_cleared(1, "snapshot_failed", "cannot take a snapshot");
}

#[test]
fn damaged_or_missing_snapshot_at_start_comes_from_peer() {
    let mut cluster = unstarted(&[]);
    cluster.start_with_keys();
    // The third member stays down, so the repair needs the vote and the log of the damaged member.
    cluster.kill(3);
    let damages: [fn(&Path); 2] = [damage, |file| fs::remove_file(file).unwrap()];
    for damage in damages {
        let file = cluster.take_snapshot(1);
        cluster.terminate(1);
        cluster.kill(2);
        damage(&file);
        cluster.start_member(1);
        let words = "its state is damaged";
        cluster.wait_for_problem(1, "data_damaged", words);
        assert!(cluster.page(1, "/ready").unwrap().contains(" 503 "));
        cluster.start_member(2);
        cluster.wait_until_cleared(1, "data_damaged", words);
        cluster.assert_has_keys(1);
    }
    cluster.kill(1);
    cluster.start_member(1);
    cluster.assert_has_keys(1);
}

#[test]
fn damage_found_by_backup_is_repaired_without_scrub() {
    let mut cluster = unstarted(&["--scrub-rate", "0"]);
    cluster.start_with_keys();
    let file = cluster.take_snapshot(1);
    damage(&file);
    // The first backup fails, unless an entry has followed the snapshot.
    assert_ne!(cluster.take_snapshot(1), file);
    assert!(!file.exists());
}

#[test]
fn damaged_snapshot_of_only_member_prevents_start() {
    let cluster = KvCluster::unstarted(&[]);
    let mut command = cluster.command_as("node", 1, &[1]);
    let process = cluster.start_substitute(1, &mut command);
    eventually_blocking("a write", || {
        cluster.query::<String>(1, &["SET", "key", &value(7)])
    });
    cluster
        .admin(1, &["snapshot"])
        .expect("the snapshot succeeds");
    assert!(process.end_by("-TERM"));
    let snapshots = files(&cluster.data(1).join("snapshots"), "snap");
    damage(snapshots.last().unwrap());
    let refusal = output_of(&mut command).expect_err("the member fails to start");
    assert!(
        refusal.contains("no other member") && refusal.contains("restore a backup"),
        "{refusal}"
    );
}

#[test]
fn low_and_full_disk_are_problems_until_space_returns() {
    const MIB: i64 = 1 << 20;
    let mut cluster = unstarted(&[]);
    // The disk has space for three segments.
    let Some(disk) = SmallDisk::mount(&cluster.data(1), 200 << 20) else {
        return;
    };
    cluster.start_with_keys();
    let bytes = |name| cluster.metric(1, name, "").unwrap();
    eventually_blocking("the spare to count", || {
        bytes("quorate_data_bytes") > 64 * MIB
    });
    assert_eq!(bytes("quorate_disk_capacity_bytes"), 200 * MIB);

    let path = disk.ballast();
    let chunk = vec![1; MIB as usize];
    let mut ballast = fs::File::create(&path).unwrap();
    (0..120).for_each(|_| ballast.write_all(&chunk).unwrap());
    cluster.wait_for_problem(2, "disk_low", "its disk has only");
    eventually_blocking("the ballast to count", || {
        bytes("quorate_disk_free_bytes") < 20 * MIB
    });

    while ballast.write_all(&chunk).is_ok() {}
    let large = "x".repeat(200_000);
    eventually_blocking("the log to need another segment", || {
        drop(cluster.query::<String>(2, &["SET", "large", &large]));
        (cluster
            .metric(1, "quorate_problems", "kind=\"disk_full\"")
            .unwrap()
            > 0)
        .then_some(())
    });
    cluster.wait_for_problem(2, "disk_full", "its disk is full");
    cluster.wait_for_page(1, "/ready", " 503 ");
    let tolerate = |failures| {
        [2, 3].map(|id| {
            cluster
                .metric(id, "quorate_failures_tolerated", "")
                .unwrap()
        }) == [failures; 2]
    };
    eventually_blocking("no failure to be tolerated", || tolerate(0));

    drop(ballast);
    fs::remove_file(path).unwrap();
    cluster.wait_until_cleared(2, "disk_full", "its disk is full");
    cluster.wait_until_cleared(2, "disk_low", "its disk has only");
    eventually_blocking("a failure to be tolerated", || tolerate(1));
    cluster.wait_for_page(1, "/ready", " 200 ");
    cluster.assert_has_keys(1);
}
