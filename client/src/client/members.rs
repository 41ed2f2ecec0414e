//! [`Members`]: a client's member list, and the member that the client tries first.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};

use consensus_api::NodeId;
use consensus_api::internal::ignore_poison;

use crate::client::endpoint::Endpoint;

pub(crate) type MemberEndpoint = (NodeId, Arc<dyn Endpoint>);

/// A client's member list, which can be replaced while requests are in flight.
pub(crate) struct Members {
    known: RwLock<Vec<MemberEndpoint>>,
    /// The position of the member to which the next command goes first.
    preferred: AtomicUsize,
}

impl Members {
    pub(crate) fn new(members: impl IntoIterator<Item = MemberEndpoint>) -> Self {
        Self {
            known: RwLock::new(members.into_iter().collect()),
            preferred: AtomicUsize::new(0),
        }
    }

    pub(crate) fn replace(&self, members: impl IntoIterator<Item = MemberEndpoint>) {
        let members = members.into_iter().collect();
        *ignore_poison(self.known.write()) = members;
    }

    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// Returns the member at `position` modulo the number of members, or `None` if the list is
    /// empty.
    pub(crate) fn at(&self, position: usize) -> Option<MemberEndpoint> {
        self.with_list(|known| known.get(position % known.len().max(1)).cloned())
    }

    /// Records that `member` accepted a command. The next command goes first to the leader that
    /// `member` reported, or else to `member`.
    pub(crate) fn record_accepted(&self, (member, endpoint): &MemberEndpoint) {
        let position = self.with_list(|known| {
            let position_of = |id: NodeId| known.iter().position(|(member, _)| *member == id);
            endpoint
                .leader()
                .and_then(position_of)
                .or_else(|| position_of(*member))
        });
        if let Some(position) = position {
            self.preferred.store(position, Ordering::Relaxed);
        }
    }

    /// Returns the first explanation of a missing leader that any endpoint has.
    pub(crate) fn why_no_leader(&self) -> Option<String> {
        self.with_list(|known| {
            known
                .iter()
                .find_map(|(_, endpoint)| endpoint.why_no_leader())
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.with_list(<[MemberEndpoint]>::len)
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.with_list(|known| known.iter().map(|(member, _)| *member).collect())
    }

    fn with_list<T>(&self, read_list: impl FnOnce(&[MemberEndpoint]) -> T) -> T {
        read_list(&ignore_poison(self.known.read()))
    }
}
