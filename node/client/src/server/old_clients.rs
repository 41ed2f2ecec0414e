//! [`OldClients`]: tracks the clients that use the handshake of release 0.1.3, whose secret
//! encrypts nothing.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_lock::lock;
use tokio::time::{Instant, sleep};

/// Interval at which the connection of an old client is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which the problem outlasts a connection, so that monitoring sees short connections.
const REPORT_DURATION: Duration = Duration::from_mins(10);

/// The latest connection of an old client to a listener.
#[derive(Default, Debug)]
pub(crate) struct OldClients(Mutex<Option<(Option<SocketAddr>, Instant)>>);

impl OldClients {
    /// Tracks the connection of an old client, and returns once `are_accepted` is false. That
    /// happens if a node that waits to join has first heard from another cluster.
    pub(crate) async fn track(&self, from: Option<SocketAddr>, are_accepted: impl Fn() -> bool) {
        while are_accepted() {
            *lock(&self.0) = Some((from, Instant::now()));
            sleep(CHECK_INTERVAL).await;
        }
        *lock(&self.0) = None;
    }

    /// Returns the health problem, if an old client was connected recently.
    pub(crate) fn condition(&self) -> Option<Condition> {
        let (from, _) = lock(&self.0).filter(|(_, at)| at.elapsed() < REPORT_DURATION)?;
        let place = from.map_or_default(|from| format!(" at {}", from.ip()));
        Some(Condition::warning(
            ProblemKind::OldClient,
            format!("a client{place} runs quorate 0.1.3, whose secret encrypts nothing"),
            "upgrade all clients, and then restart one member at a time with --refuse-old-clients or ClientAccess::refuse_old_clients",
        ))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn problem_lasts_during_connection_and_for_some_time_afterwards() {
        let clients = OldClients::default();
        assert_eq!(clients.condition(), None);
        let connection = clients.track("10.0.0.9:51724".parse().ok(), || true);
        timeout(2 * REPORT_DURATION, connection).await.unwrap_err();
        assert!(clients.condition().unwrap().cause.contains("at 10.0.0.9 "));
        sleep(REPORT_DURATION).await;
        assert_eq!(clients.condition(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_ends_once_old_clients_are_refused() {
        let clients = OldClients::default();
        let end = Instant::now() + Duration::from_secs(3);
        clients.track(None, || Instant::now() < end).await;
        assert!(Instant::now() >= end);
        assert_eq!(clients.condition(), None);
    }
}
