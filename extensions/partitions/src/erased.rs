//! [`PartitionType`] and [`ShardHandle`]: the user's state machine without its type.
//!
//! The tasks of a host reach the user's types only through this module, so they are compiled once,
//! in this crate. A service compiles its shard, and the routing of its own commands and queries.

use std::any::{Any, type_name};
use std::marker::PhantomData;
use std::ops::Deref;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_client::ClientSchema;
use quorate_consensus_api::{GroupId, Index, Payload, PayloadError, Raw, Time};
use quorate_node::internal::{AnyNode, AnyNodeInternals, Erased, NodeInternals};
use quorate_node::{Node, ReadLevel};

use crate::context::HostContext;
use crate::error::Error;
use crate::key::Key;
use crate::partition::Partition;
use crate::routed::{Command, KeyedCommand, OnceCommand, Query, Request};
use crate::router::{Router, Sender};
use crate::shard::Shard;
use crate::shard::contents::{AnyShard, GroupIdentity};
use crate::shard::request::{Reply, encoded};
use crate::shard::size::Size;

/// The read level that uses the local state as it is, without a leader.
const LOCAL: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// The kind of an encoded request.
#[derive(Clone, Copy)]
pub(crate) enum RequestKind {
    Command,
    OnceCommand,
    KeyedCommand,
    Query,
}

type EncodedResult<'a> = BoxFuture<'a, Result<Bytes, Error>>;

/// The operations that need the type of the user's state machine.
pub(crate) trait PartitionType: Send + Sync {
    fn name(&self) -> &'static str;

    /// Returns [`Partition::IS_TABLE`].
    fn is_table(&self) -> bool;

    fn has_outbox(&self) -> bool;

    /// Returns the schema of the types that remote clients exchange.
    fn client_schema(&self) -> ClientSchema;

    /// Fails if `bytes` is not a command of the user's state machine.
    fn check_command(&self, bytes: Bytes) -> Result<(), PayloadError>;

    /// Returns true if `command` encodes a step, or background work of the state machine.
    fn is_internal(&self, command: Bytes) -> bool;

    /// Routes the request of a remote client, and encodes its output.
    fn route<'a>(&self, router: &'a Router, kind: RequestKind, request: Bytes)
    -> EncodedResult<'a>;

    /// Executes a request on the local replica of `group`, and encodes its [`Reply`].
    fn execute<'a>(
        &self,
        context: &'a HostContext,
        group: GroupId,
        kind: RequestKind,
        request: Bytes,
    ) -> EncodedResult<'a>;

    /// Proposes an encoded step of a split or an import through `replica`.
    fn propose_step(
        &self,
        replica: ShardHandle,
        step: Bytes,
    ) -> BoxFuture<'static, Result<Reply<Raw>, Error>>;

    /// Returns the shard that `state` is.
    fn shard<'a>(&self, state: &'a dyn Any) -> &'a dyn AnyShard;
}

/// Returns the type of the partitions whose state machine is `S`.
pub(crate) const fn partition_type<S: Partition>() -> &'static dyn PartitionType {
    &Typed::<S>(PhantomData)
}

/// The [`PartitionType`] of the state machine `S`.
struct Typed<S>(PhantomData<fn() -> S>);

/// The reason why a downcast to the user's type cannot fail.
const ONE_TYPE: &str = "all partitions of a host have the same state machine";

impl<S: Partition> PartitionType for Typed<S> {
    fn name(&self) -> &'static str {
        type_name::<S>()
    }

    fn is_table(&self) -> bool {
        S::IS_TABLE
    }

    fn has_outbox(&self) -> bool {
        S::OUTBOX.is_some()
    }

    fn client_schema(&self) -> ClientSchema {
        ClientSchema::of::<S>()
    }

    fn check_command(&self, bytes: Bytes) -> Result<(), PayloadError> {
        S::Command::decode(bytes).map(drop)
    }

    fn is_internal(&self, command: Bytes) -> bool {
        Command::<S>::decode(command).is_ok_and(|command| command.is_internal())
    }

    fn route<'a>(
        &self,
        router: &'a Router,
        kind: RequestKind,
        request: Bytes,
    ) -> EncodedResult<'a> {
        match kind {
            RequestKind::Command => route::<Command<S>>(router, request).boxed(),
            RequestKind::OnceCommand => route::<OnceCommand<S>>(router, request).boxed(),
            RequestKind::KeyedCommand => route::<KeyedCommand<S>>(router, request).boxed(),
            RequestKind::Query => route::<Query<S>>(router, request).boxed(),
        }
    }

    fn execute<'a>(
        &self,
        context: &'a HostContext,
        group: GroupId,
        kind: RequestKind,
        request: Bytes,
    ) -> EncodedResult<'a> {
        match kind {
            RequestKind::Command => execute::<Command<S>>(context, group, request).boxed(),
            RequestKind::OnceCommand => execute::<OnceCommand<S>>(context, group, request).boxed(),
            RequestKind::KeyedCommand => {
                execute::<KeyedCommand<S>>(context, group, request).boxed()
            }
            RequestKind::Query => execute::<Query<S>>(context, group, request).boxed(),
        }
    }

    fn propose_step(
        &self,
        replica: ShardHandle,
        step: Bytes,
    ) -> BoxFuture<'static, Result<Reply<Raw>, Error>> {
        Box::pin(async move {
            let step = Command::<S>::decode(step).map_err(Error::unreadable)?;
            match step.execute(replica).await? {
                Reply::Step(progress) => Ok(Reply::Step(progress)),
                _ => Ok(Reply::NotServed),
            }
        })
    }

    fn shard<'a>(&self, state: &'a dyn Any) -> &'a dyn AnyShard {
        state.downcast_ref::<Shard<S>>().expect(ONE_TYPE)
    }
}

