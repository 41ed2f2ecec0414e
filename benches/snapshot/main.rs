//! Measures write latency and memory while a large state is snapshotted and sent to a new member.
//!
//! `cargo bench --bench snapshot` runs three members over TCP with files, each in its own process.
//! The state machine is the in-memory store of `extensions/kv`. The leader receives writes at a
//! fixed rate. Each round measures their p99 latency in three situations:
//!
//! 1. Nothing else runs.
//! 2. A plain file of the snapshot's size is transferred at the same rate, as a baseline.
//! 3. The leader takes a snapshot and sends it to a new member, which restores it.
//!
//! The output also has the sender's memory growth, the bytes overwritten during the snapshot, and
//! the receiver's memory beyond the state.
//!
//! Only the leader takes snapshots, because the members share one disk. The state has 64 MiB by
//! default. For 1 GiB, pass `-- --mebibytes 1024 --rate 64 --rounds 3`. `--rate` is in MiB/s, and 0
//! means no limit. `--value` is the size of a value in bytes.
//!
//! `--backup` measures a [backup](backup) of the leader instead, and `--archive` a continuous
//! [archive](archive).

mod archive;
mod backup;
mod cluster;
mod file_transfer;
mod load;
mod process;
mod state;

use benches::Failure;
use benches::median::median;
use benches::process::number;
use cluster::{SnapshotCluster, Transfer};
use state::State;

/// The parameters from the command line.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) state: State,
    pub(crate) bytes_per_second: Option<u64>,
    pub(crate) rounds: u64,
    pub(crate) writes_per_second: u64,
}

impl Plan {
    fn parse() -> Result<Self, Failure> {
        let rate = number("--rate", 32)?;
        Ok(Self {
            state: State::of_bytes(number("--mebibytes", 64)? << 20, number("--value", 256)?),
            bytes_per_second: (rate > 0).then_some(rate << 20),
            rounds: number("--rounds", 3)?.max(1),
            writes_per_second: number("--writes", 5_000)?,
        })
    }
}

fn main() -> Result<(), Failure> {
    match benches::process::arguments() {
        Some(arguments) => process::run(&arguments),
        None if std::env::args().any(|argument| argument == "--backup") => {
            backup::measure(&Plan::parse()?)
        }
        None if std::env::args().any(|argument| argument == "--archive") => {
            archive::measure(&Plan::parse()?)
        }
        None => measure(&Plan::parse()?),
    }
}

/// Runs the rounds, and prints the latencies and the memory of each.
fn measure(plan: &Plan) -> Result<(), Failure> {
    let directory = tempfile::tempdir()?;
    let mut cluster = SnapshotCluster::start(plan, directory.path())?;
    let rate = plan.bytes_per_second.map_or("no limit".to_owned(), |rate| {
        format!("{} MiB/s", rate >> 20)
    });
    println!(
        "a state of {} keys, {} MiB as a snapshot and {} MiB in memory; {rate}; {} writes/s of {} bytes, files synced",
        plan.state.keys,
        plan.state.bytes() >> 20,
        cluster.state_bytes >> 20,
        plan.writes_per_second,
        plan.state.value_bytes
    );
    let mut ratios = Vec::new();
    let mut sender_extra = 0_i64;
    let mut receiver_extra = 0_i64;
    for round in 0..plan.rounds {
        let idle = cluster.measure_idle()?;
        // Alternate the order, because the disk may still be busy with the first measurement when
        // the second begins.
        let (baseline, transfer) = if round % 2 == 0 {
            let transfer = cluster.measure_transfer(4 + round)?;
            (cluster.measure_baseline()?, transfer)
        } else {
            let baseline = cluster.measure_baseline()?;
            (baseline, cluster.measure_transfer(4 + round)?)
        };
        println!(
            "p99 {idle:.2} ms idle, {baseline} beside a plain file transfer, {} beside the snapshot",
            transfer.p99
        );
        let Transfer {
            p99,
            sender_before,
            sender_growth,
            overwritten,
            receiver,
            ..
        } = transfer;
        println!(
            "    the sender had {} MiB and grew by {} MiB, of which {} MiB overwritten; the receiver had {} MiB at most",
            sender_before >> 20,
            sender_growth >> 20,
            overwritten >> 20,
            receiver >> 20
        );
        sender_extra = sender_extra.max(sender_growth.cast_signed() - overwritten.cast_signed());
        receiver_extra =
            receiver_extra.max(receiver.cast_signed() - cluster.state_bytes.cast_signed());
        ratios.push(p99.whole / baseline.whole);
    }
    println!("ratios {ratios:.2?}, median {:.2}", median(&ratios));
    println!(
        "peak extra memory: sender {} MiB beyond the overwritten values, receiver {} MiB beyond the state",
        sender_extra >> 20,
        receiver_extra >> 20
    );
    let now = cluster.current_generation()?;
    println!(
        "generation {} before, {now} after; equal generations mean that there was no election",
        cluster.generation
    );
    Ok(())
}
