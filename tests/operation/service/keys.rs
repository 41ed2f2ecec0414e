//! The limit of idempotency keys.

use quorate::runtime::{IdempotencyKey, KeyedError};
use quorate_tests::virtual_clock::inline_config;

use super::start_nodes_with;
use super::tasks::Command;

#[tokio::test(start_paused = true)]
async fn members_with_different_key_limits_apply_same_commands() {
    let (nodes, _links) =
        start_nodes_with(|id| inline_config().idempotency_keys_max(id as u32)).await;
    let propose = async |node: usize, key: &str| {
        let key = IdempotencyKey::new(key).unwrap();
        let result = nodes[node].propose_with_key(key, Command::Emit).await;
        result.map(|it| it.response)
    };
    nodes[0].enable_keys().await.unwrap();
    assert_eq!(propose(0, "a").await, Ok(1));
    assert_eq!(propose(0, "b").await, Err(KeyedError::TooManyKeys));
    assert_eq!(propose(2, "b").await, Ok(2));
    assert_eq!(propose(1, "c").await, Err(KeyedError::TooManyKeys));
    assert_eq!(propose(2, "c").await, Ok(3));
    assert_eq!(propose(0, "c").await, Ok(3), "a retry needs no room");
    let refusal = propose(2, "d").await.unwrap_err().to_string();
    assert!(refusal.contains("`idempotency_keys_max`"), "{refusal}");
    for node in &nodes {
        assert_eq!(node.read(|tasks| tasks.outbox.len()).await, Ok(3));
    }
}
