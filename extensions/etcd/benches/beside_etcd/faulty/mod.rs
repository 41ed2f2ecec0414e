//! Measures what clients notice of one faulty member of three.
//!
//! The writers run in a closed loop on a distant host, so the round trip limits their rate, and the
//! processors are mostly idle. A member that stops working then raises no throughput by freeing a
//! processor. For the same reason, the clusters of all programs can run at the same time. Each
//! member has a tmpfs, so the clusters share no disk.

mod fault;
mod timeline;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{iter, panic, thread};

use clap::ValueEnum;
use quorate::config::ClientConfig;
use quorate_load::{Table, rounds};
use quorate_lock::lock;
use quorate_network::Link;
use tokio::runtime::Builder;

use crate::cluster::{ComparedCluster, uniform_network};
use crate::comparison::{Comparison, Figures};
use crate::options::Options;
use crate::program::{Kind, Program};
use crate::requests::Role;
use crate::writer::{Refusals, Writer, retry_at, wait_until_ready};
use crate::{Failure, REGION};
pub use fault::Fault;
use timeline::Timeline;

const MEMBERS: usize = 3;
const CLIENT_HOST: usize = MEMBERS;
const CLIENT_ROUND_TRIP: Duration = Duration::from_millis(50);
/// Number of concurrent writers of each client.
const WRITERS: usize = 4;
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of a member's tmpfs. Each program preallocates 128 MiB for its log.
const DISK_BYTES: u64 = 256 << 20;
/// The time in which the writers connect, and TCP leaves slow start.
const WARM_UP: Duration = Duration::from_secs(1);
const HEALTHY_TIME: Duration = Duration::from_secs(2);
/// The clients and the figures of the summary. These clients show what the cluster itself does.
const SUMMARY_POLICIES: [&str; 2] = [DEFAULT_POLICY, HEALTHY_POLICY];
const SUMMARY_FIGURES: [&str; 2] = [Timeline::FIGURES[0], Timeline::FIGURES[2]];
const DEFAULT_POLICY: &str = "default";
const HEALTHY_POLICY: &str = "healthy members";

/// The configuration of a client.
struct Policy {
    name: &'static str,
    attempt_timeout: Duration,
    knows_faulty_member: bool,
}

/// Returns the policies of the two clients that write to a cluster at the same time.
fn policies(kind: Kind) -> [Policy; 2] {
    let policy = |name, attempt_timeout, knows_faulty_member| Policy {
        name,
        attempt_timeout,
        knows_faulty_member,
    };
    if kind == Kind::Library {
        [
            policy(
                DEFAULT_POLICY,
                ClientConfig::default().attempt_timeout,
                true,
            ),
            policy("attempts of 1 s", SHORT_TIMEOUT, true),
        ]
    } else {
        [
            policy("all members", SHORT_TIMEOUT, true),
            policy(HEALTHY_POLICY, SHORT_TIMEOUT, false),
        ]
    }
}

/// The result of one cluster in one round.
struct Round {
    /// The figures of each policy.
    figures: [Figures; 2],
    /// The effect of the fault on its member.
    effect: String,
}

/// Publishes the table of all chosen faults and roles, and its summary for the manual.
pub fn measure(comparison: &mut Comparison<'_>) -> Result<(), Failure> {
    let options = comparison.options;
    let library = Program::library(options, Duration::ZERO)?;
    let mut table = Table::new("faulty", &["fault", "member", "server", "client"]);
    let mut summary = Table::new("faulty-leader", &["fault", "server"]);
    let with_roles = |&fault| options.roles.iter().map(move |&role| (fault, role));
    let cases = options.faults.iter().flat_map(with_roles);
    for (_, (fault, role)) in rounds(options.rounds.get(), cases) {
        let programs = iter::once(&library).chain(comparison.programs);
        let programs: Vec<_> = programs.filter(|it| fault.applies_to(it.kind)).collect();
        let results = measure_round(&programs, fault, role, options);
        for (program, result) in iter::zip(programs, results) {
            let labels = [&label(&fault), &label(&role), program.name.as_str()];
            let title = labels.join(", ");
            let Some(result) = result.transpose() else {
                eprintln!("{title}: skipped, because this machine cannot inject the fault");
                continue;
            };
            let result = result.map(|round| {
                eprintln!("{title}: the faulty member {}", round.effect);
                round.figures.concat()
            });
            let count = Timeline::FIGURES.len();
            let policies = policies(program.kind);
            let values = comparison.report(&title, policies.len() * count, result);
            for (policy, values) in iter::zip(policies, values.chunks(count)) {
                let row = [&labels[..], &[policy.name]].concat();
                for (figure, value) in iter::zip(Timeline::FIGURES, values) {
                    table.record(&row, figure, *value);
                    if matches!(role, Role::Leader)
                        && SUMMARY_POLICIES.contains(&policy.name)
                        && SUMMARY_FIGURES.contains(&figure)
                    {
                        summary.record(&[labels[0], labels[2]], figure, *value);
                    }
                }
            }
        }
    }
    table.publish()?;
    Ok(summary.publish()?)
}