async fn route<R: Request>(router: &Router, request: Bytes) -> Result<Bytes, Error> {
    encoded(
        &router
            .route::<R>(Sender::RemoteClient, request, Time::MAX)
            .await?,
        R::IS_COMMAND,
    )
}

async fn execute<R: Request>(
    context: &HostContext,
    group: GroupId,
    request: Bytes,
) -> Result<Bytes, Error> {
    let request = R::decode(request).map_err(Error::unreadable)?;
    encoded(&context.execute(group, request).await?, R::IS_COMMAND)
}

/// A handle to the local replica of a partition. It dereferences to the replica's node.
#[derive(Clone)]
pub(crate) struct ShardHandle {
    node: AnyNode,
    partition_type: &'static dyn PartitionType,
}

impl ShardHandle {
    pub(crate) fn new<S: Partition, D>(node: &Node<Shard<S>, D>) -> Self {
        Self {
            node: node.erased(),
            partition_type: partition_type::<S>(),
        }
    }

    /// Returns the typed handle. `S` is the state machine of this host's partitions.
    pub(crate) fn typed<S: Partition>(self) -> Node<Shard<S>> {
        self.node.downcast().expect(ONE_TYPE)
    }

    pub(crate) async fn propose_step(self, step: Bytes) -> Result<Reply<Raw>, Error> {
        self.partition_type.propose_step(self, step).await
    }

    /// Reads the shard like [`Node::read`].
    pub(crate) async fn read<A: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn AnyShard) -> A + Send + 'static,
    ) -> Result<A, quorate_consensus_api::Error> {
        self.read_at(ReadLevel::Linearizable, read).await
    }

    /// Reads the shard like [`Node::read_at`], for the host's own work. The read takes no budget.
    pub(crate) async fn read_at<A: Send + 'static>(
        &self,
        level: ReadLevel,
        read: impl FnOnce(&dyn AnyShard) -> A + Send + 'static,
    ) -> Result<A, quorate_consensus_api::Error> {
        let partition_type = self.partition_type;
        self.node
            .read_erased_internal(level, move |state| read(partition_type.shard(state)))
            .await
    }

    /// Returns the identity of this replica's group.
    pub(crate) fn identity(&self, context: &HostContext) -> GroupIdentity {
        GroupIdentity {
            id: self.node.cluster_id(),
            can_inherit: context.latest.can_inherit(),
        }
    }

    /// Returns the approximate size of the replica's state in bytes. Needs no leader.
    pub(crate) async fn size_bytes(&self, now: Time) -> Result<u64, Error> {
        let measured = match self.read_at(LOCAL, move |shard| shard.size(now)).await? {
            Size::Known(measured) => measured,
            Size::Unmeasured(measure) => self.run_blocking(|| measure.run()).await?,
        };
        measured.map_err(|failure| {
            Error::unavailable(format!("the size cannot be measured: {failure}"))
        })
    }

    /// Returns a key near the middle at which the replica's range can split, or `None` if no such
    /// key is known. Needs no leader.
    pub(crate) async fn split_key(&self) -> Result<Option<Key>, Error> {
        let key = self.read_at(LOCAL, |shard| shard.split_key()).await?;
        key.map_err(|failure| Error::unavailable(format!("no split key can be found: {failure}")))
    }
}

impl Deref for ShardHandle {
    type Target = AnyNode;

    fn deref(&self) -> &AnyNode {
        &self.node
    }
}

/// Lets [`Partitions`](crate::Partitions) serve operators without the type of its state machine.
impl Partition for Erased {
    fn keys(_: &Self) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        None::<&[u8]>
    }

    fn query_keys(_: &Self) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        None::<&[u8]>
    }

    fn split_off(&mut self, _: &[u8]) -> Self {
        match *self {}
    }
}
