//! The life cycle of a server process: its runtime, its descriptors, and the order in which it
//! starts and stops.

use quorate_consensus_api::internal::Explanation;
use tokio::runtime::Builder;

use crate::signals::Termination;
use crate::systemd;

/// The stages of a server, which [`run`] calls in this order.
pub trait Daemon {
    /// Returns once the server accepts clients. A signal drops the future, so it must not block its
    /// thread.
    fn start(&mut self) -> impl Future<Output = Result<(), Explanation>>;

    /// Returns once the server cannot go on. A signal drops the future.
    fn serve(&mut self) -> impl Future<Output = Result<(), Explanation>>;

    /// Runs after a signal has ended [`serve`](Self::serve). A second signal drops the future.
    fn prepare_stop(&mut self) -> impl Future<Output = ()> {
        async {}
    }

    /// Stops whatever has started, also after a start that has failed or was dropped. Its error
    /// takes precedence, because the failure of a node is the likely cause of any other error.
    fn stop(self) -> impl Future<Output = Result<(), Explanation>>;
}

/// Starts `daemon`, notifies systemd, serves until SIGINT, SIGTERM or a failure, and stops it.
pub async fn run(mut daemon: impl Daemon) -> Result<(), Explanation> {
    let mut termination = Termination::new()?;
    let outcome = match termination.unless_requested(daemon.start()).await {
        Some(Ok(())) => {
            systemd::notify_ready();
            let served = termination.unless_requested(daemon.serve()).await;
            if served.is_none() {
                termination.unless_requested(daemon.prepare_stop()).await;
            }
            served
        }
        unfinished => unfinished,
    };
    daemon.stop().await.and(outcome.unwrap_or(Ok(())))
}

/// Runs `work` on a new `runtime` with I/O and timers. Does not wait for the runtime's blocking
/// threads afterwards, because one that reads a long log must not delay the exit.
pub fn block_on<T>(
    mut runtime: Builder,
    work: impl Future<Output = Result<T, Explanation>>,
) -> Result<T, Explanation> {
    let runtime = runtime.enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;
    let outcome = runtime.block_on(work);
    runtime.shutdown_background();
    outcome
}

/// Raises the limit of open files to its maximum, so that connections do not leave the log without
/// descriptors. Returns the limit, or `u64::MAX` if it is unknown.
pub fn raise_descriptor_limit() -> u64 {
    rlimit::increase_nofile_limit(u64::MAX).unwrap_or(u64::MAX)
}
