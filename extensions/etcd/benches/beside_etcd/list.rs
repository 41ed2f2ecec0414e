//! Measures the memory for many keys of 1 kB, and the latency of puts while all keys are listed.

use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::{Client, VALUE, put_all};
use crate::cluster::{Cluster, uniform_network};
use crate::options::Options;
use crate::program::Program;
use crate::table::{heading, median};
use crate::{Failure, RACK, runtime};

const LARGE_VALUE: &[u8] = &[7; 1000];
const WRITERS: usize = 256;
const SYNC_INTERVAL: Duration = Duration::from_millis(5);

/// Returns a distinct pseudo-random key of 16 bytes for each `index`.
fn key(index: usize) -> String {
    format!(
        "{:016x}",
        (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    )
}

/// Prints the result table. Each program gets a new cluster, and only a single cluster runs at a
/// time.
pub fn measure(programs: &[Program], options: &Options) -> Result<(), Failure> {
    println!(
        "\n{} keys of 1 kB; memory is that of the member with the most:",
        options.keys
    );
    heading(&[
        "server",
        "puts per second while filling",
        "GB",
        "GB at the peak, lists included",
        "seconds for a list",
        "slowest put during each list, ms",
        "slowest sync of a plain file meanwhile",
        "slowest put in as much time without a list",
    ]);
    programs.iter().try_for_each(|program| {
        let cluster = Cluster::start(program, uniform_network(3, RACK)?)?;
        let leader = cluster.leader()?;
        cluster.network.run_on(leader, || {
            print_row(&cluster, &cluster.client_url(leader), options)
        })?
    })
}

fn print_row(cluster: &Cluster, url: &str, options: &Options) -> Result<(), Failure> {
    let runtime = runtime()?;
    let writers = runtime.block_on(Client::many(url, WRITERS))?;
    let begin = Instant::now();
    runtime.block_on(put_all(writers, options.keys, key, LARGE_VALUE))?;
    let fill_rate = options.keys as f64 / begin.elapsed().as_secs_f64();
    cluster.settle()?;
    let resident = cluster.gigabytes("VmRSS:")?;
    let mut seconds = Vec::new();
    let mut put_latencies = Vec::new();
    let mut sync_latencies = Vec::new();
    let mut baseline_latencies = Vec::new();
    for _ in 0..options.rounds.get() {
        let (time, slowest_put, slowest_sync) =
            with_concurrent_puts(url, || runtime.block_on(list(url, options.keys)))?;
        seconds.push(time.as_secs_f64());
        put_latencies.push(slowest_put);
        sync_latencies.push(slowest_sync);
        cluster.settle()?;
        let wait = || {
            thread::sleep(time);
            Ok(())
        };
        baseline_latencies.push(with_concurrent_puts(url, wait)?.1);
    }
    let name = &cluster.program.name;
    let peak = cluster.gigabytes("VmHWM:")?;
    let seconds = median(&seconds);
    let [put_latencies, sync_latencies, baseline_latencies] =
        [put_latencies, sync_latencies, baseline_latencies].map(|times| {
            times
                .iter()
                .map(|time| time.as_millis().to_string())
                .collect::<Vec<_>>()
                .join(" / ")
        });
    println!(
        "| {name} | {fill_rate:.0} | {resident:.2} | {peak:.2} | {seconds:.1} | {put_latencies} | {sync_latencies} | {baseline_latencies} |"
    );
    Ok(())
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
