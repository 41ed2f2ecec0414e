//! Compares 3 members of `quorate-etcd` with 3 members of etcd and with a no-op server (the ceiling), using the same clients.
//!
//! ```text
//! cargo bench -p quorate-etcd --profile release     the program as `cargo install` builds it
//!     -- --etcd PROGRAM           the etcd binary; its column is omitted if etcd is not installed
//!        --engine raft            the engine of quorate-etcd
//!        --only requests          or latency, watchers, list
//!        --rounds 5 --seconds 2   for each row of requests
//!        --clients 1,64,256
//!        --watchers 1000 --puts 1000 --keys 1000000
//!        --short                  a smoke test with small sizes
//! ```

#![allow(unreachable_pub, reason = "nothing in a program is reached from outside")]
#![allow(clippy::cast_precision_loss, reason = "figures for people")]

#[path = "../../src/server/buffered_stream.rs"]
mod buffered_stream;
mod ceiling;
mod client;
mod list;
#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "../../../../benches/shared/load.rs"]
mod load;
mod majority;
#[path = "../../../../benches/shared/median.rs"]
mod median;
#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "../../../../benches/shared/process.rs"]
mod process;
mod requests;
#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "../../../../benches/peers/src/rounds.rs"]
mod rounds;
mod servers;
mod watchers;

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use tokio::runtime::{Builder, Runtime};

use majority::Majority;
use servers::{Program, Servers};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Sizes and durations of the measurements, from the command line.
struct Parameters {
    rounds: usize,
    /// Duration of each request measurement.
    time: Duration,
    clients: Vec<usize>,
    watchers: usize,
    /// Number of puts that each watcher receives.
    puts: usize,
    /// Number of keys in the list measurement.
    keys: usize,
    /// Maximum time to wait for the servers to become idle between measurements.
    settle_timeout: Duration,
}

impl Parameters {
    fn read() -> Result<Self, Failure> {
        let is_short = env::args().any(|argument| argument == "--short");
        let option = |name, full: &str, short: &str| {
            option_value(name).unwrap_or_else(|| if is_short { short } else { full }.to_owned())
        };
        Ok(Self {
            rounds: option("--rounds", "5", "1").parse()?,
            time: Duration::try_from_secs_f64(option("--seconds", "2", "0.2").parse()?)?,
            clients: option("--clients", "1,64,256", "1,32")
                .split(',')
                .map(str::parse)
                .collect::<Result<_, _>>()?,
            watchers: option("--watchers", "1000", "20").parse()?,
            puts: option("--puts", "1000", "50").parse()?,
            keys: option("--keys", "1000000", "500").parse()?,
            settle_timeout: Duration::from_secs(if is_short { 0 } else { 60 }),
        })
    }
}

/// Returns the value of the command-line option `name`.
fn option_value(name: &str) -> Option<String> {
    env::args().skip_while(|argument| argument != name).nth(1)
}

fn runtime() -> Result<Runtime, Failure> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// Returns the programs to compare: `quorate-etcd`, and etcd if it is installed.
fn programs() -> Result<Vec<Program>, Failure> {
    let engine = format!("--engine={}", option_value("--engine").unwrap_or_else(|| "raft".to_owned()));
    let ours = env!("CARGO_BIN_EXE_quorate-etcd").to_owned();
    let mut programs = vec![Program { name: "quorate-etcd", path: ours, flag: engine }];
    let path = option_value("--etcd").unwrap_or_else(|| "etcd".to_owned());
    match Command::new(&path).arg("--version").output() {
        Ok(version) => {
            println!("{}", String::from_utf8_lossy(&version.stdout).lines().next().unwrap_or_default());
            // etcd's default quota would reject writes before the last key.
            programs.push(Program {
                name: "etcd",
                path,
                flag: format!("--quota-backend-bytes={}", 8_u64 << 30),
            });
        }
        Err(error) if option_value("--etcd").is_some() => return Err(format!("{path}: {error}").into()),
        Err(_) => println!("etcd is not installed: the comparison with it is skipped"),
    }
    Ok(programs)
}

/// Prints the header of a Markdown table.
fn heading(columns: &[&str]) {
    println!("\n| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()));
}

/// Prints a table header with a column for each server, and a column for the ratio of the first server to each other server.
fn heading_with_ratios(first: &[&str], servers: &[&str]) {
    let ratios: Vec<_> = servers[1..].iter().map(|name| format!("relative to {name}")).collect();
    heading(&[first, servers, &ratios.iter().map(String::as_str).collect::<Vec<_>>()].concat());
}

fn machine() -> Result<String, Failure> {
    let processors = fs::read_to_string("/proc/cpuinfo")?;
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let (cores, kernel) =
        (thread::available_parallelism()?, fs::read_to_string("/proc/sys/kernel/osrelease")?);
    Ok(format!("{cores} cores ({}), Linux {}", model.unwrap_or_default().1, kernel.trim()))
}

fn main() -> Result<(), Failure> {
    if let Some(arguments) = process::arguments() {
        let majority = match &arguments[..] {
            [directory] => return Ok(majority::follow(Path::new(directory))?),
            [directory, follower_port] => Some(Majority::connect(follower_port, Path::new(directory))?),
            _ => None,
        };
        return runtime()?.block_on(ceiling::serve(majority));
    }
    let (parameters, only) = (Parameters::read()?, option_value("--only"));
    if only.as_ref().is_some_and(|only| !["requests", "latency", "watchers", "list"].contains(&only.as_str()))
    {
        return Err("--only: write requests, latency, watchers or list".into());
    }
    let is_chosen = |part: &str| only.as_ref().is_none_or(|only| only == part);
    println!("{}", machine()?);
    let programs = programs()?;
    if is_chosen("requests") || is_chosen("watchers") {
        let mut all = programs.iter().map(Servers::cluster).collect::<Result<Vec<_>, _>>()?;
        all.push(Servers::ceiling()?);
        if is_chosen("requests") {
            requests::measure(&all, &parameters)?;
        }
        if is_chosen("watchers") {
            watchers::measure(&all, &parameters)?;
        }
    }
    if is_chosen("latency") {
        let mut all = programs.iter().map(Servers::cluster).collect::<Result<Vec<_>, _>>()?;
        all.push(Servers::synced_ceiling()?);
        requests::measure_sequential_puts(&all, &parameters)?;
    }
    if is_chosen("list") {
        list::measure(&programs, &parameters)?;
    }
    Ok(())
}
