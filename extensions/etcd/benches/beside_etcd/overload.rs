//! Measures the goodput at the capacity and at ten times the capacity, and how quickly a member
//! refuses writes.
//!
//! The generator shares the processors with the servers, so a cause that costs no CPU time keeps
//! the capacity low: a sleep in the `apply` of the service on the library, and thin links between
//! the members of the other programs. Slow syncs would limit no rate, because writes share a sync.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_load::{Latency, OpenLoop, Table, closed_loop, rounds};
use quorate_lock::lock;
use quorate_network::{Link, Network};
use tokio::time::timeout;

use crate::cluster::ComparedCluster;
use crate::comparison::{Comparison, Figures};
use crate::options::Options;
use crate::program::{Kind, Program};
use crate::writer::{Refusals, Writer, wait_until_ready};
use crate::{Failure, REGION};

const APPLY_TIME: Duration = Duration::from_millis(10);
const LINK_MEGABITS: u32 = 12;
/// The memory limit of a further row of `quorate-etcd`, at which the overload exhausts its budgets.
const SMALL_MEMORY_BYTES: usize = 256 << 20;
/// Number of clients, each with a connection to the leader.
const CLIENTS: usize = 16;
/// The time after which a client abandons a write. It exceeds the timeouts of quorate's members, so
/// that their errors arrive.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The time over which a rate is measured.
const MEASURED_TIME: Duration = Duration::from_secs(2);
/// The time of overload before the measurement, in which the queues grow until writes time out.
const OVERLOAD_WARM_UP: Duration = Duration::from_secs(9);

const FIGURES: [&str; 6] = [
    "capacity, writes/s",
    "goodput at 1×, %",
    "goodput at 10×, %",
    "p50 of a refusal, ms",
    "p99 of a refusal, ms",
    "p99 of the generator's lag, ms",
];

/// Publishes a row for each program. Only a single cluster runs at a time.
pub fn measure(comparison: &mut Comparison<'_>) -> Result<(), Failure> {
    let options = comparison.options;
    let library = Program::library(options, APPLY_TIME)?;
    let small = Program {
        name: format!("quorate-etcd with {} MiB", SMALL_MEMORY_BYTES >> 20),
        memory_bytes: Some(SMALL_MEMORY_BYTES),
        ..comparison.programs[0].clone()
    };
    let mut table = Table::new("overload", &["server"]);
    let programs = [&library, &small].into_iter().chain(comparison.programs);
    for (_, program) in rounds(options.rounds.get(), programs) {
        let title = format!("overload: {}", program.name);
        let values = comparison.report(&title, FIGURES.len(), measure_round(program, options));
        for (figure, value) in FIGURES.into_iter().zip(values) {
            table.record(&[&program.name], figure, value);
        }
    }
    Ok(table.publish()?)
}

fn measure_round(program: &Program, options: &Options) -> Result<Figures, Failure> {
    let network = Network::new(3)?;
    let is_thin = program.kind != Kind::Library;
    network.set_all(Link {
        megabits_per_second: NonZeroU32::new(LINK_MEGABITS).filter(|_| is_thin),
        ..Link::with_round_trip(REGION)
    });
    let cluster = ComparedCluster::start(program, network)?;
    let leader = wait_until_ready(&cluster)?;
    let divisor = if options.short { 10 } else { 1 };
    let time = MEASURED_TIME / divisor;
    cluster.run_on(leader, async || {
        let refusals = Refusals::default();
        let mut writers = Vec::new();
        for _ in 0..CLIENTS {
            writers.push(Writer::connect(&cluster, &[leader], TIMEOUT, &refusals).await?);
        }
        let clients = Arc::new(Clients {
            writers,
            next_key: AtomicU64::new(1),
        });
        let shared = clients.clone();
        let capacity = closed_loop(CLIENTS, time, 1, move |_| shared.clone().write());
        let capacity = capacity.await?.per_second.max(1.0);
        let normal = offer(&clients, capacity, time / 4, time).await?;
        lock(&refusals).clear();
        let warm_up = OVERLOAD_WARM_UP / divisor;
        let overloaded = offer(&clients, 10.0 * capacity, warm_up, time).await?;
        let mut latency = Latency::default();
        lock(&refusals).iter().for_each(|it| latency.record(*it));
        let refusal_ms = |quantile| match latency.count() {
            0 => f64::NAN,
            _ => latency.ms_at(quantile),
        };
        Ok(vec![
            capacity,
            100.0 * normal.goodput / capacity,
            100.0 * overloaded.goodput / capacity,
            refusal_ms(0.5),
            refusal_ms(0.99),
            overloaded.send_lag_p99_ms,
        ])
    })
}

/// The clients of a cluster, which take turns.
struct Clients {
    writers: Vec<Writer>,
    next_key: AtomicU64,
}

impl Clients {
    async fn write(self: Arc<Self>) -> Result<(), Failure> {
        let key = self.next_key.fetch_add(1, Relaxed);
        timeout(TIMEOUT, self.writers[key as usize % CLIENTS].write(key)).await?
    }
}

/// The result of an open loop.
struct Outcome {
    /// The writes per second that were acknowledged within `TIMEOUT`.
    goodput: f64,
    send_lag_p99_ms: f64,
}

/// Sends `rate` writes per second. The goodput counts the responses that arrive in the `time` after
/// `warm_up`, whenever their writes were sent.
async fn offer(
    clients: &Arc<Clients>,
    rate: f64,
    warm_up: Duration,
    time: Duration,
) -> Result<Outcome, Failure> {
    let mut load = OpenLoop::new(warm_up + time);
    load.warm_up = Duration::ZERO;
    load.timeout = Duration::ZERO;
    load.in_flight_max = usize::MAX;
    let measured_from = Instant::now() + warm_up;
    let successes = Arc::new(AtomicU32::new(0));
    let send = || {
        let write = clients.clone().write();
        let successes = successes.clone();
        async move {
            write.await?;
            successes.fetch_add((Instant::now() >= measured_from).into(), Relaxed);
            Ok::<_, Failure>(())
        }
    };
    #[expect(clippy::cast_sign_loss, reason = "a rate is positive")]
    let step = load.run(rate as u32, send).await?;
    Ok(Outcome {
        goodput: f64::from(successes.load(Relaxed))
            / measured_from.elapsed().max(time).as_secs_f64(),
        send_lag_p99_ms: step.send_lag_p99_ms,
    })
}
