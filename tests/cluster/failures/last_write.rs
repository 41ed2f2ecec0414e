//! A power failure that damages an acknowledged write on one disk, where it looks like a torn write.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate::engine::Engine;
use quorate::health::ProblemKind;
use quorate::{Node, NodeId};
use quorate_storage_file::inspect::Inspection;
use quorate_storage_file::tool::{Action, Repair};
use quorate_tests::nodes::wait_for_agreed_version;
use quorate_tests::sum::{Sum, count_to, read_sum};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};

const IDS: [u64; 3] = [1, 2, 3];

/// The last command, and its bytes in the log.
const COMMAND: u64 = 0x0054_a952_a54a_952a;
const ENCODED: [u8; 8] = [0xaa, 0xaa, 0xaa, 0xaa, 0xaa, 0xaa, 0xaa, 0x2a];

/// A segment as a power failure leaves it directly after the write of [`COMMAND`].
struct Segment {
    path: PathBuf,
    bytes: Vec<u8>,
    /// The offset of the command.
    at: usize,
}

impl Segment {
    /// Reads the segment with the last command, without all later writes. Returns `None` if the
    /// command has not arrived, or if no empty batch directly follows it.
    fn read(directory: &Path) -> Option<Self> {
        let paths = fs::read_dir(directory)
            .unwrap()
            .flatten()
            .map(|it| it.path());
        let mut paths =
            Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|it| it == "wal")));
        paths.sort();
        let (path, mut bytes, at) = paths.into_iter().rev().find_map(|path| {
            let bytes = fs::read(&path).ok()?;
            let at = bytes.windows(8).rposition(|it| it == ENCODED)?;
            Some((path, bytes, at))
        })?;
        let next = at + bytes[at..].windows(4).position(|it| it == b"QBAT")?;
        let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
        // The batch has no operations, and does not record its predecessor as synced.
        if number(next + 8) >> 32 != 0 || number(next + 32) + 1 >= number(next + 24) {
            return None;
        }
        bytes[(next + 48).next_multiple_of(512)..].fill(0);
        Some(Self { path, bytes, at })
    }

    /// Puts the segment back with one flipped bit, `before` bytes in front of the command.
    fn damage(mut self, before: usize) {
        self.bytes[self.at - before] ^= 1;
        fs::write(&self.path, self.bytes).unwrap();
        // The power failure ends the boot, and loses the latest notes.
        for name in ["SYNCED", "NOTES"] {
            drop(fs::remove_file(self.path.with_file_name(name)));
        }
    }
}

/// The distance from the command to a byte of its entry's header.
const IN_HEADER: usize = 40;

/// Writes [`COMMAND`] through `node`. Returns the sum, and the segments in `directories`.
async fn write_last<const N: usize>(
    node: &Node<Sum>,
    directories: [PathBuf; N],
) -> (u64, [Segment; N]) {
    eventually("a write that can be damaged", async || {
        let sum = node.propose(COMMAND).await.ok()?;
        let segments = directories.iter().map(|path| Segment::read(path));
        let segments: Vec<Segment> = segments.collect::<Option<_>>()?;
        Some((sum, segments.try_into().ok()?))
    })
    .await
}

/// Waits until `node` reports that it waits for node 1.
async fn wait_until_node_1_is_missed(node: &Node<Sum>) {
    let problem = eventually("the report of the wait", async || {
        let mut problems = node.health().await.problems.into_iter();
        problems.find(|problem| problem.kind == ProblemKind::TornTail)
    })
    .await;
    assert_eq!(problem.node, Some(NodeId(2)));
    assert!(problem.cause.contains("waits for node 1,"), "{problem}");
    assert!(problem.remedy.contains(" log accept-torn`"), "{problem}");
}

/// Lets nodes 1 and 2 acknowledge a write, and damages it on node 2. Returns the sum.
async fn damage_node_2<E: Engine>(setup: &ClusterSetup<E, quorate::FileLog>, before: usize) -> u64 {
    let [node_1, node_2, node_3] = IDS.map(|id| setup.start_node(id, Sum(0)));
    count_to(&node_3, 1).await;
    wait_for_agreed_version([&node_1, &node_2, &node_3]).await;
    node_3.shutdown().await;
    count_to(&node_1, 2).await; // a new term is not part of the last write
    let (sum, [segment]) = write_last(&node_1, [setup.directory(2)]).await;
    // A clean stop would transfer the leadership.
    setup.network.isolate(2);
    stop([node_2, node_1]).await;
    setup.network.heal();
    segment.damage(before);
    sum
}

