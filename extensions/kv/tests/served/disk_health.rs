//! The problems of a member's disk: damaged files, little space and failed snapshots.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::ports::free_ports;
use tests::process::Process;
use tests::programs::operator_tool;

use crate::files::Files;
use crate::processes::{Cluster, MEMBERS, first_line_of, kv, output_of, run_to_end, wait_for};
use crate::selected;
use crate::status_page::get_at;

const KEYS: usize = 20;
/// The first segment that has entries.
const FIRST_SEGMENT: &str = "0000000000000002.wal";

/// 3 members that have a status page and a client port.
struct Members {
    running: BTreeMap<u64, Process>,
    cluster: Cluster,
    page_ports: [u16; 3],
    files: Files,
}

impl Members {
    fn unstarted(options: &[&str]) -> Self {
        // Building the program may take minutes, during which the backoff of a failed snapshot would outgrow the timeouts.
        operator_tool();
        let files = Files::new();
        let secret = files.write("secret", "secret of the operators");
        let client_port = ["--client-listen", "{sessions}", "--client-admin-secret-file", &secret];
        let cluster = Cluster::unstarted(&[&client_port, options].concat());
        Self { running: BTreeMap::new(), cluster, page_ports: free_ports(), files }
    }

    /// Returns the command `quorate` for member `id`.
    fn operator(&self, id: u64) -> Command {
        let mut command = Command::new(operator_tool());
        command.args(["--endpoint", &format!("127.0.0.1:{}", self.cluster.session_port(id))]);
        command.args(["--secret-file", &self.files.path("secret")]);
        command
    }

    /// Writes a backup of the state of member `id`, which needs no majority.
    fn back_up(&self, id: u64) -> Result<String, String> {
        let file = self.files.path("backup");
        drop(fs::remove_file(&file));
        output_of(self.operator(id).args(["backup", "--local", &file]))
    }

    /// Starts all members, and writes the keys.
    fn start_all(&mut self) {
        MEMBERS.into_iter().for_each(|id| self.start(id));
        for number in 0..KEYS {
            let words = ["SET", &format!("key-{number}"), &value(number)];
            wait_for("a write", || self.cluster.query::<String>(1, &words).ok());
        }
        MEMBERS.into_iter().for_each(|id| self.assert_has_keys(id));
    }

    fn start(&mut self, id: u64) {
        let page = format!("127.0.0.1:{}", self.page_ports[id as usize - 1]);
        let (process, line) = first_line_of(self.cluster.command(id).args(["--http", &page]));
        assert!(line.starts_with(&format!("node {id} of cluster kv")), "node {id} printed {line:?}");
        self.running.insert(id, process);
    }

    fn kill(&mut self, id: u64) {
        self.running.remove(&id).expect("the member runs");
    }

    fn assert_has_keys(&self, id: u64) {
        for number in 0..KEYS {
            let read = || self.cluster.query::<Option<String>>(id, &["GET", &format!("key-{number}")]).ok();
            assert_eq!(wait_for("a read", read), Some(value(number)), "at member {id}");
        }
    }

    fn page(&self, id: u64, path: &str) -> String {
        get_at(self.page_ports[id as usize - 1], path, "").expect("a response arrives")
    }

    /// Returns the sum of the samples of the metric `name` that have `label`.
    fn metric(&self, id: u64, name: &str, label: &str) -> i64 {
        let metrics = self.page(id, "/metrics");
        let samples =
            metrics.lines().filter(|line| line.starts_with(&format!("{name}{{")) && line.contains(label));
        let values: Vec<i64> =
            samples.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
        assert!(!values.is_empty(), "{name} is missing: {metrics}");
        values.into_iter().sum()
    }

