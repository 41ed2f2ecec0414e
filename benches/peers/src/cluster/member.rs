//! The process of one member. It executes the [`Request`]s of its parent.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_load::OpenLoop;
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::table::COMMAND_BYTES;
use super::{System, openraft, ours};
use crate::Failure;
use crate::process::{requests, respond};

/// The configuration of a member.
#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) system: System,
    pub(super) id: u64,
    pub(super) addresses: BTreeMap<u64, SocketAddr>,
    pub(super) directory: PathBuf,
    pub(super) threads: usize,
    pub(super) openraft_early_broadcast: bool,
}

/// A request of the parent process. `Display` encodes it.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Responds `true` if this member is the leader and has committed one more write.
    WriteIfLeader,
    /// Writes 256 MiB, after which quorate's log reuses its files.
    Preload,
    /// Responds at once, and takes a snapshot after this time.
    SnapshotAfter(Duration),
    /// Runs an open loop, and responds with the step as JSON.
    Step {
        rate: u32,
        warm_up: Duration,
        duration: Duration,
    },
    /// Waits for the requested snapshots, and responds with the digest of the local state.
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

    async fn digest(&self) -> Result<(u64, u32), Failure>;
}

/// Runs a member until its standard input ends. `arguments` holds its `Setup` as JSON.
pub fn run(arguments: &[String]) -> Result<(), Failure> {
    let setup: Setup = serde_json::from_str(arguments.first().ok_or("a member needs its setup")?)?;
    let mut runtime = if setup.threads > 1 {
        Builder::new_multi_thread()
    } else {
        Builder::new_current_thread()
    };
    runtime
        .worker_threads(setup.threads.max(1))
        .enable_all()
        .build()?
        .block_on(async {
            match setup.system {
                System::Quorate => serve(ours::start(&setup).await?).await,
                System::Openraft => serve(openraft::start(&setup).await?).await,
            }
        })
}

async fn serve(member: impl Member) -> Result<(), Failure> {
    let mut requests = requests();
    let mut snapshots = JoinSet::new();
    while let Some(request) = requests.recv().await {
        match serde_json::from_str(&request)? {
            Request::WriteIfLeader => {
                let write = timeout(Duration::from_secs(5), member.clone().write(Bytes::new()));
                respond(member.is_leader() && matches!(write.await, Ok(Ok(()))));
            }
            Request::Preload => {
                let command = Bytes::from(vec![7; 64 << 10]);
                for _ in 0..32 {
                    try_join_all((0..128).map(|_| member.clone().write(command.clone()))).await?;
                }
                respond("done");
            }
            Request::SnapshotAfter(time) => {
                let member = member.clone();
                snapshots.spawn(async move {
                    sleep(time).await;
                    member.snapshot().await
                });
                respond("started");
            }
            Request::Step {
                rate,
                warm_up,
                duration,
            } => {
                let mut load = OpenLoop::new(duration);
                (load.warm_up, load.timeout, load.in_flight_max) =
                    (warm_up, Duration::from_secs(2), 1 << 17);
                let mut number = 0_u64;
                let write = || {
                    number += 1;
                    member
                        .clone()
                        .write(number.to_le_bytes().repeat(COMMAND_BYTES / 8).into())
                };
                respond(serde_json::to_string(&load.run(rate, write).await?)?);
            }
            Request::Digest => {
                while let Some(snapshot) = snapshots.join_next().await {
                    snapshot??;
                }
                respond(format!("{:?}", member.digest().await?));
            }
        }
    }
    Ok(())
}
