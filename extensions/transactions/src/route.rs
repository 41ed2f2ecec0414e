//! [`Route`]: the coordinator's interface to the partitions. Tests wrap it to drop, duplicate and delay commands.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use consensus_api::GroupId;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_partitions::{Error, Partitions, Span};

use crate::mutation::mutated;
use crate::protocol::{Answer, Command, Query, Reply};
use crate::tablet::Tablet;

/// The consistency level of a query. Stronger levels compare greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Freshness {
    /// A stale read from any replica. Needs no quorum round trip.
    Any,
    Linearizable,
}

/// The operations on partitions that a coordinator needs.
pub(crate) trait Route: Send + Sync + 'static {
    /// Returns the group of `key` by a map that may be stale, or `None` before the first map. The halves of a split count as 2 groups from
    /// its start, so 2 commands of one attempt may reach the same tablet.
    fn group_of(&self, key: &[u8]) -> Option<GroupId>;

    /// Returns a key of each partition that this host leads.
    fn led(&self) -> Vec<Bytes>;

    /// Returns the partitions of this host, or `None` in a remote client.
    fn partitions(&self) -> Option<&Partitions<Tablet>> {
        None
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Reply, Error>>;

    fn query(&self, query: Query, freshness: Freshness) -> BoxFuture<'_, Result<Answer, Error>>;
}

/// The production [`Route`], through [`Partitions`].
pub(crate) struct Router {
    partitions: Partitions<Tablet>,
    /// Cache of a key for each hash partition that this host has led. Finding a key takes about as many hashes as there are partitions.
    slots: Mutex<BTreeMap<u32, Bytes>>,
}

impl Router {
    pub(crate) fn new(partitions: Partitions<Tablet>) -> Self {
        Self { partitions, slots: Mutex::default() }
    }

    fn key_in(&self, span: &Span) -> Bytes {
        match span {
            Span::Range(range) => Bytes::copy_from_slice(range.start.as_ref()),
            Span::Slot { index, .. } => {
                let search = || (0..u32::MAX).map(u32::to_le_bytes).find(|key| span.contains(key));
                let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
                slots.entry(*index).or_insert_with(|| search().unwrap_or_default().to_vec().into()).clone()
            }
        }
    }
}

impl Route for Router {
    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        if mutated("route/split-ignored") {
            return self.partitions.map().group_of(key);
        }
        self.partitions.map().partition_of(key).map(|partition| partition.group_after_split(key))
    }

    fn led(&self) -> Vec<Bytes> {
        self.partitions.led().iter().map(|span| self.key_in(span)).collect()
    }

    fn partitions(&self) -> Option<&Partitions<Tablet>> {
        Some(&self.partitions)
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Reply, Error>> {
        self.partitions.propose(command).boxed()
    }

    fn query(&self, query: Query, freshness: Freshness) -> BoxFuture<'_, Result<Answer, Error>> {
        match freshness {
            Freshness::Any => self.partitions.query_stale(query).boxed(),
            Freshness::Linearizable => self.partitions.query(query).boxed(),
        }
    }
}
