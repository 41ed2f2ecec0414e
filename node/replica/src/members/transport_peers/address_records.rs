//! [`AddressRecords`]: the leader records the addresses that members were started with in the log.
//!
//! An operator supplies the address of a member that is added or moved. The initial members'
//! addresses come only from each node's startup configuration. After a move of all machines, the
//! same holds for every member. An address in the log reaches all members, even those that are
//! started without addresses. So the leader records an address if the member reports that address
//! itself, and is currently connected there. The leader's own address must be confirmed by another
//! member.
//!
//! An address that an operator announces takes precedence over a member's current address. A move
//! may be announced first, and the member may restart several times before it moves. Until then the
//! log also keeps the former address ([`Membership::moves_from`]), and a member that is still there
//! causes no change.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Generation, Membership, NodeId, Time};
use quorate_retry::Backoff;

use crate::context::Context;
use crate::members::Members;
use crate::members::transport_peers::TransportPeers;
use crate::message::admin_request::{AdminOutcome, check_addresses};
use crate::message::peer_message::PeerMessage;

/// The leader's state for collecting and recording the members' addresses.
#[derive(Debug)]
pub(crate) struct AddressRecords {
    /// This node's advertised address.
    pub(crate) own: Option<String>,
    /// The report of each member since it last became reachable.
    reports: BTreeMap<NodeId, AddressReport>,
    /// The generation that this node leads or coordinates, if any.
    generation: Option<Generation>,
    /// Whether an entry with addresses is in flight.
    is_writing: bool,
    /// Whether a leadership transfer waits for that entry.
    has_deferred_transfer: bool,
    /// The earliest time of the next round of queries.
    query_at: Time,
    /// Timeout for responses. It doubles with each round, because some members never respond.
    wait: Duration,
    /// The time at which the leader next compares the addresses with the log, or [`Time::MAX`].
    deadline: Time,
}

/// The addresses that a member has reported.
#[derive(Debug)]
struct AddressReport {
    /// The member's advertised address.
    own: Option<String>,
    /// The address at which the member reaches this node.
    reaches_us_at: Option<String>,
}

impl AddressRecords {
    pub(crate) const fn new() -> Self {
        Self {
            own: None,
            reports: BTreeMap::new(),
            generation: None,
            is_writing: false,
            has_deferred_transfer: false,
            query_at: Time::ZERO,
            wait: Duration::ZERO,
            deadline: Time::MAX,
        }
    }

    pub(crate) const fn next_deadline(&self) -> Time {
        self.deadline
    }

    /// Returns whether the recorded leadership is current, and no leadership transfer is deferred.
    pub(crate) fn is_steady(&self, cx: &Context) -> bool {
        let led = cx.coordinates().then_some(cx.engine_status.generation);
        self.generation == led && !self.has_deferred_transfer
    }

    /// Discards all reports and queries again, because the members or their addresses have changed.
    pub(crate) fn reset(&mut self, now: Time) {
        self.reports.clear();
        self.query_now(now);
    }

    /// Discards the report of a member that became unreachable. It may have another address when it
    /// reconnects.
    pub(crate) fn peer_unreachable(&mut self, peer: NodeId) {
        self.reports.remove(&peer);
    }

    /// Schedules an immediate query, if this node is the leader.
    fn query_now(&mut self, now: Time) {
        if self.generation.is_some() {
            self.query_at = now;
            self.wait = Duration::ZERO;
            self.deadline = now;
        }
    }

    /// Defers a leadership transfer if an entry with addresses is in flight. Returns whether the
    /// transfer was deferred.
    pub(crate) const fn defer_transfer(&mut self) -> bool {
        self.has_deferred_transfer = self.is_writing;
        self.has_deferred_transfer
    }

    /// Records the addresses that `from` reports for itself and for this node.
    pub(crate) fn record_report(&mut self, from: NodeId, me: NodeId, members: &Membership) {
        if self.generation.is_some() && members.contains(me) {
            let address = |node| members.address(node).map(str::to_owned);
            self.reports.insert(
                from,
                AddressReport {
                    own: address(from),
                    reaches_us_at: address(me),
                },
            );
            self.deadline = Time::ZERO;
        }
    }
}

impl AddressRecords {
    /// Updates the leadership. `leads` is the generation that this node leads. Queries again if
    /// connections have changed.
    pub(crate) fn set_leadership(
        &mut self,
        now: Time,
        leads: Option<Generation>,
        have_connections_changed: bool,
    ) {
        if self.generation != leads {
            self.generation = leads;
            self.deadline = Time::MAX;
            self.is_writing = false;
            self.reset(now);
        }
        if have_connections_changed {
            self.query_now(now);
        }
    }

    /// Returns `true` once when a deferred leadership transfer can proceed.
    pub(crate) const fn resume_transfer(&mut self) -> bool {
        let resumes = self.has_deferred_transfer && !self.is_writing;
        self.has_deferred_transfer &= !resumes;
        resumes
    }

    /// Handles the outcome of the entry with addresses.
    pub(crate) fn handle_outcome(&mut self, outcome: &AdminOutcome, cx: &Context) {
        let timing = cx.config.timing();
        self.is_writing = false;
        if self.generation.is_some() {
            self.deadline = match outcome {
                AdminOutcome::Done => cx.now,
                AdminOutcome::NotTaken => cx.now + timing.heartbeat,
                AdminOutcome::Refused(_) | AdminOutcome::Unknown => {
                    cx.now + timing.election_timeout_max
                }
            };
        }
    }
}

