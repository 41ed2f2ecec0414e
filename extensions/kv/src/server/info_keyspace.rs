//! The keyspace section of INFO. It is the only section that reads the store, so the pipeline
//! appends it.

use std::time::Duration;

use bytes::Bytes;
use quorate::machine::Index;
use quorate::{Node, ReadLevel};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::protocol::reply::Reply;
use crate::state::store::Store;

/// Timeout for counting the keys. Clients use INFO as a liveness check, so INFO must not wait long.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);

/// Appends the keyspace section to the INFO reply `text`. Reads only the local state.
pub(crate) async fn with_keyspace(node: Node<Store>, text: Bytes) -> Reply {
    // Counting visits the expired keys that are still stored, so it runs on a copy.
    let count = async {
        let store = node
            .read_at(ReadLevel::AtLeast(Index::ZERO), Store::clone)
            .await
            .ok()?;
        spawn_blocking(move || store.counts()).await.ok()
    };
    // The store is unavailable while the member restores a snapshot.
    let counted = timeout(COUNT_TIMEOUT, count).await;
    // As in Redis, an empty database is omitted.
    let database = match counted {
        Ok(Some((keys @ 1.., with_ttl))) => {
            format!("db0:keys={keys},expires={with_ttl},avg_ttl=0\r\n")
        }
        _ => String::new(),
    };
    let separator = if text.is_empty() { "" } else { "\r\n" };
    Reply::text(format!(
        "{}{separator}# Keyspace\r\n{database}",
        String::from_utf8_lossy(&text)
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::sync::oneshot;

    use super::*;
    use quorate::NodeConfig;
    use quorate::config::ApplyOn;
    use quorate::engine::DefaultEngine;
    use quorate::local::cluster_with_config;

    /// A blocking read occupies the state machine, as a restore would.
    #[tokio::test]
    async fn info_with_busy_state_machine_omits_key_count() {
        // A large store runs on a thread.
        let config = NodeConfig::default().apply_on(Some(ApplyOn::Thread));
        let [node] = cluster_with_config::<DefaultEngine, _, 1>(Store::default, &config)
            .expect("the node starts");
        let (begins, begun) = oneshot::channel();
        let (ends, end) = mpsc::channel::<()>();
        let busy = node.read_at(ReadLevel::AtLeast(Index::ZERO), move |_| {
            let _ = begins.send(());
            let _ = end.recv();
        });
        begun.await.expect("the read begins");
        let info = timeout(
            COUNT_TIMEOUT * 40,
            with_keyspace(node, "# Server\r\n".into()),
        )
        .await;
        assert_eq!(info, Ok(Reply::text("# Server\r\n\r\n# Keyspace\r\n")));
        drop(ends);
        busy.await.expect("the read ends");
    }
}
