//! Measures the p99 latency of `quorate-etcd` while its leader takes a snapshot, and without a
//! snapshot.
//!
//! With a large state, minutes of writes pass between two snapshots. So large transactions that
//! change nothing fill the log until the server's own policy begins the leader's snapshot. The
//! measurement begins at that moment.

use std::thread;
use std::time::{Duration, Instant};

use quorate_load::{OpenLoop, Table, rounds};

use crate::client::{Client, VALUE};
use crate::cluster::ComparedCluster;
use crate::comparison::{Comparison, Figures};
use crate::requests::{Request, latencies};
use crate::sustained::{half, saturate};
use crate::{Failure, REGION};

/// Timeout for the log to reach the size for a snapshot.
const FILL_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const WITH: &str = "p99 through a snapshot, ms";
const WITHOUT: &str = "p99 without a snapshot, ms";

/// Publishes a row for `cluster`, at half of its sustained rate.
pub fn measure(comparison: &mut Comparison<'_>, cluster: &ComparedCluster) -> Result<(), Failure> {
    let options = comparison.options;
    cluster.set_round_trip(REGION);
    cluster.compact()?;
    let rate = half(cluster.at_leader(|leader| saturate(cluster, leader, options.seconds))?);
    let mut load = OpenLoop::new(2 * options.seconds);
    load.warm_up = Duration::ZERO;
    let mut table = Table::new("etcd-snapshots", &["server"]);
    let row = [cluster.program.name.as_str()];
    let cases = [
        (WITH, "snapshots in the first run"),
        (WITHOUT, "in the second run"),
    ];
    table.record(&row, "offered writes/s", rate.into());
    for (_, (latency, count)) in rounds(options.rounds.get(), cases) {
        let result = cluster.at_leader(|leader| {
            if latency == WITH {
                fill_log_until_snapshot(cluster, leader)?;
            }
            write(cluster, leader, load, rate)
        });
        let figures = comparison.report(latency, 2, result);
        table.record(&row, latency, figures[0]);
        table.record(&row, count, figures[1]);
    }
    table.add_ratio("ratio", WITH, WITHOUT);
    Ok(table.publish()?)
}

/// Returns the p99 latency at `rate`, and the number of snapshots that all members were writing
/// meanwhile.
fn write(
    cluster: &ComparedCluster,
    leader: usize,
    load: OpenLoop,
    rate: u32,
) -> Result<Figures, Failure> {
    let hosts = 0..cluster.members.len();
    let before = hosts.map(|host| cluster.finished_snapshots(host));
    let before = before.collect::<Result<Vec<_>, _>>()?;
    let p99_ms = latencies(cluster, &[leader], Request::Write(VALUE), load, rate)?[1];
    cluster.settle()?;
    let mut snapshots = 0;
    for (host, before) in before.iter().enumerate() {
        snapshots += cluster.finished_snapshots(host)?.difference(before).count();
    }
    Ok(vec![p99_ms, snapshots as f64])
}

/// Fills the log until the member on `leader` writes a snapshot. Pauses during the snapshot of a
/// follower, because under a real load that snapshot would end long before the next one begins.
fn fill_log_until_snapshot(cluster: &ComparedCluster, leader: usize) -> Result<(), Failure> {
    let begin = Instant::now();
    let before = cluster.finished_snapshots(leader)?;
    while begin.elapsed() < FILL_TIMEOUT {
        let hosts = cluster.snapshotting_hosts()?;
        // The snapshot of a small state can finish between two polls.
        if hosts.contains(&leader) || cluster.finished_snapshots(leader)? != before {
            return Ok(());
        }
        if hosts.is_empty() {
            cluster.with_client(leader, Client::fill_log)?;
        } else {
            thread::sleep(POLL_INTERVAL);
        }
    }
    Err(format!("the leader has begun no snapshot in {FILL_TIMEOUT:?}").into())
}
