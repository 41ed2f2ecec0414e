//! [`RunningCheck`]: a health check in progress.
//!
//! The target of a check is the highest commit index that any member had when it was first asked.
//! A member lags if it does not reach the target before the timeout. So lag is measured in time,
//! and is independent of the write rate and the size of entries.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::quorum::majority;
use quorate_consensus_api::{Address, ConnectionState, Index, LogTime, NodeId, StoreId, Time};

use crate::health::{Contact, Health, MemberHealth, MemberReport, assessment};
use crate::status::Status;

/// The reports that a health check has collected so far.
#[derive(Debug)]
pub(crate) struct RunningCheck {
    /// The number that matches the members' reports to this check.
    pub(crate) id: u64,
    pub(crate) started_at: Time,
    /// The index that each member must commit and apply in order not to lag.
    target: Index,
    /// The engine's quorum size, if it may differ from a majority.
    pub(crate) voters_needed: Option<usize>,
    pub(crate) inquiry: Inquiry,
    /// The newest report of each member, with the offset of its wall clock.
    reports: BTreeMap<NodeId, (MemberReport, ClockOffset)>,
}

/// Whether the observer has asked the other members, which decides what their silence means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Inquiry {
    /// A member without a report does not respond.
    Made,
    /// The observer is bootstrapping or has stopped. Only a connection shows that a member runs.
    Impossible,
    /// Only the observer's status is known. A member runs unless its connection shows otherwise.
    Omitted,
}

/// The lowest and the highest possible offset of a member's wall clock from the observer's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ClockOffset {
    low_ms: i64,
    high_ms: i64,
}

/// What an observer knows about a peer apart from the current check.
#[derive(Clone, Default, Debug)]
pub(crate) struct KnownPeer {
    /// The store that the peer has last sent from, if the membership records another store.
    pub(crate) other_store: Option<StoreId>,
    pub(crate) client_address: Option<String>,
    pub(crate) zone: Option<String>,
}

/// What an observer knows about each peer.
pub(crate) type KnownPeers = BTreeMap<NodeId, KnownPeer>;

impl RunningCheck {
    pub(crate) const fn new(id: u64, now: Time) -> Self {
        Self {
            id,
            started_at: now,
            target: Index::ZERO,
            voters_needed: None,
            inquiry: Inquiry::Made,
            reports: BTreeMap::new(),
        }
    }

    /// Records a report. `now` and `wall` are the observer's clocks.
    pub(crate) fn record(&mut self, report: MemberReport, now: Time, wall: LogTime) {
        if !self.reports.contains_key(&report.node) {
            self.target = self.target.max(report.commit);
        }
        // The member read its clock between the start of the check and now.
        let elapsed = i64::try_from(now.since(self.started_at).as_millis()).unwrap_or(i64::MAX);
        let low_ms = report.wall.0.wrapping_sub(wall.0).cast_signed();
        let offset = ClockOffset {
            low_ms,
            high_ms: low_ms.saturating_add(elapsed),
        };
        self.reports.insert(report.node, (report, offset));
    }

    /// Returns whether the check still waits for `node`.
    pub(crate) fn waits_for(&self, node: NodeId, status: &Status) -> bool {
        match self.reports.get(&node) {
            Some((report, _)) => report.commit.min(report.applied) < self.target,
            None => reach(status, node) != Some(ConnectionState::Closed),
        }
    }

    /// Returns the result. Problems that no member has reported start at `wall`.
    pub(crate) fn finish(
        &self,
        status: &Status,
        peers: &KnownPeers,
        skew_max: Duration,
        wall: LogTime,
    ) -> Health {
        let membership = &status.membership;
        let mut nodes: Vec<NodeId> = membership.members().chain([status.node]).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let voter_sets = [
            (membership.voters(), self.voters_needed),
            (membership.outgoing(), None),
        ]
        .into_iter()
        .filter(|(voters, _)| !voters.is_empty())
        .map(|(voters, needed)| (voters.to_vec(), needed.unwrap_or(majority(voters.len()))));
        let mut health = Health {
            cluster: String::new(),
            cluster_id: self
                .reports
                .get(&status.node)
                .and_then(|(own, _)| own.cluster_id),
            observer: status.node,
            checked_at: wall,
            members: nodes
                .into_iter()
                .map(|node| self.member(node, status, peers, skew_max))
                .collect(),
            problems: Vec::new(),
            warnings: Vec::new(),
            voter_sets: voter_sets.collect(),
            archive_lags: Vec::new(),
        };
        health.problems = assessment::problems(&health);
        health
    }

