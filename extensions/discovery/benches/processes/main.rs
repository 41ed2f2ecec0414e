//! Measures how long real processes take to discover each other over UDP, and to suspect a killed
//! process, at 10 % packet loss.
//!
//! `cargo bench -p quorate-discovery` starts 3, 5 and 50 machines in random order, each with a
//! node, TCP and a file log. `-- --machines 5 --rounds 1` shortens the run.

mod machine;
mod relay;

use std::thread::sleep;
use std::time::{Duration, SystemTime};

use quorate_test_base::Failure;
use quorate_test_base::benchmark_process::{self, Process, number};
use quorate_test_base::median::median;
use quorate_tests::ports::free_ports;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use relay::{Ports, Relay};

fn main() -> Result<(), Failure> {
    if let Some(arguments) = benchmark_process::arguments() {
        return machine::run(&arguments);
    }
    let only = number("--machines", 0)? as usize;
    let rounds = number("--rounds", 5)?;
    println!(
        "Seconds after the last start, and after the kill: median (longest) of {rounds} rounds\n"
    );
    println!(
        "| machines | each has found all | the cluster answers | each is a member that answers | the first suspects | all suspect |"
    );
    println!("|---|---|---|---|---|---|");
    for machines in if only == 0 {
        vec![3, 5, 50]
    } else {
        vec![only]
    } {
        let rounds = (0..rounds)
            .map(|seed| round(machines, seed))
            .collect::<Result<Vec<_>, _>>()?;
        let cell = |column: usize| {
            let seconds: Vec<f64> = rounds.iter().map(|round| round[column]).collect();
            format!(
                "{:.1} ({:.1})",
                median(&seconds),
                seconds.iter().copied().fold(0.0, f64::max)
            )
        };
        println!("| {machines} | {} |", [0, 1, 2, 3, 4].map(cell).join(" | "));
    }
    Ok(())
}

/// Returns the seconds since the Unix epoch, which are comparable between the processes of a host.
fn now() -> f64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs_f64()
}

/// Runs a single round, and returns the table's five columns in seconds.
fn round(machines: usize, seed: u64) -> Result<[f64; 5], Failure> {
    let directory = tempfile::tempdir()?;
    let mut rng = StdRng::seed_from_u64(seed);
    let mut ports: Vec<Ports> = (0..machines)
        .map(|_| free_ports())
        .map(|[private, public]| Ports { private, public })
        .collect();
    let _relay = Relay::start(&ports, seed)?;
    let seeds: Vec<String> = ports
        .iter()
        .take(3)
        .map(|it| format!("127.0.0.1:{}", it.public))
        .collect();
    ports.shuffle(&mut rng);
    let mut processes = Vec::new();
    let mut started = 0.0;
    for Ports { private, public } in ports {
        sleep(Duration::from_millis(
            rng.random_range(0..4000) / machines as u64,
        ));
        let data = directory
            .path()
            .join(private.to_string())
            .display()
            .to_string();
        started = now();
        processes.push(Process::start([
            machines.to_string(),
            private.to_string(),
            public.to_string(),
            seeds.join(","),
            data,
        ])?);
    }
    // Returns the earliest and the latest time of an event across all machines.
    let time_range_of = |processes: &mut Vec<Process>, event: &str| {
        let times = processes
            .iter_mut()
            .map(|process| Ok(process.ask(event)?.parse()?));
        let times = times.collect::<Result<Vec<f64>, Failure>>()?;
        Ok::<_, Failure>(
            [f64::min, f64::max].map(|extreme| times.iter().copied().fold(times[0], extreme)),
        )
    };
    let [_, found] = time_range_of(&mut processes, machine::FOUND)?;
    let [formed, read] = time_range_of(&mut processes, machine::READ)?;
    // Wait until no machine is suspected, so that the next suspicion is caused by the kill.
    time_range_of(&mut processes, machine::ALL_ALIVE)?;
    let killed = now();
    drop(processes.swap_remove(rng.random_range(0..machines)));
    let [first, last] = time_range_of(&mut processes, machine::SUSPECTED)?;
    if first < killed {
        eprintln!(
            "a machine was suspected before the kill, so this host is too busy; the round is repeated"
        );
        drop(processes);
        return round(machines, seed + 1000);
    }
    Ok([
        found - started,
        formed - started,
        read - started,
        first - killed,
        last - killed,
    ])
}
