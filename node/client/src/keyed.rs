//! [`run_keyed`]: proposes a client's command with an idempotency key, for a listener or for an
//! endpoint in this process.

use bytes::Bytes;
use quorate_consensus_api::{Error, Index, StateMachine};
use quorate_node::Node;
use quorate_node::internal::{KeyHashes, NodeInternals};

use crate::protocol::keyed::KeyedAnswer;

/// Proposes the encoded `command` on `node`. Returns the index of this attempt, and its result.
pub(crate) async fn run_keyed<S: StateMachine, D>(
    node: &Node<S, D>,
    key: KeyHashes,
    command: Bytes,
) -> Result<(Index, KeyedAnswer), Error> {
    let (index, reply) = node.propose_encoded_with_key(key, command).await?;
    let answer = KeyedAnswer::of(reply).map_err(|reason| Error::Refused {
        reason: reason.to_owned(),
    })?;
    Ok((index, answer))
}
