//! [`IdempotencyKey`], and the method of [`Node`] that applies a command once for each key.

use std::convert::identity;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::select;
use quorate_consensus_api::internal::{
    Explain, Explanation, RESPONSE_UNAVAILABLE, RESPONSE_UNDECODABLE,
};
use quorate_consensus_api::{Error, Index, Payload, StateMachine};
use quorate_replica::internal::{
    ClusterVersionInternals, KEY_RETENTION, KeyHeader, KeyedReply, RequestHeader, keys_not_agreed,
};
use tokio::sync::oneshot;

use crate::handle::request::Request;
use crate::handle::ticket::{Waiter, WriteResponse};
use crate::handle::{Encoded, Node};

/// The name that a client gives to one command, so that it can retry the command safely. See
/// [`Node::propose_with_key`].
///
/// All clients of a cluster, or of a group, share its keys. So use a random key, such as a UUID.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IdempotencyKey {
    key: Bytes,
    /// The header with the caller's fingerprint, if there is one.
    header: Option<KeyHeader>,
}

impl IdempotencyKey {
    /// Maximum length of a key in bytes.
    pub const BYTES_MAX: usize = 255;
    /// The log time for which a cluster remembers a key after it has applied the command: 1 hour.
    /// A retry does not extend that time.
    pub const RETENTION: Duration = KEY_RETENTION;
    /// Maximum number of keys that a cluster or a group remembers with the default of
    /// [`idempotency_keys_max`](crate::NodeConfig#structfield.idempotency_keys_max). It sustains 666
    /// new keys per second.
    pub const COUNT_MAX: usize = 2_400_000;

    /// Creates a key from any bytes.
    ///
    /// # Errors
    /// [`Error::Refused`] if `key` is empty, or longer than [`BYTES_MAX`](Self::BYTES_MAX).
    pub fn new(key: impl AsRef<[u8]>) -> Result<Self, Error> {
        let key = key.as_ref();
        if key.is_empty() || key.len() > Self::BYTES_MAX {
            let reason = format!(
                "the idempotency key has {} bytes; use 1 to {} bytes",
                key.len(),
                Self::BYTES_MAX
            );
            return Err(Error::Refused { reason });
        }
        Ok(Self {
            key: Bytes::copy_from_slice(key),
            header: None,
        })
    }

    /// Sets the bytes that tell a retry from another command with this key, such as the body of the
    /// client's request. The default is the encoded command.
    ///
    /// Use it if the attempts of a command may have different encodings, because the command holds
    /// a `HashMap` or a time that the server adds.
    #[must_use]
    pub fn with_fingerprint(self, fingerprint: impl AsRef<[u8]>) -> Self {
        Self {
            header: Some(KeyHeader::new(&self.key, fingerprint.as_ref())),
            ..self
        }
    }

    fn header_for(&self, command: &[u8]) -> KeyHeader {
        self.header
            .unwrap_or_else(|| KeyHeader::new(&self.key, command))
    }
}

/// The hash of an [`IdempotencyKey`], followed by the hash of its fingerprint.
pub type KeyHashes = [u8; KeyHeader::BYTES];

/// Returns the hashes that stand for `key` with the encoded `command`.
pub fn key_hashes(key: &IdempotencyKey, command: &[u8]) -> KeyHashes {
    key.header_for(command).to_bytes()
}

/// The result of [`Node::propose_with_key`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeyedResponse<R> {
    /// The state machine's response, which is the same for every attempt.
    pub response: R,
    /// The log index of this attempt. A read at [`ReadLevel::AtLeast`](crate::ReadLevel::AtLeast)
    /// with this index sees the command's effect.
    pub index: Index,
    /// Whether an earlier attempt has applied the command.
    pub is_replayed: bool,
}

/// The error of [`Node::propose_with_key`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum KeyedError {
    /// Another command was applied with the same key. **The request had no effect.**
    KeyReused,
    /// The cluster remembers as many keys as
    /// [`idempotency_keys_max`](crate::NodeConfig#structfield.idempotency_keys_max) allows. **The
    /// request had no effect.** Retry it later.
    TooManyKeys,
    /// The request has failed like any other proposal. A retry with the same key is safe.
    Request(Error),
}

impl From<Error> for KeyedError {
    fn from(error: Error) -> Self {
        Self::Request(error)
    }
}

impl Explain for KeyedError {
    fn explain(&self) -> Explanation {
        match self {
            Self::KeyReused => Explanation::new("the idempotency key belongs to another command")
                .with_no_effect()
                .with_remedy("use a new key for each command, and the same command in each retry"),
            Self::TooManyKeys => Explanation::new(
                "the cluster has no room for another idempotency key",
            )
            .with_no_effect()
            .with_remedy("try again when older keys have expired, or raise the option `idempotency_keys_max` of all nodes"),
            Self::Request(error) => error.explain(),
        }
    }
}

/// The error of a retry that gets no response.
const NOT_CACHED: Error =
    Error::response_lost("its response is no longer cached, or could not be cached");

