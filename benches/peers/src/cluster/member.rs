//! The process of one member. It executes the [`Request`]s of its parent.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_load::{OpenLoop, Outcome, Saturation, closed_loop};
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

use super::case::Case;
use super::{Options, System, openraft, ours, table};
use crate::Failure;
use crate::process::{requests, respond};

/// The interval at which a member looks for a new snapshot.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The configuration of a member.
#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) system: System,
    pub(super) case: Case,
    pub(super) id: u64,
    pub(super) addresses: BTreeMap<u64, SocketAddr>,
    pub(super) directory: PathBuf,
    pub(super) options: Options,
}

/// How a load sends its writes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Pace {
    /// As fast as possible with this median latency.
    Saturated(Duration),
    /// In a closed loop with this number of tasks.
    Callers(usize),
    /// In an open loop with this number of writes per second.
    Fixed(u32),
}

/// One run of writes. The measurement lasts for at least `duration`. Except with
/// [`Pace::Callers`], it also covers `writes_min`.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) pace: Pace,
    pub(super) warm_up: Duration,
    pub(super) duration: Duration,
    pub(super) writes_min: u64,
}

/// The result of a [`Load`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Figures {
    /// The number of all writes, including those of the warm-up.
    pub(super) writes: f64,
    pub(super) per_second: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
}

impl Figures {
    /// The figures of a run that has failed.
    pub(super) const MISSING: Self = Self {
        writes: f64::NAN,
        per_second: f64::NAN,
        p50_ms: f64::NAN,
        p99_ms: f64::NAN,
    };
}

/// A request of the parent process. `Display` encodes it.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Responds `true` if this member is the leader and has committed one more write.
    WriteIfLeader,
    /// Writes this many bytes.
    Preload(u64),
    /// Takes a snapshot.
    Snapshot,
    /// Responds with the number of snapshots that this member has completed.
    CountSnapshots,
    /// Responds with the number of commands that this member has applied on a thread.
    CountAppliedOnThread,
    /// Runs a load, and responds with its figures or its error, as JSON.
    Measure(Load),
    /// Responds with the digest of the local state.
    Digest,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

/// A running member of one of the systems.
pub(super) trait Member: Clone + Send + Sync + 'static {
    fn is_leader(&self) -> bool;

    /// Returns once `command` is committed, and applied on this member.
    fn write(self, command: Bytes) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Returns once a snapshot of the current state is durable.
    fn snapshot(&self) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Returns the last index of the newest durable snapshot, or 0.
    fn snapshot_index(&self) -> u64;

    async fn digest(&self) -> Result<(u64, u32), Failure>;
}

/// Runs a member until its standard input ends. `arguments` holds its `Setup` as JSON.
pub fn run(arguments: &[String]) -> Result<(), Failure> {
    let setup: Setup = serde_json::from_str(arguments.first().ok_or("a member needs its setup")?)?;
    let mut runtime = if setup.case.is_multi_thread() {
        Builder::new_multi_thread()
    } else {
        Builder::new_current_thread()
    };
    runtime.enable_all().build()?.block_on(async {
        if setup.system == System::Quorate {
            serve(ours::start(&setup).await?).await
        } else {
            serve(openraft::start(&setup).await?).await
        }
    })
}

async fn serve(member: impl Member) -> Result<(), Failure> {
    let mut requests = requests();
    let snapshots = Arc::new(AtomicU32::new(0));
    tokio::spawn(count_snapshots(member.clone(), snapshots.clone()));
    while let Some(request) = requests.recv().await {
        match serde_json::from_str(&request)? {
            Request::WriteIfLeader => {
                let write = timeout(Duration::from_secs(5), member.clone().write(Bytes::new()));
                respond(member.is_leader() && matches!(write.await, Ok(Ok(()))));
            }
            Request::Preload(bytes) => {
                let command = Bytes::from(vec![7; 64 << 10]);
                for _ in 0..bytes.div_ceil(128 * command.len() as u64) {
                    try_join_all((0..128).map(|_| member.clone().write(command.clone()))).await?;
                }
                respond("done");
            }
            Request::Snapshot => {
                member.snapshot().await?;
                respond("done");
            }
            Request::CountSnapshots => {
                // The count must include a snapshot that has just finished.
                sleep(2 * SNAPSHOT_POLL_INTERVAL).await;
                respond(snapshots.load(Relaxed));
            }
            Request::CountAppliedOnThread => respond(table::APPLIED_ON_THREAD.load(Relaxed)),
            Request::Measure(load) => {
                let figures = measure(&member, load).await;
                let figures = figures.map_err(|error| error.to_string());
                respond(serde_json::to_string(&figures)?);
            }
            Request::Digest => respond(format!("{:?}", member.digest().await?)),
        }
    }
    Ok(())
}

/// Increments `count` whenever `member` has a new snapshot.
async fn count_snapshots(member: impl Member, count: Arc<AtomicU32>) {
    let mut newest = member.snapshot_index();
    loop {
        sleep(SNAPSHOT_POLL_INTERVAL).await;
        let index = member.snapshot_index();
        count.fetch_add((index != newest).into(), Relaxed);
        newest = index;
    }
}

/// Runs `load`, and fails if a write fails.
async fn measure(member: &impl Member, load: Load) -> Result<Figures, Failure> {
    /// Numbers the writes of all runs.
    static WRITES: AtomicU64 = AtomicU64::new(0);
    let before = WRITES.load(Relaxed);
    let writes = || (WRITES.load(Relaxed) - before) as f64;
    let member = member.clone();
    let write = move || {
        let command = table::command(WRITES.fetch_add(1, Relaxed));
        member.clone().write(command)
    };
    let figures = |outcome: Outcome| Figures {
        writes: writes(),
        per_second: outcome.per_second,
        p50_ms: outcome.latency.ms_at(0.5),
        p99_ms: outcome.latency.ms_at(0.99),
    };
    match load.pace {
        Pace::Saturated(bound) => {
            let mut saturation = Saturation::new(load.duration, bound);
            saturation.warm_up = load.warm_up;
            saturation.requests_min = load.writes_min;
            Ok(figures(saturation.run(write).await?))
        }
        Pace::Callers(callers) => {
            let outcome = closed_loop(callers, load.duration, 1, move |_| write()).await?;
            Ok(figures(outcome))
        }
        Pace::Fixed(rate) => {
            let interval = Duration::from_secs(load.writes_min) / rate.max(1);
            let mut open_loop = OpenLoop::new(load.duration.max(interval));
            open_loop.warm_up = load.warm_up;
            open_loop.in_flight_max = 1 << 17;
            let step = open_loop.run(rate, write).await?;
            if step.errors + step.timeouts > 0 {
                return Err(format!("writes have failed: {step:?}").into());
            }
            Ok(Figures {
                writes: writes(),
                per_second: step.achieved_per_second,
                p50_ms: step.p50_ms,
                p99_ms: step.p99_ms,
            })
        }
    }
}
