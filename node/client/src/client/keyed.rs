//! [`Client::execute_with_key`]: commands with idempotency keys, which need no session.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_consensus_api::{Error, Index, Queryable};
use quorate_node::internal::{KeyHashes, KeyedReply, key_hashes, keyed_response};
use quorate_node::{IdempotencyKey, KeyedError, KeyedResponse};

use crate::client::{Client, Shared, UNANSWERED};
use crate::protocol::keyed::KeyedAnswer;
use crate::protocol::message::{Reply, Request, encode};

/// Maximum duration of the retries of a command. A retry after the key's retention would be applied
/// again.
const RETRIES_TIMEOUT: Duration = Duration::from_secs(IdempotencyKey::RETENTION.as_secs() / 2);

impl<S: Queryable> Client<S> {
    /// Applies a command at most once for `key`, like
    /// [`Node::propose_with_key`](quorate_node::Node::propose_with_key). After any error, and after
    /// a restart of this process, it is safe to repeat the call with the same key and command, on
    /// any client, for [`IdempotencyKey::RETENTION`].
    ///
    /// The command keeps its order among all commands of this client and its clones: it is sent
    /// once the commands that were polled before it have ended, and later commands wait for it. So
    /// use several clients to have several keys in flight. A command whose outcome is unknown, or
    /// whose future was dropped, may still be applied after later commands.
    ///
    /// A member of release 0.1.3 gets no command with a key. The client tries the other members.
    ///
    /// # Errors
    /// [`KeyedError`], with the errors of [`execute`](Self::execute). The retries end after 30
    /// minutes, even if the [request timeout](crate::ClientConfig::request_timeout) is longer.
    pub async fn execute_with_key(
        &self,
        key: &IdempotencyKey,
        command: &S::Command,
    ) -> Result<KeyedResponse<S::Response>, KeyedError> {
        let command = encode(command)?;
        let key = key_hashes(key, &command);
        keyed_response(self.shared.execute_with_key(key, command).await)
    }
}

impl Shared {
    fn execute_with_key(
        &self,
        key: KeyHashes,
        command: Bytes,
    ) -> BoxFuture<'_, Result<(Index, KeyedReply), Error>> {
        Box::pin(async move {
            let mut attempts = self.attempts_within(RETRIES_TIMEOUT);
            let _turn = attempts.wait_for_turn(self.order.write()).await?;
            let request = Request::Keyed { key, command };
            loop {
                let error = match self.attempt(request.clone(), &mut attempts).await {
                    // The earlier attempt may find room later, so this attempt settles nothing.
                    Ok(Reply::Keyed(_, KeyedAnswer::TooManyKeys))
                        if attempts.may_have_happened() =>
                    {
                        UNANSWERED
                    }
                    Ok(Reply::Keyed(index, answer)) => {
                        self.written.fetch_max(index.0, Ordering::Relaxed);
                        return Ok((index, answer.into_reply()));
                    }
                    Ok(Reply::Session(..) | Reply::Query(_)) => UNANSWERED,
                    Err(error) => error,
                };
                self.prepare_retry(error, &mut attempts).await?;
            }
        })
    }
}
