//! Many keys of 1 kB: the memory that they take, and how long a put waits while all of them are listed.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::{Client, VALUE, put_all};
use crate::median::median;
use crate::rounds::rate;
use crate::servers::{Program, Servers};
use crate::{Effort, Failure, heading, runtime};

const LARGE_VALUE: &[u8] = &[7; 1000];
const WRITERS: usize = 256;

/// 16 bytes, all different, and in no order.
fn key(turn: usize) -> String {
    format!("{:016x}", (turn as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Prints the table. Each cluster is new, and has the machine to itself.
pub fn measure(programs: &[Program], effort: &Effort) -> Result<(), Failure> {
    println!("\n{} keys of 1 kB; memory is that of the member with the most:", rate(effort.keys as f64));
    heading(&[
        "server",
        "puts per second that fill it",
        "GB",
        "GB at the peak, lists included",
        "seconds for a list",
        "slowest put during the lists, ms",
        "in as much time without one",
    ]);
    programs.iter().try_for_each(|program| row(&Servers::cluster(program)?, effort))
}

fn row(servers: &Servers, effort: &Effort) -> Result<(), Failure> {
    let runtime = runtime()?;
    let writers = runtime.block_on(async { Client::many(&servers.leader().await?, WRITERS).await })?;
    let begin = Instant::now();
    runtime.block_on(put_all(writers, effort.keys, key, LARGE_VALUE))?;
    let filled = rate(effort.keys as f64 / begin.elapsed().as_secs_f64());
    servers.settle(effort.settling_max)?;
    let resident = servers.gigabytes("VmRSS:")?;
    let (mut seconds, mut during, mut without) = (Vec::new(), Duration::ZERO, Duration::ZERO);
    for _ in 0..effort.rounds {
        let url = runtime.block_on(servers.leader())?;
        let (time, slowest) = beside_puts(&url, || runtime.block_on(list(&url, effort.keys)))?;
        seconds.push(time.as_secs_f64());
        during = during.max(slowest);
        servers.settle(effort.settling_max)?;
        let wait = || {
            thread::sleep(time);
            Ok(())
        };
        without = without.max(beside_puts(&url, wait)?.1);
    }
    let (name, peak, seconds) = (servers.name, servers.gigabytes("VmHWM:")?, median(&seconds));
    let [during, without] = [during, without].map(|time| time.as_secs_f64() * 1e3);
    println!("| {name} | {filled} | {resident:.2} | {peak:.2} | {seconds:.1} | {during:.0} | {without:.0} |");
    Ok(())
}

/// Asks for everything in one message.
async fn list(url: &str, keys: usize) -> Result<(), Failure> {
    let listed = Client::connect(url).await?.range("\0".to_owned(), "\0").await?;
    if listed < keys { Err(format!("{listed} of {keys} keys were listed").into()) } else { Ok(()) }
}

/// How long the work takes, and the slowest put meanwhile. The client that puts has a thread and a connection of its own.
fn beside_puts(
    url: &str,
    work: impl FnOnce() -> Result<(), Failure>,
) -> Result<(Duration, Duration), Failure> {
    let is_done = AtomicBool::new(false);
    let puts = async || {
        let (client, mut slowest) = (Client::connect(url).await?, Duration::ZERO);
        while !is_done.load(Relaxed) {
            let begin = Instant::now();
            // A put that times out is a slow one, and no reason to give up the table.
            if let Err(error) = client.put("beside".to_owned(), VALUE).await {
                eprintln!("a put failed after {:?}: {error}", begin.elapsed());
            }
            slowest = slowest.max(begin.elapsed());
        }
        Ok::<_, Failure>(slowest)
    };
    thread::scope(|scope| {
        let (putting, begin) = (scope.spawn(|| runtime()?.block_on(puts())), Instant::now());
        let worked = work().map(|()| begin.elapsed());
        is_done.store(true, Relaxed);
        Ok((worked?, putting.join().map_err(|_| "the client that puts has panicked")??))
    })
}
