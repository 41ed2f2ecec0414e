//! [`TransportPeers`]: keeps the transport's peer addresses and store IDs in sync with the
//! effective membership.

mod address_discovery;
mod address_records;
mod unknown_peers;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Index, LogSummary, Membership, NodeId, Time};

use crate::context::Context;
use crate::context::outputs::Action;
use crate::members::transport_peers::address_discovery::AddressDiscovery;
use crate::members::transport_peers::address_records::AddressRecords;
use crate::members::transport_peers::unknown_peers::UnknownPeers;

/// The peers that the transport knows, and the state of address discovery and recording.
#[derive(Debug)]
pub(crate) struct TransportPeers {
    /// The membership that was last passed to the transport.
    pub(super) known: Membership,
    /// The newest membership in the log at startup, with its index. Peers are dialled at its
    /// addresses until that index is committed. Otherwise an engine that does not know the commit
    /// index yet could not reach them.
    logged: Option<(Index, Membership)>,
    /// Removed members, with the time at which the transport forgets them. Until then it delivers
    /// the last messages to them.
    leaving: BTreeMap<NodeId, Time>,
    /// Time for which the transport keeps a removed member.
    timeout: Duration,
    /// Requests the addresses that this node lacks.
    pub(crate) discovery: AddressDiscovery,
    /// Records the members' addresses in the log, while this node leads.
    pub(crate) records: AddressRecords,
    /// The peers that were added although the membership does not list them.
    pub(super) unknown: UnknownPeers,
}

impl TransportPeers {
    pub(crate) fn new(timeout: Duration, summary: &LogSummary) -> Self {
        Self {
            known: Membership::default(),
            logged: logged_members(summary),
            leaving: BTreeMap::new(),
            timeout,
            discovery: AddressDiscovery::new(),
            records: AddressRecords::new(),
            unknown: UnknownPeers::default(),
        }
    }

    /// Returns whether the transport has forgotten all removed members.
    pub(crate) fn is_settled(&self) -> bool {
        self.leaving.is_empty()
    }

    /// Returns whether the transport knows the `effective` membership, and no address has to be
    /// requested or recorded.
    pub(crate) fn is_steady(&self, effective: &Membership, cx: &Context) -> bool {
        let are_addresses_kept =
            || self.discovery.is_steady(effective, cx) && self.records.is_steady(cx);
        self.logged.is_none()
            && self.unknown.is_steady()
            && self.known == *effective
            && self.next_deadline() == Time::MAX
            && (!cx.capabilities.membership_change || are_addresses_kept())
    }

    pub(crate) fn next_deadline(&self) -> Time {
        let due = self
            .discovery
            .next_deadline()
            .min(self.records.next_deadline());
        self.leaving.values().copied().fold(due, Time::min)
    }

    /// Passes membership changes to the transport, and removes peers whose time is over. `commit`
    /// is the commit index.
    #[inline]
    pub(crate) fn update(
        &mut self,
        now: Time,
        effective: &Membership,
        commit: Index,
        actions: &mut Vec<Action>,
    ) {
        if self.logged.is_some() || !self.leaving.is_empty() || *effective != self.known {
            self.apply_changes(now, effective, commit, actions);
        }
    }

    /// Appends the transport actions for changed addresses and stores, and for removed members
    /// whose time is over.
    #[cold]
    fn apply_changes(
        &mut self,
        now: Time,
        members: &Membership,
        commit: Index,
        actions: &mut Vec<Action>,
    ) {
        self.logged.take_if(|(index, _)| *index <= commit);
        let members = &match &self.logged {
            Some((_, logged)) => with_addresses(members, logged),
            None => Cow::Borrowed(members),
        };
        // An empty membership does not mean that any member has left.
        let is_new = **members != self.known && members.members().next().is_some();
        if is_new {
            for node in members.members() {
                self.leaving.remove(&node);
                if let Some(address) = members.address(node)
                    && self.known.address(node) != Some(address)
                {
                    actions.push(Action::SetAddress(node, Some(address.to_owned())));
                }
            }
            let removed = || self.known.members().filter(|node| !members.contains(*node));
            for node in members.members().chain(removed()) {
                let store = members.store(node);
                if self.known.store(node) != store {
                    actions.push(Action::SetStore(node, store));
                }
            }
            self.leaving
                .extend(removed().map(|node| (node, now + self.timeout)));
            self.known = members.clone().into_owned();
            self.records.reset(now);
        }
        self.leaving.retain(|node, at| {
            let stays = *at > now;
            if !stays {
                actions.push(Action::SetAddress(*node, None));
            }
            stays
        });
    }
}

/// Returns the newest membership in the log, committed or not, with its index.
fn logged_members(summary: &LogSummary) -> Option<(Index, Membership)> {
    let newest = summary.memberships().last()?;
    Some((newest.index, Membership::decode(&newest.body).ok()?))
}

