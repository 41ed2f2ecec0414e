//! [`Job`]: a request of the parent process to a child, and the parts that all children share.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate::Tcp;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate_load::closed_loop;
use quorate_test_base::Failure;
use quorate_test_base::benchmark_process::{requests, respond};
use serde::{Deserialize, Serialize};

pub(crate) const CLUSTER: &str = "bench";
pub(crate) const CLIENT_SECRET: &str = "the-secret-of-the-clients-of-the-benchmark";
const MEMBER_SECRET: &str = "the-secret-of-the-members-of-the-benchmark";

/// The IDs of the initial members. The first member leads a single group.
pub(crate) const MEMBERS: [u64; 3] = [1, 2, 3];
/// The ID of the process that runs the operator's commands, and the members that are added.
pub(crate) const SPARE: u64 = 4;
/// The ID of the process with the remote callers, on the first member's machine.
pub(crate) const CALLER: u64 = 5;

/// What the processes of a cluster run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Group,
    Partitions,
    Table,
    /// A single process without a node.
    References,
}

/// The configuration of a child process.
#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) kind: Kind,
    pub(crate) id: u64,
    pub(crate) is_multi_thread: bool,
    /// Whether the partitions are ranges, which can be split.
    pub(crate) has_ranges: bool,
    /// The addresses of the machines of the members, and of [`SPARE`].
    pub(crate) machines: [Ipv4Addr; 4],
    pub(crate) directory: PathBuf,
}

impl Setup {
    fn address(&self, id: u64, first_port: u64) -> String {
        let machine = self.machines[id.min(SPARE) as usize - 1];
        format!("{machine}:{}", first_port + id)
    }

    pub(crate) fn member_address(&self, id: u64) -> String {
        self.address(id, 7000)
    }

    pub(crate) fn client_address(&self, id: u64) -> String {
        self.address(id, 6400)
    }

    pub(crate) fn client_addresses(&self) -> [String; 3] {
        MEMBERS.map(|id| self.client_address(id))
    }

    /// Opens the member port of `id`.
    pub(crate) async fn transport(&self, id: u64) -> Result<Tcp, Failure> {
        let others = MEMBERS.into_iter().filter(|other| *other != id);
        let peers = others.chain([id]).map(|id| (id, self.member_address(id)));
        let transport = Tcp::bind(id, &peers.collect::<Vec<_>>()).await?;
        Ok(transport.with_secret(Secret::new(MEMBER_SECRET)?))
    }
}

pub(crate) fn client_secret() -> Result<Secret, Failure> {
    Ok(Secret::new(CLIENT_SECRET)?)
}

pub(crate) fn client_access() -> Result<ClientAccess, Failure> {
    Ok(ClientAccess::default().secret(Permission::Administer, client_secret()?))
}

/// The work of a [`Job`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// Waits until the cluster works, and makes the first member the leader of a single group.
    Settle,
    /// Writes a state of the job's size.
    Fill,
    /// Takes a snapshot of a single group.
    Snapshot,
    /// Responds with the numbers of applied commands and of their entries.
    Count,
    Propose,
    ProposeWithKey,
    Read,
    Deliver,
    DeliverBatches,
    Execute,
    ExecuteWithKey,
    Query,
    GatewayCommand,
    GatewayCommandWithKey,
    GatewayQuery,
    HostCommand,
    RemoteCommand,
    HostTransaction,
    RemoteTransaction,
    Add,
    Backup,
    Compare,
    Move,
    Split,
    SystemCalls,
    WriteSnapshot,
    WritePostcard,
    ReadSnapshot,
    ReadPostcard,
}