    /// Returns whether the metrics, the status page and `quorate status` of member `id` show a problem of `kind` that says `words`.
    fn shows(&self, id: u64, kind: &str, words: &str) -> [bool; 3] {
        let status = run_to_end(self.operator(id).arg("status"));
        // Long lines may be wrapped.
        let status = String::from_utf8_lossy(&status.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
        println!("{status}");
        [
            self.metric(id, "quorate_problems", &format!("kind=\"{kind}\"")) > 0,
            self.page(id, "/status.json").contains(&format!("\"{kind}\"")),
            status.contains(words),
        ]
    }

    fn wait_for_problem(&self, id: u64, kind: &str, words: &str) {
        wait_for(kind, || (self.shows(id, kind, words) == [true; 3]).then_some(()));
    }

    fn wait_until_cleared(&self, id: u64, kind: &str, words: &str) {
        wait_for(&format!("{kind} to clear"), || (self.shows(id, kind, words) == [false; 3]).then_some(()));
    }

    /// Takes a snapshot on member `id`, and returns its file.
    fn take_snapshot(&self, id: u64) -> PathBuf {
        wait_for("a snapshot", || self.back_up(id).inspect_err(|error| println!("{error}")).ok());
        files(&self.cluster.data(id).join("snapshots"), "snap").pop().expect("the snapshot has a file")
    }

    /// Makes the snapshots of member `id` fail until the returned function is called. Permissions would not stop root.
    fn block_snapshots(&self, id: u64) -> impl FnOnce() + use<> {
        let (directory, moved) =
            (self.cluster.data(id).join("snapshots"), self.cluster.data(id).join("moved"));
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
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|path| path.extension().is_some_and(|it| it == extension)).collect();
    paths.sort();
    paths
}

fn damage(file: &Path) {
    damage_value(file, 7);
}

/// Overwrites a byte of the value `number` in `file`, in place.
fn damage_value(file: &Path, number: usize) {
    let (bytes, value) = (fs::read(file).unwrap(), value(number));
    let offset = bytes.windows(value.len()).position(|window| window == value.as_bytes());
    let file = fs::File::options().write(true).open(file).unwrap();
    file.write_all_at(b"?", offset.expect("the file has the value") as u64).unwrap();
}

#[test]
fn damaged_snapshot_of_running_member_is_replaced() {
    let mut members = Members::unstarted(&["--scrub-interval", "1s"]);
    members.start_all();
    // The replacement needs a new entry, so it waits for a majority.
    [2, 3].into_iter().for_each(|id| members.kill(id));
    let file = members.take_snapshot(1);
    damage(&file);
    let words = ".snap is damaged at byte ";
    members.wait_for_problem(1, "data_damaged", words);
    members.start(2);
    members.wait_until_cleared(1, "data_damaged", words);
    assert!(!file.exists(), "the replacement has a higher index");
    [1, 2].into_iter().for_each(|id| members.kill(id));
    members.start(1);
    assert_eq!(members.shows(1, "data_damaged", words), [false; 3]);
    members.start(3);
    members.assert_has_keys(1);
}

#[test]
fn damaged_segment_of_running_member_is_compacted() {
    let mut members = Members::unstarted(&["--scrub-interval", "1s"]);
    members.start_all();
    let unblock = members.block_snapshots(1);
    let file = members.cluster.data(1).join(FIRST_SEGMENT);
    damage(&file);
    let (damaged, failed) = (".wal is damaged at byte ", "cannot take a snapshot");
    members.wait_for_problem(2, "data_damaged", damaged);
    members.wait_for_problem(2, "snapshot_failed", failed);
    unblock();
    members.wait_until_cleared(2, "data_damaged", damaged);
    members.wait_until_cleared(2, "snapshot_failed", failed);
    assert!(!file.exists());
    members.kill(1);
    members.start(1);
    members.assert_has_keys(1);
}

#[test]
fn damaged_entry_needed_by_lagging_member_stops_nobody() {
    let mut members = Members::unstarted(&["--scrub-rate", "0"]);
    members.start_all();
    members.kill(3);
    wait_for("a write", || members.cluster.query::<String>(1, &["SET", "late", &value(KEYS)]).ok());
    // A restart empties the cache of entries.
    for id in [1, 2] {
        members.kill(id);
        members.start(id);
        members.assert_has_keys(id);
    }
    for id in [1, 2] {
        damage_value(&members.cluster.data(id).join(FIRST_SEGMENT), KEYS);
    }
    members.start(3);
    for id in [3, 2, 1] {
        assert_eq!(
            wait_for("a read", || members.cluster.query::<String>(id, &["GET", "late"]).ok()),
            value(KEYS)
        );
    }
}

#[test]
fn failed_snapshot_of_idle_member_is_retried() {
    let mut members = Members::unstarted(&[]);
    members.start_all();
    let unblock = members.block_snapshots(1);
    members.cluster.admin(1, &["snapshot"]).expect_err("the snapshot fails");
    members.wait_for_problem(1, "snapshot_failed", "cannot take a snapshot");
    unblock();
    members.wait_until_cleared(1, "snapshot_failed", "cannot take a snapshot");
}

#[test]
fn damaged_or_missing_snapshot_at_start_comes_from_peer() {
    let mut members = Members::unstarted(&[]);
    members.start_all();
    // The third member stays down, so the repair needs the vote and the log of the damaged member.
    members.kill(3);
    let damages: [fn(&Path); 2] = [damage, |file| fs::remove_file(file).unwrap()];
    for damage in damages {
        let file = members.take_snapshot(1);
        assert!(members.running.remove(&1).expect("the member runs").end_by("-TERM"));
        members.kill(2);
        damage(&file);
        members.start(1);
        let words = "started with a damaged snapshot";
        members.wait_for_problem(1, "data_damaged", words);
        assert!(members.page(1, "/ready").contains(" 503 "));
        members.start(2);
        members.wait_until_cleared(1, "data_damaged", words);
        members.assert_has_keys(1);
    }
    members.kill(1);
    members.start(1);
    members.assert_has_keys(1);
}

#[test]
fn damage_found_by_backup_is_repaired_without_scrub() {
    let mut members = Members::unstarted(&["--scrub-rate", "0"]);
    members.start_all();
    let file = members.take_snapshot(1);
    damage(&file);
    // The first backup fails, unless an entry has followed the snapshot.
    assert_ne!(members.take_snapshot(1), file);
    assert!(!file.exists());
}

#[test]
fn damaged_snapshot_of_only_member_prevents_start() {
    let cluster = Cluster::unstarted(&[]);
    let at = |port: u16| format!("127.0.0.1:{port}");
    let (listen, peer) = (at(cluster.client_port(1)), at(cluster.peer_port(1)));
    let mut command = kv();
    command.args(["node", "--engine", selected::name().0, "--id", "1", "--listen", &listen]);
    command.args(["--peer-listen", &peer, "--peer", &format!("1={peer}"), "--data"]).arg(cluster.data(1));
    let (process, _) = first_line_of(&mut command);
    wait_for("a write", || cluster.query::<String>(1, &["SET", "key", &value(7)]).ok());
    cluster.admin(1, &["snapshot"]).expect("the snapshot succeeds");
    assert!(process.end_by("-TERM"));
    damage(&files(&cluster.data(1).join("snapshots"), "snap")[0]);
    let refusal = output_of(&mut command).expect_err("the member fails to start");
    assert!(refusal.contains("no other member") && refusal.contains("restore a backup"), "{refusal}");
}

/// A tmpfs with space for 3 segments. Mounting needs privileges.
struct Mounted(PathBuf);

impl Mounted {
    fn at(path: PathBuf) -> Option<Self> {
        fs::create_dir(&path).unwrap();
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=200m", "kv"]).arg(&path).output();
        mounted.is_ok_and(|output| output.status.success()).then(|| Self(path))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).output());
    }
}

