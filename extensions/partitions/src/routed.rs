//! [`Request`]: a command, a query or a step, as the router and the replicas see it.

use bytes::Bytes;
use quorate_consensus_api::{DecodeBudget, Index, Payload, PayloadError, Raw, StateMachine};
use quorate_node::ReadLevel;
use quorate_node::internal::NodeInternals;

use crate::erased::ShardHandle;
use crate::error::Error;
use crate::map::{Map, MapEntry};
use crate::partition::Partition;
use crate::rpc::Order;
use crate::shard::Shard;
use crate::shard::keyed::KeyedOutcome;
use crate::shard::once::OnceOutcome;
use crate::shard::request::{Reply, ShardCommand, ShardQuery, is_keyed, is_once, unknown_kind};
use crate::span::Span;

/// A request that the router can send to a group.
pub(crate) trait Request: Sized + Send {
    type Output: Payload;

    /// True if the request must not be executed twice.
    const IS_COMMAND: bool;

    /// True for a command with an idempotency key, which may be sent again after an unknown outcome.
    const IS_KEYED: bool = false;

    /// Whether concurrent requests of this type need their order on the way to another host.
    const ORDER: Order = Order::Any;

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError>;

    /// Decodes the request within a budget of its own.
    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        let budget = DecodeBudget::new(bytes.len());
        Self::decode_limited(bytes, &budget)
    }

    /// Returns the partition of the request's first key, or `None` if it has no key.
    fn partition<'a>(&self, map: &'a Map) -> Option<&'a MapEntry>;

    /// Returns true if the partition with the keys `span` is responsible for the whole request.
    fn is_within(&self, span: &Span) -> bool;

    /// Returns false for a stale read, which any replica can serve.
    fn needs_leader(&self) -> bool;

    /// Returns true for a command that no remote client may send.
    fn is_internal_command(&self) -> bool {
        false
    }

    /// Executes the request on the local `replica`, without retries.
    fn execute(
        self,
        replica: ShardHandle,
    ) -> impl Future<Output = Result<Reply<Self::Output>, Error>> + Send;
}

/// A command that is executed at most once.
pub(crate) struct Command<S: Partition>(ShardCommand<S::Command>);

impl<S: Partition> Command<S> {
    /// Returns true for a step, and for background work of the state machine.
    pub(crate) fn is_internal(&self) -> bool {
        self.0.user_command().is_none_or(S::is_internal)
    }

    fn has_first_key_in(&self, span: &Span) -> bool {
        let command = self.0.user_command();
        command.is_some_and(|command| span.contains_all(S::keys(command).into_iter().take(1)))
    }
}

impl<S: Partition> Request for Command<S> {
    type Output = S::Response;

    const IS_COMMAND: bool = true;

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        ShardCommand::decode_limited(bytes, budget).map(Self)
    }

    fn partition<'a>(&self, map: &'a Map) -> Option<&'a MapEntry> {
        map.partition_of(S::keys(self.0.user_command()?).into_iter().next()?.as_ref())
    }

    fn is_within(&self, span: &Span) -> bool {
        self.0
            .plain_command()
            .is_some_and(|command| span.contains_all(S::keys(command)))
    }

    fn needs_leader(&self) -> bool {
        true
    }

    fn is_internal_command(&self) -> bool {
        Shard::<S>::is_internal_command(&self.0)
    }

    async fn execute(self, replica: ShardHandle) -> Result<Reply<S::Response>, Error> {
        let replica = replica.typed::<S>();
        if self.is_internal() {
            // The box keeps the future of a client's command small.
            let (_, reply) = Box::pin(replica.propose_internal(self.0)).await?;
            return Ok(reply);
        }
        Ok(replica.propose(self.0).await?)
    }
}

/// An exactly-once command. It is routed by its first key alone: that key's partition has the
/// record of an earlier attempt, even if a split has separated the command's keys.
pub(crate) struct OnceCommand<S: Partition>(Command<S>);

impl<S: Partition> Request for OnceCommand<S> {
    type Output = OnceOutcome<S::Response>;

