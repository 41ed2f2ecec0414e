//! [`Route`]: the coordinator's interface to the partitions. Tests wrap it to drop, duplicate and
//! delay commands.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_consensus_api::{GroupId, NodeId, Time};
use quorate_partitions::internal::RequestsUntil;
use quorate_partitions::{Error, KeyRange, Map, MapEntry, Partitions, PartitionsAdmin, Span};

use crate::mutation::mutated;
use crate::protocol::{Answer, Command, Query, Reply};
use crate::range::SlotKeys;
use crate::tablet::Tablet;
use crate::turn_protocol::{TurnRequest, TurnResponse};

/// The consistency level of a query. Stronger levels compare greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Freshness {
    /// A stale read from any replica. Needs no quorum round trip.
    Any,
    Linearizable,
}

/// The operations on partitions that a coordinator needs.
pub(crate) trait Route: Send + Sync + 'static {
    /// Returns the group of `key` by a map that may be stale, or `None` before the first map. The
    /// halves of a split count as two groups from its start, so two commands of one attempt may
    /// reach the same tablet.
    fn group_of(&self, key: &[u8]) -> Option<GroupId>;

    /// Returns the keys of the group that [`group_of`](Self::group_of) returns.
    fn span_of(&self, key: &[u8]) -> Option<Span>;

    /// Returns a key of each partition that this host leads.
    fn led(&self) -> Vec<Bytes>;

    /// Returns the partitions of this host, or `None` in a remote client.
    fn partitions(&self) -> Option<&Partitions<Tablet>> {
        None
    }

    /// Returns an admin client for the table's partitions.
    fn admin(&self) -> Option<PartitionsAdmin> {
        self.partitions().map(Partitions::admin)
    }

    /// Returns this host, and a key of each partition that has a replica on it. Returns `None` in a
    /// process without replicas.
    fn hosted(&self) -> Option<(NodeId, Vec<Bytes>)> {
        None
    }

    /// Returns the host in whose queues a transaction waits for `key`. Returns `None` if this
    /// process has its own queues.
    fn turn_host(&self, _key: &[u8]) -> Option<Arc<dyn TurnHost>> {
        None
    }

    /// Proposes `command` to the partition of its keys. The command is executed at most once, and its
    /// retries end at `deadline`.
    fn propose(&self, command: Command, deadline: Time) -> BoxFuture<'_, Result<Reply, Error>>;

    /// Runs `query` in the partition of its keys. Its retries end at `deadline`.
    fn query(
        &self,
        query: Query,
        freshness: Freshness,
        deadline: Time,
    ) -> BoxFuture<'_, Result<Answer, Error>>;
}

/// A host that queues the transactions of a remote table.
pub(crate) trait TurnHost: Send + Sync {
    /// Sends `request` at most once, and waits for the response until `deadline`.
    fn request(
        &self,
        request: TurnRequest,
        deadline: Time,
    ) -> BoxFuture<'_, Result<TurnResponse, Error>>;
}

/// Returns the keys of the partition of `key`. The halves of a split count as two partitions from
/// its start.
pub(crate) fn span_in(map: &Map, key: &[u8]) -> Option<Span> {
    let partition = map.partition_of(key)?;
    let (Some(split), Span::Range(KeyRange { start, end })) =
        (&partition.split, partition.span.clone())
    else {
        return Some(partition.span.clone());
    };
    let at = split.at.clone();
    Some(Span::Range(if key < at.as_ref() {
        KeyRange::new(start, at)
    } else {
        KeyRange { start: at, end }
    }))
}

/// The production [`Route`], through [`Partitions`].
pub(crate) struct Router {
    partitions: Partitions<Tablet>,
    slot_keys: SlotKeys,
}

impl Router {
    pub(crate) fn new(partitions: Partitions<Tablet>) -> Self {
        Self {
            partitions,
            slot_keys: SlotKeys::default(),
        }
    }
}

impl Route for Router {
    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        if mutated("route/split-ignored") {
            return self.partitions.map().group_of(key);
        }
        self.partitions
            .map()
            .partition_of(key)
            .map(|partition| partition.group_after_split(key))
    }

    fn span_of(&self, key: &[u8]) -> Option<Span> {
        span_in(&self.partitions.map(), key)
    }

    fn led(&self) -> Vec<Bytes> {
        self.partitions
            .led()
            .iter()
            .map(|span| self.slot_keys.key_in(span))
            .collect()
    }

    fn hosted(&self) -> Option<(NodeId, Vec<Bytes>)> {
        let map = self.partitions.map();
        let host = self.partitions.id();
        let is_here = |partition: &&MapEntry| {
            let placement = map.placement(partition.group);
            placement.is_some_and(|placement| {
                placement.hosts().contains(&host) || placement.leaving().contains(&host)
            })
        };
        let hosted = map.partitions().iter().filter(is_here);
        let keys = hosted.map(|partition| self.slot_keys.key_in(&partition.span));
        Some((host, keys.collect()))
    }

    fn partitions(&self) -> Option<&Partitions<Tablet>> {
        Some(&self.partitions)
    }

    fn propose(&self, command: Command, deadline: Time) -> BoxFuture<'_, Result<Reply, Error>> {
        self.partitions.propose_until(command, deadline).boxed()
    }

    fn query(
        &self,
        query: Query,
        freshness: Freshness,
        deadline: Time,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        let is_stale = freshness == Freshness::Any;
        self.partitions
            .query_until(query, is_stale, deadline)
            .boxed()
    }
}