#[test]
fn low_and_full_disk_are_problems_until_space_returns() {
    const MIB: i64 = 1 << 20;
    let mut members = Members::unstarted(&[]);
    let Some(disk) = Mounted::at(members.cluster.data(1)) else {
        return println!("skipped: a small file system cannot be mounted here");
    };
    members.start_all();
    let bytes = |name| members.metric(1, name, "");
    wait_for("the spare to count", || (bytes("quorate_data_bytes") > 64 * MIB).then_some(()));
    assert_eq!(bytes("quorate_disk_capacity_bytes"), 200 * MIB);

    let (path, chunk) = (disk.0.join("ballast"), vec![1; MIB as usize]);
    let mut ballast = fs::File::create(&path).unwrap();
    (0..120).for_each(|_| ballast.write_all(&chunk).unwrap());
    members.wait_for_problem(2, "disk_low", "its disk has only");
    wait_for("the ballast to count", || (bytes("quorate_disk_free_bytes") < 20 * MIB).then_some(()));

    while ballast.write_all(&chunk).is_ok() {}
    let large = "x".repeat(200_000);
    wait_for("the log to need another segment", || {
        drop(members.cluster.query::<String>(2, &["SET", "large", &large]));
        (members.metric(1, "quorate_problems", "kind=\"disk_full\"") > 0).then_some(())
    });
    members.wait_for_problem(2, "disk_full", "its disk is full");
    wait_for("the member to be unready", || members.page(1, "/ready").contains(" 503 ").then_some(()));
    let tolerate =
        |failures| [2, 3].map(|id| members.metric(id, "quorate_failures_tolerated", "")) == [failures; 2];
    wait_for("no failure to be tolerated", || tolerate(0).then_some(()));

    drop(ballast);
    fs::remove_file(path).unwrap();
    members.wait_until_cleared(2, "disk_full", "its disk is full");
    members.wait_until_cleared(2, "disk_low", "its disk has only");
    wait_for("a failure to be tolerated", || tolerate(1).then_some(()));
    wait_for("the member to be ready", || members.page(1, "/ready").contains(" 200 ").then_some(()));
    members.assert_has_keys(1);
}
