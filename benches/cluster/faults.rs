//! Measures writes while a disk is slow or stalled.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate::NodeConfig;
use tokio::time::sleep;

use crate::report::{header, row};
use benches::Failure;
use benches::clusters::{InProcessCluster, MeasuredEngine, PAYLOAD_BYTES, command};
use benches::load::closed_loop;
use benches::slow_disk::DiskFaults;

/// Length of the intervals in which completed writes are counted.
const BUCKET: Duration = Duration::from_millis(10);
const STALL: Duration = Duration::from_millis(500);
const CLIENTS: usize = 64;

/// The measured values of `apply_ahead_bytes_max`, with their labels: the bytes that a node may
/// apply before its own disk has synced them.
const APPLY_AHEAD: [(&str, usize); 2] = [("applied once durable", 0), ("applied ahead", 16 << 20)];

/// Starts a durable cluster of three nodes with `apply_ahead_bytes_max`.
async fn start_cluster(apply_ahead_bytes_max: usize) -> Result<InProcessCluster, Failure> {
    InProcessCluster::durable_with::<MeasuredEngine>(
        3,
        NodeConfig::default().apply_ahead_bytes_max(apply_ahead_bytes_max),
    )
    .await
}

/// Prints write throughput and latency, with and without a delay of 5 ms for each sync of the
/// leader's disk.
pub(crate) async fn slow_leader(time: Duration) -> Result<(), Failure> {
    header("writes, TCP and files, 5 ms more per sync of the leader's disk");
    for (applied, ahead) in APPLY_AHEAD {
        let cluster = start_cluster(ahead).await?;
        for clients in [1, CLIENTS] {
            for (name, delay) in [
                ("usual", Duration::ZERO),
                ("leader's disk slow", Duration::from_millis(5)),
            ] {
                cluster.leader_disk().delay(delay);
                let outcome = cluster.writes(clients, 1, PAYLOAD_BYTES, time).await?;
                row(&format!("{name}, {applied}"), clients, &outcome);
            }
        }
        cluster.stop().await;
    }
    Ok(())
}

/// Prints the write throughput around a stall of the leader's disk, and around a stall of a
/// follower's disk.
pub(crate) async fn stalls(time: Duration) -> Result<(), Failure> {
    println!(
        "\n| 500 ms stall, {CLIENTS} clients | writes/s before | during | elections | time until half of the rate is back |"
    );
    println!("|---|---|---|---|---|");
    for (applied, ahead) in APPLY_AHEAD {
        let cluster = start_cluster(ahead).await?;
        for (name, disk) in [
            ("the leader's disk", cluster.leader_disk()),
            ("a follower's disk", cluster.follower_disk()),
        ] {
            stall(&format!("{name}, {applied}"), &cluster, disk, time).await?;
        }
        cluster.stop().await;
    }
    Ok(())
}

/// Stalls `disk` under load. Prints the throughput before and during the stall, the number of
/// elections, and the time until half of the throughput is back.
#[allow(clippy::cast_precision_loss)] // an approximate value suffices
async fn stall(
    name: &str,
    cluster: &InProcessCluster,
    disk: &DiskFaults,
    time: Duration,
) -> Result<(), Failure> {
    let generation = cluster.leader().status().generation;
    let total_time = 2 * time + STALL;
    let completed = Arc::new(Mutex::new(vec![0_u64; 1]));
    let begin = Instant::now();
    let stall_at = time;
    let load = {
        let leader = cluster.leader().clone();
        let command = command(PAYLOAD_BYTES)?;
        let completed = completed.clone();
        closed_loop(CLIENTS, total_time, 1, move |_| {
            let written = leader.propose(command.clone());
            let completed = completed.clone();
            async move {
                written.await?;
                let bucket = (begin.elapsed().as_nanos() / BUCKET.as_nanos()) as usize;
                let mut completed = completed.lock().expect("a client does not panic");
                let len = completed.len().max(bucket + 1);
                completed.resize(len, 0);
                completed[bucket] += 1;
                Ok::<(), quorate::Error>(())
            }
        })
    };
    let (outcome, ()) = tokio::join!(load, async {
        sleep(stall_at).await;
        disk.stall(STALL);
    });
    outcome?;
    let completed = completed.lock().expect("a client does not panic");
    let bucket = |time: Duration| (time.as_nanos() / BUCKET.as_nanos()) as usize;
    let mean = |from: usize, to: usize| {
        let buckets = completed
            .iter()
            .skip(from)
            .take(to.saturating_sub(from).max(1));
        buckets.sum::<u64>() as f64 / to.saturating_sub(from).max(1) as f64
    };
    let stall_start = bucket(stall_at);
    let stall_end = bucket(stall_at + STALL);
    let before = mean(stall_start / 4, stall_start);
    let during = mean(stall_start + 1, stall_end);
    let recovery = completed
        .iter()
        .skip(stall_end)
        .position(|count| *count as f64 >= before / 2.0);
    let recovery = recovery.map_or("not in this run".to_owned(), |after| {
        format!("{} ms", after as u128 * BUCKET.as_millis())
    });
    let elections = cluster.leader().status().generation.round - generation.round;
    let per_second = |mean: f64| mean / BUCKET.as_secs_f64();
    println!(
        "| {name} | {:.0} | {:.0} | {elections} | {recovery} |",
        per_second(before),
        per_second(during)
    );
    Ok(())
}
