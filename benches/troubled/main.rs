//! Measures how three faulty members of seven affect the write throughput of the four healthy
//! members.
//!
//! `cargo bench --bench troubled` runs two clusters of processes, and loads them alternately. In the
//! baseline cluster, the three other members are down: nothing listens at their addresses. In the
//! faulty cluster, one member is paused by SIGSTOP, one member's connections are reset repeatedly,
//! and one member's address discards all data. `-- --rounds 3 --seconds 1` shortens the run.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use benches::Failure;
use benches::clients::{Figures, Load};
use benches::clusters::MeasuredEngine;
use benches::median::median;
use benches::member::{self, Member, Request};
use benches::process::{self, number};
use quorate_tests::ports::free_ports;
use quorate_tests::proxy::{Fault, Wire};
use tokio::time::sleep;

/// Number of healthy members, which is a quorum of seven. The next three constants are the ids of
/// the faulty members.
const HEALTHY: u64 = 4;
const PAUSED: u64 = 5;
const FLAPPING: u64 = 6;
const UNREACHABLE: u64 = 7;
const CLIENTS: usize = 64;
/// Lifetime of a flapping connection.
const FLAP_INTERVAL: Duration = Duration::from_millis(300);

fn main() -> Result<(), Failure> {
    if let Some(arguments) = process::arguments() {
        return member::run::<MeasuredEngine>(&arguments);
    }
    let rounds = number("--rounds", 7)?;
    let seconds = number("--seconds", 3)?;
    let directory = tempfile::tempdir()?;
    // The proxies run on this runtime.
    let runtime = tokio::runtime::Runtime::new()?;
    let _entered = runtime.enter();
    let mut baseline = TroubledCluster::start(&directory.path().join("healthy"), false)?;
    let mut faulty = TroubledCluster::start(&directory.path().join("troubled"), true)?;
    println!(
        "{CLIENTS} clients at the leader, 256 bytes, files synced; {seconds} s each, alternating"
    );
    println!("{:>14} {:>14} {:>7}", "absent/s", "troubled/s", "ratio");
    let mut ratios = Vec::new();
    for _ in 0..rounds {
        let baseline_rate = baseline.load(seconds)?;
        let faulty_rate = faulty.load(seconds)?;
        println!(
            "{baseline_rate:>14.0} {faulty_rate:>14.0} {:>7.2}",
            faulty_rate / baseline_rate
        );
        ratios.push(faulty_rate / baseline_rate);
    }
    println!("median ratio {:.2}", median(&ratios));
    for cluster in [&baseline, &faulty] {
        println!(
            "generation {} at the start, {} at the end; node {} leads",
            cluster.generation, cluster.latest_generation, cluster.leader
        );
    }
    Ok(())
}

/// Discards all data of `silent`, and resets the connections of `flapping` repeatedly.
async fn inject_faults(silent: Wire, flapping: Vec<Wire>) {
    silent.set(Fault::Silent);
    loop {
        for (fault, duration) in [
            (Fault::None, FLAP_INTERVAL),
            (Fault::Reset, FLAP_INTERVAL / 10),
        ] {
            flapping.iter().for_each(|wire| wire.set(fault));
            sleep(duration).await;
        }
    }
}

/// Runs closed-loop clients in the process of `member`, and returns the writes per second. Failed
/// writes are acceptable, because faults may cause an election.
fn load(member: &mut Member, clients: usize, seconds: u64) -> Result<f64, Failure> {
    let request = Request::Measure(Load::Clients(clients), Duration::from_secs(seconds));
    Ok(member.ask::<Figures>(request)?.per_second)
}

/// A cluster of seven members, of which the last three are down or faulty.
struct TroubledCluster {
    members: Vec<Member>,
    leader: u64,
    /// The leader's generation (term) before the first measurement.
    generation: String,
    /// The generation at the start of the latest measurement.
    latest_generation: String,
}

impl TroubledCluster {
    /// Starts seven members. Then injects the faults if `is_faulty` is true, and otherwise kills
    /// the last three members.
    fn start(directory: &Path, is_faulty: bool) -> Result<Self, Failure> {
        let addresses = free_ports::<{ UNREACHABLE as usize }>()
            .map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let proxy = |to: u64| Wire::to(addresses[to as usize - 1]);
        let silent = proxy(UNREACHABLE);
        let flapping: Vec<_> = (1..=FLAPPING).map(proxy).collect();
        let address = |from: u64, to: u64| match (from, to) {
            _ if !is_faulty || from == to => addresses[to as usize - 1],
            (_, UNREACHABLE) => silent.address(),
            (FLAPPING, _) | (_, FLAPPING) => flapping[to as usize - 1].address(),
            _ => addresses[to as usize - 1],
        };
        let start = |id: u64| {
            let peers: Vec<_> = (1..=UNREACHABLE).map(|to| (to, address(id, to))).collect();
            Member::start::<MeasuredEngine>(id, &directory.join(id.to_string()), &peers)
        };
        // All members bootstrap the cluster. The faults begin afterwards.
        let mut members = (1..=UNREACHABLE)
            .map(start)
            .collect::<Result<Vec<_>, _>>()?;
        members[0].leader()?;
        load(&mut members[0], 1, 1)?;
        if is_faulty {
            tokio::spawn(inject_faults(silent, flapping));
            members.truncate(FLAPPING as usize);
            let paused = members[PAUSED as usize - 1].process().to_string();
            Command::new("kill").args(["-STOP", &paused]).status()?;
        } else {
            members.truncate(HEALTHY as usize);
        }
        // Wait for an election, in case a faulty member was the leader.
        std::thread::sleep(Duration::from_secs(5));
        let (leader, generation) = members[0].leader()?;
        let latest_generation = generation.clone();
        Ok(Self {
            members,
            leader,
            generation,
            latest_generation,
        })
    }

    /// Loads the current leader for `seconds`, and returns the writes per second.
    fn load(&mut self, seconds: u64) -> Result<f64, Failure> {
        (self.leader, self.latest_generation) = self.members[0].leader()?;
        load(
            &mut self.members[self.leader as usize - 1],
            CLIENTS,
            seconds,
        )
    }
}
