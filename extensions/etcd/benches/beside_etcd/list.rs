//! Measures the latency of puts while all keys are listed.

use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::{Client, VALUE};
use crate::cluster::ComparedCluster;
use crate::comparison::{Comparison, Figures, table_of_cases};
use crate::{Failure, RACK, milliseconds, runtime};

const SYNC_INTERVAL: Duration = Duration::from_millis(5);

/// Publishes the rows of the programs with their default settings.
pub fn measure(
    comparison: &mut Comparison<'_>,
    clusters: &[ComparedCluster],
) -> Result<(), Failure> {
    let figures = [
        "duration, ms",
        "slowest put meanwhile, ms",
        "slowest sync of a plain file meanwhile, ms",
        "slowest put in as much time without a list, ms",
        "the leader's peak of resident memory, MB",
    ];
    let mut table = table_of_cases("list");
    comparison.rows(&mut table, "a list of all keys", &figures, |index| {
        let cluster = &clusters[index];
        cluster.set_round_trip(RACK);
        cluster.at_leader(|leader| {
            cluster
                .network
                .run_on(leader, || measure_list(cluster, leader))?
        })
    });
    Ok(table.publish()?)
}

fn measure_list(cluster: &ComparedCluster, leader: usize) -> Result<Figures, Failure> {
    let url = cluster.client_url(leader);
    let (time, slowest_put, slowest_sync) =
        with_concurrent_puts(&url, || runtime()?.block_on(list(&url, cluster.keys)))?;
    cluster.settle()?;
    let wait = || {
        thread::sleep(time);
        Ok(())
    };
    let (_, slowest_put_alone, _) = with_concurrent_puts(&url, wait)?;
    let peak_kibibytes = cluster.members[leader].status_field("VmHWM:");
    let peak = peak_kibibytes.ok_or("/proc reports no memory")? << 10;
    let times = [time, slowest_put, slowest_sync, slowest_put_alone].map(milliseconds);
    Ok([&times[..], &[peak as f64 / 1e6]].concat())
}

/// Lists all keys in a single response.
async fn list(url: &str, keys: usize) -> Result<(), Failure> {
    let listed = Client::connect(url)
        .await?
        .range("\0".to_owned(), "\0")
        .await?;
    if listed < keys {
        Err(format!("{listed} of {keys} keys were listed").into())
    } else {
        Ok(())
    }
}

/// Runs `work` while another client sends puts from its own thread and connection. Returns the
/// duration of `work`, the highest put latency, and the highest latency of a plain file sync.
fn with_concurrent_puts(
    url: &str,
    work: impl FnOnce() -> Result<(), Failure>,
) -> Result<(Duration, Duration, Duration), Failure> {
    let is_done = AtomicBool::new(false);
    let puts = async || {
        let client = Client::connect(url).await?;
        let mut slowest = Duration::ZERO;
        while !is_done.load(Relaxed) {
            let begin = Instant::now();
            // A put that times out counts as slow and does not abort the measurement.
            if let Err(error) = client.put("beside".to_owned(), VALUE).await {
                eprintln!("a put failed after {:?}: {error}", begin.elapsed());
            }
            slowest = slowest.max(begin.elapsed());
        }
        Ok::<_, Failure>(slowest)
    };
    thread::scope(|scope| {
        let syncing = scope.spawn(|| slowest_sync(&is_done));
        let putting = scope.spawn(|| runtime()?.block_on(puts()));
        let begin = Instant::now();
        let work_time = work().map(|()| begin.elapsed());
        is_done.store(true, Relaxed);
        let slowest_put = putting
            .join()
            .map_err(|_| "the client that puts has panicked")??;
        Ok((
            work_time?,
            slowest_put,
            syncing
                .join()
                .map_err(|_| "the thread that syncs has panicked")??,
        ))
    })
}

/// Measures stalls of the machine: syncs a page on the members' disk every `SYNC_INTERVAL` until
/// `is_done`, and returns the highest latency.
fn slowest_sync(is_done: &AtomicBool) -> Result<Duration, Failure> {
    let file = tempfile::tempfile()?;
    let mut slowest = Duration::ZERO;
    file.write_all_at(VALUE, 0).and_then(|()| file.sync_all())?;
    while !is_done.load(Relaxed) {
        let begin = Instant::now();
        thread::sleep(SYNC_INTERVAL);
        file.write_all_at(VALUE, 0)
            .and_then(|()| file.sync_data())?;
        slowest = slowest.max(begin.elapsed().saturating_sub(SYNC_INTERVAL));
    }
    Ok(slowest)
}
