//! [`RecentHealth`]: the health check that a group shares among the clients that look for members.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::Membership;
use quorate_node::internal::{AnyNode, HealthInternals};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Time for which a check is reused, so that the number of clients does not determine the number of
/// checks.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The last check, if any.
#[derive(Default)]
pub(super) struct RecentHealth(Mutex<Option<Check>>);

struct Check {
    /// The membership at the start of the check.
    membership: Membership,
    ended_at: Instant,
    encoded: Bytes,
}

impl RecentHealth {
    /// Returns the encoded result of a recent check of the current members of `node`.
    pub(super) async fn get(&self, node: &AnyNode) -> Bytes {
        let mut last = self.0.lock().await;
        let membership = node.status().membership;
        if let Some(check) = &*last
            && check.membership == membership
            && check.ended_at.elapsed() < AGE_MAX
        {
            return check.encoded.clone();
        }
        let encoded = Bytes::from(node.health().await.encode());
        *last = Some(Check {
            membership,
            ended_at: Instant::now(),
            encoded: encoded.clone(),
        });
        encoded
    }
}