    const IS_COMMAND: bool = true;

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        if is_once(&bytes) {
            Command::decode_limited(bytes, budget).map(Self)
        } else {
            Err(unknown_kind())
        }
    }

    fn partition<'a>(&self, map: &'a Map) -> Option<&'a MapEntry> {
        self.0.partition(map)
    }

    fn is_within(&self, span: &Span) -> bool {
        self.0.has_first_key_in(span)
    }

    fn needs_leader(&self) -> bool {
        true
    }

    fn is_internal_command(&self) -> bool {
        self.0.is_internal_command()
    }

    async fn execute(self, replica: ShardHandle) -> Result<Reply<Self::Output>, Error> {
        match self.0.execute(replica).await? {
            Reply::ExactlyOnce(outcome) => Ok(Reply::Done(outcome)),
            Reply::KeysSeparated => Err(Error::Apart),
            _ => Ok(Reply::NotServed),
        }
    }
}

/// A command with an idempotency key. It is routed like a [`OnceCommand`].
pub(crate) struct KeyedCommand<S: Partition>(Command<S>);

impl<S: Partition> Request for KeyedCommand<S> {
    type Output = KeyedOutcome;

    const IS_COMMAND: bool = true;
    const IS_KEYED: bool = true;

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        if is_keyed(&bytes) {
            Command::decode_limited(bytes, budget).map(Self)
        } else {
            Err(unknown_kind())
        }
    }

    fn partition<'a>(&self, map: &'a Map) -> Option<&'a MapEntry> {
        self.0.partition(map)
    }

    fn is_within(&self, span: &Span) -> bool {
        self.0.has_first_key_in(span)
    }

    fn needs_leader(&self) -> bool {
        true
    }

    fn is_internal_command(&self) -> bool {
        self.0.is_internal_command()
    }

    async fn execute(self, replica: ShardHandle) -> Result<Reply<KeyedOutcome>, Error> {
        match self.0.execute(replica).await? {
            // An earlier attempt may find room later, so the retry policy must see this error.
            Reply::Keyed(KeyedOutcome::Rejected(Error::TooManyKeys)) => Err(Error::TooManyKeys),
            Reply::Keyed(outcome) => Ok(Reply::Done(outcome)),
            Reply::KeysSeparated => Err(Error::Apart),
            _ => Ok(Reply::NotServed),
        }
    }
}

/// A query of the user's state machine.
pub(crate) struct Query<S: Partition>(ShardQuery<S::Query>);

impl<S: Partition> Request for Query<S> {
    type Output = S::Answer;

    const IS_COMMAND: bool = false;

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        ShardQuery::decode_limited(bytes, budget).map(Self)
    }

    fn partition<'a>(&self, map: &'a Map) -> Option<&'a MapEntry> {
        match &self.0.span {
            Some(span) => map.partition_at(span),
            None => map.partition_of(S::query_keys(&self.0.query).into_iter().next()?.as_ref()),
        }
    }

    fn is_within(&self, span: &Span) -> bool {
        self.0.is_within::<S>(span)
    }

    fn needs_leader(&self) -> bool {
        !self.0.is_stale
    }

    async fn execute(self, replica: ShardHandle) -> Result<Reply<S::Answer>, Error> {
        let Self(query) = self;
        let level = if query.is_stale {
            ReadLevel::AtLeast(Index::ZERO)
        } else {
            ReadLevel::Linearizable
        };
        Ok(replica
            .typed::<S>()
            .read_at(level, move |shard| shard.query(query))
            .await?)
    }
}

/// An encoded [`ShardStep`](crate::shard::transfer::ShardStep). It has no keys, so its sender names
/// the group.
pub(crate) struct EncodedStep(pub(crate) Bytes);

impl Request for EncodedStep {
    type Output = Raw;

    const IS_COMMAND: bool = true;
    // A group accepts the chunks of a split only in their order.
    const ORDER: Order = Order::Kept;

    fn decode_limited(bytes: Bytes, _: &DecodeBudget) -> Result<Self, PayloadError> {
        Ok(Self(bytes))
    }

    fn partition<'a>(&self, _: &'a Map) -> Option<&'a MapEntry> {
        None
    }

    fn is_within(&self, _: &Span) -> bool {
        false
    }

    fn needs_leader(&self) -> bool {
        true
    }

    async fn execute(self, replica: ShardHandle) -> Result<Reply<Raw>, Error> {
        replica.propose_step(self.0).await
    }
}