    /// Returns the result for the member `node`. A clock skew up to `skew_max` is reported as 0.
    fn member(
        &self,
        node: NodeId,
        status: &Status,
        peers: &KnownPeers,
        skew_max: Duration,
    ) -> MemberHealth {
        let report = self.reports.get(&node).map(|(report, _)| report);
        let connection = status
            .connections
            .iter()
            .find(|connection| connection.peer == node);
        let address = status
            .membership
            .address(node)
            .or_else(|| Some(&connection?.address))
            .or_else(|| report?.address.as_deref());
        let address = address
            .filter(|address| !address.is_empty())
            .map(str::to_owned);
        let known = peers.get(&node).cloned().unwrap_or_default();
        let client_address = match report {
            Some(report) => report.client_address.clone(),
            None => known.client_address,
        };
        let zone = match report {
            Some(report) => report.zone.clone(),
            None => known.zone,
        };
        let is_connected = match connection {
            Some(connection) => connection.reach == ConnectionState::Open && connection.calls,
            None => self.inquiry == Inquiry::Omitted,
        };
        // A process on another store accepts no query.
        let is_asked = self.inquiry == Inquiry::Made && known.other_store.is_none();
        let contact = match report {
            Some(report) => Contact::Reported(Box::new(report.clone())),
            None if is_connected && !is_asked => Contact::Connected {
                is_lag_known: status.peers.iter().any(|progress| progress.peer == node),
            },
            None => Contact::Silent,
        };
        let behind = |index: Index, of: Index| of.0.saturating_sub(index.0);
        MemberHealth {
            node,
            client_address: client_address
                .and_then(|client| reachable_address(&client, address.as_deref())),
            address,
            zone,
            lag_entries: match &contact {
                Contact::Reported(report) => behind(report.commit, self.target),
                Contact::Connected { .. } => self.known_lag(node, status),
                Contact::Silent => 0,
            },
            unapplied_entries: report.map_or(0, |report| {
                behind(report.applied, report.commit.min(self.target))
            }),
            clock_skew_ms: self
                .clock_skew(node)
                .filter(|ms| u128::from(ms.unsigned_abs()) > skew_max.as_millis())
                .unwrap_or(0),
            contact,
        }
    }

    /// Returns the entries that `node` lacks according to the observer, which only a leader knows.
    fn known_lag(&self, node: NodeId, status: &Status) -> u64 {
        let progress = status.peers.iter().find(|progress| progress.peer == node);
        progress.map_or(0, |progress| {
            self.target.0.saturating_sub(progress.matched.0)
        })
    }

    /// Returns the smallest possible offset of the wall clock of `node` from the median, in
    /// milliseconds.
    fn clock_skew(&self, node: NodeId) -> Option<i64> {
        let (_, offset) = self.reports.get(&node)?;
        let mut offsets: Vec<ClockOffset> =
            self.reports.values().map(|(_, offset)| *offset).collect();
        offsets.sort_unstable();
        let median = offsets[(offsets.len() - 1) / 2];
        // Both values are zero if the two ranges overlap.
        let ahead_ms = offset.low_ms.saturating_sub(median.high_ms).max(0);
        let behind_ms = offset.high_ms.saturating_sub(median.low_ms).min(0);
        Some(ahead_ms + behind_ms)
    }
}

/// Implements [`Health::from_status`].
pub(super) fn from_status(status: &Status, committed: Index, now: LogTime) -> Health {
    let mut check = RunningCheck::new(0, Time::ZERO);
    check.record(MemberReport::from_status(status, now), Time::ZERO, now);
    check.target = committed;
    check.inquiry = if status.stopped.is_none() {
        Inquiry::Omitted
    } else {
        Inquiry::Impossible
    };
    let mut health = check.finish(status, &KnownPeers::new(), Duration::MAX, now);
    health.warnings = status
        .warnings
        .iter()
        .map(|note| (LogTime::ZERO, note.clone()))
        .collect();
    health
}

/// Returns the state of the observer's connection to `node`, if the transport reports it.
fn reach(status: &Status, node: NodeId) -> Option<ConnectionState> {
    status
        .connections
        .iter()
        .find(|connection| connection.peer == node)
        .map(|connection| connection.reach)
}

/// Replaces an unspecified host in `client` by the host of `peer`.
fn reachable_address(client: &str, peer: Option<&str>) -> Option<String> {
    match client.rsplit_once(':')? {
        ("0.0.0.0" | "[::]", port) => {
            let peer = peer?.parse::<Address>().ok()?.to_string();
            Some(format!("{}:{port}", peer.rsplit_once(':')?.0))
        }
        _ => Some(client.to_owned()),
    }
}