impl<S: StateMachine, D> Node<S, D> {
    /// Proposes a command that is applied at most once for `key`. A retry gets the response of the
    /// first attempt, on any member and after any crash, for [`IdempotencyKey::RETENTION`]. After
    /// that time the key counts as new. Otherwise this method behaves like
    /// [`propose`](Self::propose).
    ///
    /// Keys are part of the state, so a restored cluster knows the keys of exactly those commands
    /// that it has.
    ///
    /// Keys work once [every member has run](Self::enable_keys). In the first
    /// [`request_timeout`](Self::request_timeout) of a node without that agreement, the command
    /// waits for it, and so do the other commands of this node.
    ///
    /// # Errors
    /// [`KeyedError`]. The members cache the newest 32 MiB of responses, and no response above
    /// 1 MiB. A retry whose response is not cached fails with an error for which
    /// [`Error::was_applied`] returns `true`.
    pub fn propose_with_key(
        &self,
        key: IdempotencyKey,
        command: S::Command,
    ) -> impl Future<Output = Result<KeyedResponse<S::Response>, KeyedError>> + Send + use<S, D>
    {
        self.submit_with_key(move |command| key.header_for(command), self.encode(command))
            .map(keyed_response)
    }

    /// Proposes a client's encoded command like [`propose_with_key`](Self::propose_with_key). The
    /// reply is never [`KeyedReply::Refused`].
    pub(crate) fn propose_encoded_with_key(
        &self,
        key: KeyHashes,
        command: Bytes,
    ) -> impl Future<Output = Result<(Index, KeyedReply), Error>> + Send + use<S, D> {
        self.submit_with_key(move |_| KeyHeader::from_bytes(key), self.check(command))
    }

    /// Queues `command` at once, so that it keeps its place among the other commands. Before the
    /// agreement on keys, it waits in the replica's queue.
    fn submit_with_key<H: FnOnce(&[u8]) -> KeyHeader + Send + 'static>(
        &self,
        header: H,
        command: Result<Encoded, Error>,
    ) -> impl Future<Output = Result<(Index, KeyedReply), Error>> + Send + use<S, D, H> {
        let status = &self.shared.status;
        let has_keys = status.upgrade(|upgrade| upgrade.agreed.has_keys());
        let before_agreement = (!has_keys).then(|| self.of_any_engine());
        let request = move |command: Bytes, bytes| {
            let (response, receiver) = oneshot::channel::<WriteResponse<KeyedReply>>();
            let request = Request::ProposeInSession {
                op: Box::new(RequestHeader::Keyed(header(&command), None)),
                command,
                waiter: Waiter::Commands(Box::new(response)),
                bytes,
                started: None,
            };
            (request, receiver)
        };
        let reply = self.submit(command, request, identity);
        async move {
            match (reply.await?, before_agreement) {
                ((_, KeyedReply::Refused(_)), Some(node)) => Err(node.why_no_keys().boxed().await),
                ((_, KeyedReply::Refused(reason)), None) => Err(refused(reason)),
                (reply, _) => Ok(reply),
            }
        }
    }

    /// Returns the error of a command whose key was refused before the agreement on keys.
    async fn why_no_keys(self) -> Error {
        // A second proposal could follow later commands, so the caller decides about a retry.
        let try_again = Error::NoLeader {
            waited: self.shared.request_timeout,
            removed: None,
        };
        self.enable_keys().await.err().unwrap_or(try_again)
    }

    /// Waits until the members have agreed on idempotency keys. They do so unasked, as soon as all of
    /// them run at the same time.
    ///
    /// # Errors
    /// [`Error::Refused`] with the member that does not respond, or the error of a linearizable read.
    pub async fn enable_keys(&self) -> Result<(), Error> {
        let shared = &self.shared;
        // This node may not have applied an earlier agreement, or a change of the members.
        self.internal_read_barrier().await?;
        if let Some(reason) = self.on_applier(|applier| applier.key_refusal()).await? {
            return Err(refused(reason));
        }
        let has_keys = || shared.status.upgrade(|upgrade| upgrade.agreed.has_keys());
        let mut status = shared.status.watch();
        let ended = status.wait_for(|status| status.stopped.is_some() || has_keys());
        drop(select(pin!(ended), pin!(shared.sleep(shared.request_timeout))).await);
        let upgrade = shared.call(Request::Upgrade).await?;
        if upgrade.agreed.has_keys() {
            Ok(())
        } else {
            Err(keys_not_agreed(&upgrade, shared.request_timeout))
        }
    }
}

/// Decodes the `reply` to a command with a key.
///
/// # Errors
/// The errors of [`Node::propose_with_key`].
pub fn keyed_response<R: Payload>(
    reply: Result<(Index, KeyedReply), Error>,
) -> Result<KeyedResponse<R>, KeyedError> {
    let (index, reply) = reply?;
    let (response, is_replayed) = match reply {
        KeyedReply::Applied(response) => (response.ok_or(RESPONSE_UNAVAILABLE), false),
        KeyedReply::Replayed(response) => (response.ok_or(NOT_CACHED), true),
        KeyedReply::KeyReused => return Err(KeyedError::KeyReused),
        KeyedReply::TooManyKeys => return Err(KeyedError::TooManyKeys),
        KeyedReply::Refused(reason) => return Err(refused(reason).into()),
    };
    let response = R::decode(response?);
    Ok(KeyedResponse {
        response: response.map_err(|_| RESPONSE_UNDECODABLE)?,
        index,
        is_replayed,
    })
}

fn refused(reason: &str) -> Error {
    Error::Refused {
        reason: reason.to_owned(),
    }
}