/// Returns the name of `value` on the command line, with spaces between its words.
fn label(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map_or_default(|it| it.get_name().replace('-', " "))
}

/// Measures a new cluster of each program. No measurement begins while a cluster is starting.
fn measure_round(
    programs: &[&Program],
    fault: Fault,
    role: Role,
    options: &Options,
) -> Vec<Result<Option<Round>, Failure>> {
    let clusters = in_parallel(programs, |program| start(program));
    in_parallel(&clusters, |cluster| {
        let cluster = cluster.as_ref().map_err(ToString::to_string)?;
        let measure = || measure_cluster(cluster, fault, role, options);
        cluster.network.run_on(CLIENT_HOST, measure)?
    })
}

/// Calls `work` for each item in a thread of its own.
fn in_parallel<I: Sync, T: Send>(items: &[I], work: impl Fn(&I) -> T + Sync) -> Vec<T> {
    let work = &work;
    thread::scope(|scope| {
        let spawn = |item| scope.spawn(move || work(item));
        let threads: Vec<_> = items.iter().map(spawn).collect();
        let results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results
            .map(|result| result.unwrap_or_else(|payload| panic::resume_unwind(payload)))
            .collect()
    })
}

fn start(program: &Program) -> Result<ComparedCluster, Failure> {
    let network = uniform_network(MEMBERS + 1, REGION)?;
    for host in 0..MEMBERS {
        network.set_between(CLIENT_HOST, host, Link::with_round_trip(CLIENT_ROUND_TRIP));
    }
    let cluster = ComparedCluster::start_with(program, network, MEMBERS, Some(DISK_BYTES))?;
    wait_until_ready(&cluster)?;
    Ok(cluster)
}

/// Writes before and during the fault, and checks the result. Must run on `CLIENT_HOST`. Returns
/// `None` if this machine cannot inject the fault.
fn measure_cluster(
    cluster: &ComparedCluster,
    fault: Fault,
    role: Role,
    options: &Options,
) -> Result<Option<Round>, Failure> {
    let leader = cluster.leader()?;
    let victim = match role {
        Role::Leader => leader,
        Role::Follower => cluster.follower_of(leader),
    };
    // The writers need a thread of their own, because the injection blocks.
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let timelines = runtime.block_on(spawn_writers(cluster, victim))?;
    thread::sleep(WARM_UP);
    let began = Instant::now();
    thread::sleep(HEALTHY_TIME.min(options.fault_seconds));
    if cluster.leader()? != leader {
        return Err("the leader changed before the fault".into());
    }
    let healthy = began..Instant::now();
    let Some(injected) = fault.inject(cluster, victim) else {
        return Ok(None);
    };
    let faulty = injected.began..injected.began + options.fault_seconds;
    thread::sleep(options.fault_seconds);
    drop(runtime);

    let mut acknowledged = BTreeSet::new();
    for timeline in &timelines {
        acknowledged.extend(lock(timeline).successes.iter().map(|(_, key)| *key));
    }
    let effect = match injected.effect(&acknowledged) {
        Some(effect) => effect,
        None if options.short => "shows no effect yet".to_owned(),
        None => return Err("the fault had no effect on its member".into()),
    };
    drop(injected);
    for host in (0..MEMBERS).filter(|host| *host != victim) {
        let keys = retry_at(cluster, host, async |writer| writer.keys(false).await)?;
        let missing = acknowledged.difference(&keys).count();
        if missing > 0 {
            return Err(format!("member {host} lacks {missing} acknowledged writes").into());
        }
    }
    let figures = timelines.map(|timeline| lock(&timeline).figures(&healthy, &faulty));
    Ok(Some(Round { figures, effect }))
}

/// Spawns the writers of each policy. Every write has a new key.
async fn spawn_writers(
    cluster: &ComparedCluster,
    victim: usize,
) -> Result<[Arc<Mutex<Timeline>>; 2], Failure> {
    let timelines: [Arc<Mutex<Timeline>>; 2] = Default::default();
    let next_key = Arc::new(AtomicU64::new(1));
    for (policy, timeline) in iter::zip(policies(cluster.program.kind), &timelines) {
        let hosts: Vec<_> = (0..MEMBERS)
            .filter(|host| policy.knows_faulty_member || *host != victim)
            .collect();
        let refusals = Refusals::default();
        let writer = Writer::connect(cluster, &hosts, policy.attempt_timeout, &refusals).await?;
        for _ in 0..WRITERS {
            tokio::spawn(write(writer.clone(), next_key.clone(), timeline.clone()));
        }
    }
    Ok(timelines)
}

async fn write(writer: Writer, next_key: Arc<AtomicU64>, timeline: Arc<Mutex<Timeline>>) {
    loop {
        let key = next_key.fetch_add(1, Relaxed);
        match writer.write(key).await {
            Ok(()) => lock(&timeline).successes.push((Instant::now(), key)),
            Err(_) => lock(&timeline).failures.push(Instant::now()),
        }
    }
}
