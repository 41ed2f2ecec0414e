//! [`HostReadiness`]: the result of `/ready` on a host with partitions.
//!
//! A host routes requests to all partitions. If a fault of one partition made every host unready, a
//! load balancer would cut off the other partitions too.

use std::time::Duration;

use quorate_consensus_api::health::ProblemKind;
use quorate_partitions::internal::{map_replica, replica_fault};
use quorate_partitions::{Error, Partition, Partitions};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Time for which a probe waits for replicas that are about to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before the replicas are checked again after an error.
const BACKOFF: Duration = Duration::from_secs(1);

/// A host is ready from the time that its replicas have caught up, unless it has a fault itself.
pub(crate) struct HostReadiness<S: Partition> {
    partitions: Partitions<S>,
    has_caught_up: watch::Receiver<bool>,
    /// The task that waits for the replicas. Dropping the set aborts it.
    _task: JoinSet<()>,
}

impl<S: Partition> HostReadiness<S> {
    /// Starts to follow the replicas of `partitions`, on the current runtime.
    pub(crate) fn start(partitions: &Partitions<S>) -> Self {
        let (sender, has_caught_up) = watch::channel(false);
        let followed = partitions.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                match catch_up(&followed).await {
                    Ok(()) => break,
                    Err(Error::Stopped) => return,
                    Err(_) => sleep(BACKOFF).await,
                }
            }
            sender.send_replace(true);
        });
        Self {
            partitions: partitions.clone(),
            has_caught_up,
            _task: task,
        }
    }

    /// Fails with the reason why the host is not ready.
    pub(crate) async fn check(&self) -> Result<(), String> {
        let report = map_replica(&self.partitions).health_report().await;
        let report = report.map_err(|error| error.to_string())?;
        if let Some(problem) = report.problem(ProblemKind::DiskFull) {
            return Err(problem.to_string());
        }
        if let Some(fault) = replica_fault(&self.partitions) {
            return Err(fault);
        }
        let mut has_caught_up = self.has_caught_up.clone();
        match timeout(CATCH_UP_TIMEOUT, has_caught_up.wait_for(|it| *it)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err("the replicas of this host have not caught up since its start".to_owned()),
        }
    }
}

async fn catch_up<S: Partition>(partitions: &Partitions<S>) -> Result<(), Error> {
    partitions.ready().await?;
    partitions.caught_up().await
}
