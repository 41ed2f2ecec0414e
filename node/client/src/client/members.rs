//! [`Members`]: a client's member list, the member that the client tries first, and the members
//! that it avoids.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use quorate_consensus_api::{Error, NodeId, Time};
use quorate_lock::{ignore_poison, lock};
use quorate_retry::{FailureKind, SlowTargets};
use tokio::time::Instant;

use crate::client::endpoint::Endpoint;

/// The identity of an entry in a member list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemberKey {
    Node(NodeId),
    /// The position of an address that the user has given without a node ID.
    Given(usize),
}

pub(crate) type MemberEndpoint = (MemberKey, Arc<dyn Endpoint>);

/// Converts a list that the user has given with node IDs.
pub(crate) fn keyed(
    members: impl IntoIterator<Item = (NodeId, Arc<dyn Endpoint>)>,
) -> impl Iterator<Item = MemberEndpoint> {
    members
        .into_iter()
        .map(|(node, endpoint)| (MemberKey::Node(node), endpoint))
}

/// A client's member list, which can be replaced while requests are in flight.
pub(crate) struct Members {
    known: RwLock<Vec<MemberEndpoint>>,
    /// Whether `known` has replaced an earlier list, whose members may have admitted the client.
    was_replaced: AtomicBool,
    /// The position of the member to which the next command goes first.
    preferred: AtomicUsize,
    slow: Mutex<SlowTargets<MemberKey>>,
    /// The time zero of `slow`.
    created: Instant,
}

impl Members {
    pub(crate) fn new(members: impl IntoIterator<Item = MemberEndpoint>) -> Self {
        Self {
            known: RwLock::new(members.into_iter().collect()),
            was_replaced: AtomicBool::new(false),
            preferred: AtomicUsize::new(0),
            slow: Mutex::default(),
            created: Instant::now(),
        }
    }

    pub(crate) fn replace(&self, members: impl IntoIterator<Item = MemberEndpoint>) {
        let members = members.into_iter().collect();
        self.was_replaced.store(true, Ordering::Relaxed);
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

    /// Returns the first member after `position` that is not avoided, if there is another member.
    pub(crate) fn alternative_to(&self, position: usize) -> Option<MemberEndpoint> {
        let mut others = (1..self.count()).filter_map(|step| self.at(position.wrapping_add(step)));
        others.find(|(member, _)| !self.is_avoided(*member))
    }

    /// Returns the current time, for [`record_attempt`](Self::record_attempt).
    pub(crate) fn now(&self) -> Time {
        Time::ZERO + self.created.elapsed()
    }

    /// Returns whether the member at `position` has recently timed out or lagged.
    pub(crate) fn is_avoided_at(&self, position: usize) -> bool {
        self.at(position)
            .is_some_and(|(member, _)| self.is_avoided(member))
    }

    fn is_avoided(&self, member: MemberKey) -> bool {
        lock(&self.slow).is_avoided(&member, self.now())
    }

    /// Records the end of an attempt at `member` that started at `began`.
    pub(crate) fn record_attempt(&self, member: MemberKey, began: Time, error: Option<&Error>) {
        let mut slow = lock(&self.slow);
        match error {
            Some(error) => {
                slow.record_failure(member, FailureKind::of(error), began, self.now());
            }
            None => slow.record_success(&member),
        }
    }

    /// Records that `member` accepted a command. The next command goes first to the leader that
    /// `member` reported. It goes to `member` if that leader is unknown or avoided.
    pub(crate) fn record_accepted(&self, (member, endpoint): &MemberEndpoint) {
        let position = self.with_list(|known| {
            let position_of = |id: MemberKey| known.iter().position(|(member, _)| *member == id);
            endpoint
                .leader()
                .map(MemberKey::Node)
                .filter(|leader| !self.is_avoided(*leader))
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

    /// Returns whether every member of the first list rejects this client, and none has ever
    /// admitted it.
    pub(crate) fn reject_new_client(&self) -> bool {
        self.with_list(|known| {
            !self.was_replaced.load(Ordering::Relaxed)
                && !known.is_empty()
                && known
                    .iter()
                    .all(|(_, endpoint)| endpoint.rejects_new_client())
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.with_list(<[MemberEndpoint]>::len)
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        let id = |(member, _): &MemberEndpoint| match member {
            MemberKey::Node(node) => Some(*node),
            MemberKey::Given(_) => None,
        };
        self.with_list(|known| known.iter().filter_map(id).collect())
    }

    fn with_list<T>(&self, read_list: impl FnOnce(&[MemberEndpoint]) -> T) -> T {
        read_list(&ignore_poison(self.known.read()))
    }
}