impl Operation {
    /// Returns the interface, and the unit that the figures count.
    pub(crate) const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Settle | Self::Fill | Self::Snapshot | Self::Count => ("", ""),
            Self::Propose => ("`Node`", "command"),
            Self::ProposeWithKey => ("`Node`", "command with a key"),
            Self::Read => ("`Node`", "read"),
            Self::Deliver => ("outbox", "event"),
            Self::DeliverBatches => ("outbox", "event in a batch"),
            Self::Execute => ("`Client`", "command"),
            Self::ExecuteWithKey => ("`Client`", "command with a key"),
            Self::Query => ("`Client`", "query"),
            Self::GatewayCommand => ("gateway", "command"),
            Self::GatewayCommandWithKey => ("gateway", "command with a key"),
            Self::GatewayQuery => ("gateway", "query"),
            Self::HostCommand => ("`Partitions`", "command"),
            Self::RemoteCommand => ("`RemotePartitions`", "command"),
            Self::HostTransaction => ("`Table`", "transaction"),
            Self::RemoteTransaction => ("remote `Table`", "transaction"),
            Self::Add => ("add a member", "MB"),
            Self::Backup => ("backup", "MB"),
            Self::Compare => ("compare", "MB"),
            Self::Move => ("move a replica", "MB"),
            Self::Split => ("split", "MB"),
            Self::SystemCalls => ("system calls alone", "command"),
            Self::WriteSnapshot => ("serde snapshot", "MB written"),
            Self::WritePostcard => ("plain postcard", "MB written"),
            Self::ReadSnapshot => ("serde snapshot", "MB read"),
            Self::ReadPostcard => ("plain postcard", "MB read"),
        }
    }

    /// Returns the ID of the process that runs the operation.
    pub(crate) const fn process(self) -> u64 {
        match self {
            Self::Execute
            | Self::ExecuteWithKey
            | Self::Query
            | Self::GatewayCommand
            | Self::GatewayCommandWithKey
            | Self::GatewayQuery
            | Self::RemoteCommand
            | Self::RemoteTransaction => CALLER,
            Self::Add | Self::Backup | Self::Compare => SPARE,
            _ => MEMBERS[0],
        }
    }

    /// Returns how many of the [figures](crate::cluster::FIGURES) the operation has.
    pub(crate) const fn figures(self) -> usize {
        match self {
            Self::WriteSnapshot | Self::WritePostcard | Self::ReadSnapshot | Self::ReadPostcard => {
                1
            }
            Self::Propose
            | Self::ProposeWithKey
            | Self::Execute
            | Self::ExecuteWithKey
            | Self::GatewayCommand
            | Self::GatewayCommandWithKey => 3,
            _ => 2,
        }
    }
}

/// A request to a child process.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) operation: Operation,
    /// The number of callers, or the megabytes of the state.
    pub(crate) load: usize,
    pub(crate) duration: Duration,
    pub(crate) round: usize,
}

/// The response to a [`Job`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Outcome {
    Done,
    /// This build lacks the operation.
    Unsupported,
    Counted {
        commands: u64,
        entries: u64,
    },
    Measured {
        /// The units of work, including those of the warm-up.
        units: f64,
        per_second: f64,
    },
}

impl Outcome {
    /// Returns the outcome of `units` of work that took `time`.
    pub(crate) fn of(units: f64, time: Duration) -> Self {
        Self::Measured {
            units,
            per_second: units / time.as_secs_f64(),
        }
    }
}

impl Job {
    /// Runs the job's callers in a closed loop. `request` gets `handle`, the number of its caller,
    /// and a number that is unique in this process.
    pub(crate) async fn call<H: Send + Sync + 'static, R>(
        self,
        handle: H,
        request: impl Fn(Arc<H>, usize, u64) -> R + Send + Sync + 'static,
    ) -> Result<Outcome, Failure>
    where
        R: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        /// The table has no latencies, so only one request in this many reads the clock.
        const TIMED: usize = 64;
        static REQUESTS: AtomicU64 = AtomicU64::new(0);
        let before = REQUESTS.load(Relaxed);
        let handle = Arc::new(handle);
        let numbered =
            move |caller| request(handle.clone(), caller, REQUESTS.fetch_add(1, Relaxed));
        let outcome = closed_loop(self.load, self.duration, TIMED, numbered).await?;
        Ok(Outcome::Measured {
            units: (REQUESTS.load(Relaxed) - before) as f64,
            per_second: outcome.per_second,
        })
    }

    /// Times `work` on a state of the job's size.
    pub(crate) async fn time(
        self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Outcome, Failure> {
        let begin = Instant::now();
        work.await?;
        Ok(Outcome::of(self.load as f64, begin.elapsed()))
    }
}

/// Executes the jobs of the parent process, until the standard input ends.
pub(crate) async fn serve(
    mut execute: impl AsyncFnMut(Job) -> Result<Outcome, Failure>,
) -> Result<(), Failure> {
    /// A job that hangs fails after this time, so that the other rows are still measured.
    const TIMEOUT: Duration = Duration::from_secs(90);
    let mut requests = requests();
    while let Some(request) = requests.recv().await {
        let job: Job = serde_json::from_str(&request)?;
        let outcome = tokio::time::timeout(TIMEOUT + 2 * job.duration, execute(job)).await;
        let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
        respond(serde_json::to_string(
            &outcome.map_err(|error| error.to_string()),
        )?);
    }
    Ok(())
}