/// Returns `members` with the addresses that `others` lists.
fn with_addresses<'a>(members: &'a Membership, others: &Membership) -> Cow<'a, Membership> {
    let mut updated = Cow::Borrowed(members);
    for node in members.members() {
        let Some(address) = others.address(node) else {
            continue;
        };
        if updated.address(node) != Some(address)
            && let Ok(moved) = Membership::clone(&updated).with_address(node, address)
        {
            updated = Cow::Owned(moved);
        }
    }
    updated
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Entry, EntryKind, LogTime, Op, ProposalId, StoreId};

    use super::*;
    use crate::fixtures::voters;

    fn to(address: &str) -> Action {
        Action::SetAddress(NodeId(2), Some(address.to_owned()))
    }

    /// Returns the actions for the transport after an update with `members`.
    fn update(
        peers: &mut TransportPeers,
        now: Time,
        members: &Membership,
        commit: u64,
    ) -> Vec<Action> {
        let mut actions = Vec::new();
        peers.update(now, members, Index(commit), &mut actions);
        actions
    }

    #[test]
    fn update_sets_addresses_at_once_and_removes_peers_later() {
        let mut peers = TransportPeers::new(Duration::from_secs(1), &LogSummary::default());
        let two = voters(&[1, 3]);
        let three = voters(&[1, 2, 3]);
        assert_eq!(
            update(&mut peers, Time(0), &three, 0),
            [],
            "no address is known"
        );
        let addressed = three.with_address(NodeId(2), "b:1").unwrap();
        assert_eq!(update(&mut peers, Time(1), &addressed, 0), [to("b:1")]);
        assert_eq!(update(&mut peers, Time(2), &addressed, 0), []);
        assert_eq!(update(&mut peers, Time(3), &two, 0), []);
        let at = peers.next_deadline();
        assert_eq!(
            update(&mut peers, at, &two, 0),
            [Action::SetAddress(NodeId(2), None)]
        );
        assert_eq!(
            update(&mut peers, at, &addressed, 0),
            [to("b:1")],
            "the address of a member that is added again is set again"
        );
        assert_eq!(peers.next_deadline(), Time::MAX);
    }

    /// A node with a wiped store was started with the initial members, and is added again. It keeps
    /// the peers that it was started with.
    #[test]
    fn update_empty_membership_removes_no_peer() {
        let mut peers = TransportPeers::new(Duration::from_secs(1), &LogSummary::default());
        assert_eq!(update(&mut peers, Time(0), &voters(&[1, 2, 3]), 0), []);
        assert_eq!(update(&mut peers, Time(1), &Membership::default(), 0), []);
        assert_eq!(peers.next_deadline(), Time::MAX);
    }

    /// A member that is added again has a new store. The old store ID must not block its
    /// connection.
    #[test]
    fn update_changed_store_is_passed_to_transport() {
        let mut peers = TransportPeers::new(Duration::from_secs(1), &LogSummary::default());
        let three = voters(&[1, 2, 3]);
        let known = three.clone().with_store(NodeId(2), StoreId(7)).unwrap();
        let two = voters(&[1, 3]);
        let with_new_store = three.clone().with_store(NodeId(2), StoreId(8)).unwrap();
        let actions_taken = [
            &three,
            &known,
            &known,
            &two,
            &three,
            &with_new_store,
            &three,
        ]
        .map(|members| update(&mut peers, Time(0), members, 0));
        let change = |store| vec![Action::SetStore(NodeId(2), store)];
        let first = change(Some(StoreId(7)));
        let again = change(Some(StoreId(8)));
        assert_eq!(
            actions_taken,
            [
                vec![],
                first,
                vec![],
                change(None),
                vec![],
                again,
                change(None)
            ]
        );
    }

    /// The other members may have committed a different entry at that index.
    #[test]
    fn uncommitted_addresses_apply_until_index_is_committed() {
        let at = |address| voters(&[1, 2]).with_address(NodeId(2), address).unwrap();
        let mut summary = LogSummary::default();
        let proposal = ProposalId::default();
        let time = LogTime::ZERO;
        let moved = Entry::new(EntryKind::Membership, 0, proposal, time, at("b:1").encode());
        summary.replay(&Op::Put(Entry {
            index: Index(7),
            ..moved
        }));
        let mut peers = TransportPeers::new(Duration::from_secs(1), &summary);
        let actions_taken =
            [0, 6, 7, 8].map(|commit| update(&mut peers, Time(0), &at("a:1"), commit));
        assert_eq!(
            actions_taken,
            [vec![to("b:1")], vec![], vec![to("a:1")], vec![]]
        );
    }
}
