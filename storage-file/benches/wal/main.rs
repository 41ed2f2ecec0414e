//! Benchmarks the log against raw writes and syncs on the same disk, in the same run.
//!
//! Run `cargo bench -p quorate-storage-file --bench wal`. `-- --seconds 1` sets the duration of
//! each row of a round, and `--dir` the directory. The log and the raw baseline alternate, and
//! medians are reported.

#![allow(
    clippy::unwrap_used,
    reason = "a benchmark that cannot continue panics"
)]

mod clock;
mod harness;
mod raw;
mod reopen;
mod writers;

use std::path::{Path, PathBuf};

use clap::Parser;

/// Benchmarks the file log.
#[derive(Parser)]
struct Arguments {
    /// Duration of each row of each round, in seconds.
    #[arg(long, default_value_t = 0.5)]
    seconds: f64,
    /// Number of rounds.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Batch sizes of the single writer, in entries.
    #[arg(long, num_args = 1.., default_values_t = [1, 16, 256])]
    batches: Vec<u64>,
    /// Directory to write in. Defaults to the temporary directory.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Size in MiB of the logs for the reopen benchmark. Zero skips that benchmark.
    #[arg(long, default_value_t = 1024)]
    reopened: u64,
    /// Skip the write benchmarks.
    #[arg(long)]
    only_reopened: bool,
    /// Passed by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() {
    let arguments = Arguments::parse();
    let dir = match &arguments.dir {
        Some(dir) => tempfile::tempdir_in(dir),
        None => tempfile::tempdir(),
    };
    let dir = dir.unwrap();
    if !arguments.only_reopened {
        one_writer(dir.path(), &arguments);
        many_writers(dir.path(), &arguments);
    }
    if arguments.reopened > 0 {
        println!(
            "\n| opened again | plain read, s | open, s | ratio | memory it keeps |\n|---|---|---|---|---|"
        );
        for payload in [16, 256] {
            reopen::measure(
                &dir.path().join("reopened"),
                payload,
                arguments.reopened << 20,
                arguments.rounds,
            );
        }
    }
}

/// Prints the throughput of a single writer for each batch size, next to the raw baseline.
fn one_writer(dir: &Path, arguments: &Arguments) {
    println!(
        "| one writer, 256 bytes | raw write + fdatasync per second | log, the writer waits, per second | ratio | \
         log, a task waits, per second | ratio | log, pipelined, per second | ratio |\n\
         |---|---|---|---|---|---|---|---|"
    );
    for batch in arguments.batches.iter().copied() {
        let mut columns: [Vec<f64>; 4] = Default::default();
        let bytes = writers::batch_bytes(batch, 256);
        let mut log = writers::SingleWriter::new(&dir.join(format!("log-{batch}")), batch);
        let mut raw = raw::Raw::new(
            &dir.join(format!("raw-{batch}")),
            bytes,
            writers::BatchSource::new(batch),
        );
        for _ in 0..arguments.rounds {
            // Alternate in 10 short intervals, so that latency spikes of the disk affect all
            // variants.
            let time = arguments.seconds / 10.0;
            let mut counts = [0.0; 4];
            for _ in 0..10 {
                counts[0] += raw.per_second(time);
                counts[1] += log.per_second(time, 0);
                counts[2] += log.per_second(time, 1);
                counts[3] += log.per_second(time, 2);
            }
            columns
                .iter_mut()
                .zip(counts)
                .for_each(|(column, count)| column.push(count / 10.0));
        }
        let [raws, log_columns @ ..] = columns;
        print!("| batches of {batch} | {:.0} |", median(raws.clone()));
        for logs in log_columns {
            let ratio = median(logs.iter().zip(&raws).map(|(log, raw)| log / raw).collect());
            print!(" {:.0} | {ratio:.2} |", median(logs));
        }
        println!();
    }
}

/// Prints the appends per sync that group commit achieves with concurrent writers.
fn many_writers(dir: &Path, arguments: &Arguments) {
    println!(
        "\n| writers at once, 256 bytes | appends per second | syncs per second | appends per sync |\n|---|---|---|---|"
    );
    for count in [16, 64] {
        let mut appends = Vec::new();
        let mut syncs = Vec::new();
        for round in 0..arguments.rounds {
            let path = dir.join(format!("many-{count}-{round}"));
            let (append, sync) = writers::measure_many_writers(&path, count, arguments.seconds);
            appends.push(append);
            syncs.push(sync);
        }
        let appends = median(appends);
        let syncs = median(syncs);
        println!(
            "| {count} | {appends:.0} | {syncs:.0} | {:.1} |",
            appends / syncs
        );
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