impl<O> Members<O> {
    /// Returns the membership with corrected addresses, if this leader should propose it now.
    pub(crate) fn addresses_to_record(
        &mut self,
        effective: &Membership,
        cx: &mut Context,
    ) -> Option<Membership> {
        let records = &mut self.peers.records;
        if cx.now < records.deadline {
            return None; // the common case
        }
        records.deadline = Time::MAX;
        // Wait until a membership change has completed.
        if records.is_writing || self.ask_for_addresses(effective, cx) || effective.is_joint() {
            return None;
        }
        let new = effective
            .members()
            .filter_map(|node| Some((node, self.new_address(node, effective, cx)?)));
        let new: Vec<(NodeId, &str)> = new.collect();
        let updated = with_new_addresses(effective, &new)?;
        let yields_to_admin = self.admin.is_busy();
        let records = &mut self.peers.records;
        if yields_to_admin {
            records.deadline = cx.now + cx.config.heartbeat;
            return None;
        }
        records.is_writing = true;
        Some(updated)
    }

    /// Queries the members whose reports are missing. Returns whether to wait for the responses.
    /// The wait is short, because some members never respond.
    fn ask_for_addresses(&mut self, effective: &Membership, cx: &mut Context) -> bool {
        let me = cx.identity.node;
        let timeout = cx.config.election_timeout_max;
        let discovery = &self.peers.discovery;
        let records = &mut self.peers.records;
        let is_own_unconfirmed = records.own.is_some()
            && (effective.address(me) != records.own.as_deref()
                || effective.moves_from(me).is_some());
        let needs_query = |peer: &NodeId| {
            !records.reports.contains_key(peer)
                && (is_own_unconfirmed
                    || effective.address(*peer) != discovery.connected_address(*peer))
        };
        let to_query: Vec<NodeId> = discovery
            .connected_peers()
            .filter(|peer| effective.contains(*peer))
            .filter(needs_query)
            .collect();
        if to_query.is_empty() {
            return false;
        }
        let is_due = records.query_at <= cx.now;
        if is_due {
            records.wait = Backoff::new(timeout, timeout * 32).after(records.wait);
            records.query_at = cx.now + records.wait;
            for peer in &to_query {
                cx.send(*peer, PeerMessage::MembersWanted);
            }
        }
        records.deadline = records.query_at;
        records.wait <= timeout && to_query.iter().any(|peer| effective.is_voter(*peer))
    }

    /// Returns the address to record for `node`, if the log needs an update.
    fn new_address(&self, node: NodeId, effective: &Membership, cx: &Context) -> Option<&str> {
        let me = cx.identity.node;
        let records = &self.peers.records;
        let actual = if node == me {
            let own = records.own.as_deref()?;
            let is_confirmed = records
                .reports
                .values()
                .any(|report| report.reaches_us_at.as_deref() == Some(own));
            if !is_confirmed {
                return None;
            }
            own
        } else {
            self.peers.discovery.connected_address(node)?
        };
        let former = effective.moves_from(node);
        if effective.address(node) == Some(actual) {
            return former.map(|_| actual); // the announced move has happened
        }
        let is_self_reported =
            node == me || records.reports.get(&node)?.own.as_deref() == Some(actual);
        let is_still_there = former.is_some_and(|former| former.is_empty() || former == actual);
        (is_self_reported && !is_still_there).then_some(actual)
    }
}

impl TransportPeers {
    /// Returns the membership `target` that an operator requests, with the former address of each
    /// member that is about to move.
    pub(crate) fn with_moves(
        &self,
        mut target: Membership,
        before: &Membership,
        cx: &Context,
    ) -> Membership {
        if !self.discovery.has_addresses() {
            return target;
        }
        let remaining: Vec<NodeId> = target
            .members()
            .filter(|node| before.contains(*node))
            .collect();
        for node in remaining {
            let Some(to) = target.address(node) else {
                continue;
            };
            let former = if before.address(node) == Some(to) {
                // A move that was announced earlier stays pending.
                before.moves_from(node)
            } else {
                let current = self.current_address(node, before, cx);
                if current == to { None } else { Some(current) }
            };
            let updated = match former {
                Some(former) => target.clone().with_move(node, to, former),
                None => target.clone().with_address(node, to),
            };
            if let Ok(updated) = updated {
                target = updated;
            }
        }
        target
    }

    /// Returns the current address of a member that is about to move, or an empty string if it is
    /// unknown.
    fn current_address<'a>(
        &'a self,
        node: NodeId,
        logged: &'a Membership,
        cx: &Context,
    ) -> &'a str {
        if node == cx.identity.node
            && let Some(own) = &self.records.own
        {
            return own;
        }
        self.discovery
            .connected_address(node)
            .or_else(|| logged.moves_from(node))
            .or_else(|| logged.address(node))
            .unwrap_or_default()
    }
}

/// Returns `members` with the `new` addresses, or `None` if nothing changes. Skips an address that
/// another member has.
fn with_new_addresses(members: &Membership, new: &[(NodeId, &str)]) -> Option<Membership> {
    // Try all addresses at once first, because members may have swapped addresses.
    let all_at_once = new
        .iter()
        .try_fold(members.clone(), |updated, &(node, address)| {
            updated.with_address(node, address).ok()
        });
    let mut updated = members.clone();
    if let Some(all) = all_at_once
        && check_addresses(&all, members).is_ok()
    {
        updated = all;
    } else {
        for &(node, address) in new {
            if let Ok(next) = updated.clone().with_address(node, address)
                && check_addresses(&next, &updated).is_ok()
            {
                updated = next;
            }
        }
    }
    if updated == *members {
        None
    } else {
        Some(updated)
    }
}