pub(crate) async fn cluster_waits_for_the_only_intact_copy<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).on_files();
    let sum = damage_node_2(&setup, 0).await;
    // The second start finds a log whose end is intact.
    setup.start_node(2, Sum(0)).shutdown().await;
    let verdict = Inspection::open(setup.directory(2)).unwrap().verify(|_| ());
    assert!(verdict.unwrap().has_lost_tail);
    let [node_2, node_3] = [2, 3].map(|id| setup.start_node(id, Sum(0)));
    assert!(node_3.read(|sum| sum.0).await.is_err());
    wait_until_node_1_is_missed(&node_2).await;

    let node_1 = setup.start_node(1, Sum(0));
    assert_eq!(read_sum(&node_3).await, sum);
    count_to(&node_2, sum + 1).await;
    stop([node_1, node_2, node_3]).await;
    // Node 2 has caught up, so its vote counts again.
    let [node_2, node_3] = [2, 3].map(|id| setup.start_node(id, Sum(0)));
    assert!(read_sum(&node_3).await > sum);
    stop([node_2, node_3]).await;
}

pub(crate) async fn majority_with_an_intact_copy_serves<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).on_files();
    let sum = damage_node_2(&setup, 0).await;
    let [node_1, node_2] = [1, 2].map(|id| setup.start_node(id, Sum(0)));
    assert_eq!(read_sum(&node_2).await, sum);
    stop([node_1, node_2]).await;
}

/// The peer has seen the lost entry, and must not take its loss for a rollback.
pub(crate) async fn accepted_tail_is_no_rollback<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).on_files();
    let sum = damage_node_2(&setup, IN_HEADER).await;
    let repair = Repair::AcceptTorn {
        directory: setup.directory(2),
        json: false,
    };
    let code = Action::Repair(repair).run_with(|error| panic!("{error}"));
    assert_eq!(code, ExitCode::SUCCESS);
    let [node_1, node_2] = [1, 2].map(|id| setup.start_node(id, Sum(0)));
    assert_eq!(read_sum(&node_2).await, sum);
    stop([node_1, node_2]).await;
}

pub(crate) async fn hosted_group_waits_for_the_only_intact_copy<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).for_hosts_on_files();
    let start = |id| {
        let host = setup.start_host(id);
        let node = host.group(7, IDS, Sum(0)).start().unwrap();
        (host, node)
    };
    let [(host_1, node_1), (host_2, node_2), (host_3, node_3)] = IDS.map(start);
    count_to(&node_3, 1).await;
    wait_for_agreed_version([&node_1, &node_2, &node_3]).await;
    host_3.shutdown().await;
    count_to(&node_1, 2).await; // a new term is not part of the last write
    let (sum, [segment]) = write_last(&node_1, [setup.directory(2)]).await;
    setup.network.isolate(2);
    host_2.shutdown().await;
    host_1.shutdown().await;
    setup.network.heal();
    segment.damage(IN_HEADER);

    let [(host_2, node_2), (host_3, node_3)] = [2, 3].map(start);
    assert!(node_3.read(|sum| sum.0).await.is_err());
    wait_until_node_1_is_missed(&node_2).await;
    let (host_1, _node_1) = start(1);
    assert_eq!(read_sum(&node_2).await, sum);
    for host in [host_1, host_2, host_3] {
        host.shutdown().await;
    }
}

/// `data/<commit>` has the logs that this commit wrote: node 2 has stored a lost tail, and the
/// states of its peers. To write the data of a new format, run this test with
/// `QUORATE_WRITE_DATA=<directory>`.
#[cfg(feature = "raft")]
#[tokio::test]
async fn stored_lost_tail_of_every_format_still_counts() {
    use quorate::FileLog;
    use quorate::config::FileLogConfig;
    use quorate_tests::copy_directory;

    let small = || {
        ClusterSetup::<quorate::Raft>::new("shop", IDS).logs(|path| {
            let config = FileLogConfig::default().segment_bytes(64 << 10);
            FileLog::open_with_config(path, config.files_renumbered(true)).unwrap()
        })
    };
    let written = small();
    damage_node_2(&written, 0).await;
    written.start_node(2, Sum(0)).shutdown().await;
    let current =
        std::env::var_os("QUORATE_WRITE_DATA").map_or(written.directory("data"), Into::into);
    for id in ["1", "2", "3"] {
        copy_directory(&written.directory(id), &current.join(id));
    }
    let stored = quorate_tests::root().join("tests/cluster/failures/data/0d0e1cac");
    for data in [current, stored] {
        let setup = small();
        for id in ["1", "2", "3"] {
            copy_directory(&data.join(id), &setup.directory(id));
        }
        let [node_2, node_3] = [2, 3].map(|id| setup.start_node(id, Sum(0)));
        wait_until_node_1_is_missed(&node_2).await;
        let node_1 = setup.start_node(1, Sum(0));
        assert!(read_sum(&node_3).await > COMMAND);
        stop([node_1, node_2, node_3]).await;
    }
}
