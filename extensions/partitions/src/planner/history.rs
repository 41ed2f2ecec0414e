//! [`History`]: what the planner remembers from earlier rounds. Its unit of time is the round.
//!
//! The history is not replicated. A new leader of the map starts with an empty history, which only
//! delays the replacement of a dead host, and retries failed actions earlier.

use std::collections::BTreeMap;
use std::mem;

use quorate_consensus_api::{GroupId, NodeId};
use quorate_retry::Backoff;

use crate::map::plan::Move;
use crate::report::{HostState, Report};

/// Maximum length of a backoff, in rounds.
const BACKOFF_ROUNDS_MAX: u32 = 64;
/// The lengths of the consecutive backoffs of a subject, in rounds.
const BACKOFF: Backoff<u32> = Backoff::new(2, BACKOFF_ROUNDS_MAX);

/// The subject of a backoff.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Subject {
    /// Splits of the group.
    Split(GroupId),
    /// Leadership transfers in the group.
    Transfer(GroupId),
    /// Leadership transfers to the host.
    Leader(NodeId),
}

/// The latest backoff of a subject, which may have ended.
#[derive(Clone, Copy)]
struct LatestBackoff {
    rounds: u32,
    /// The first round after the backoff.
    until: u64,
}

/// The observations and backoffs that the planner carries from round to round.
#[derive(Default)]
pub(super) struct History {
    round: u64,
    /// For each unreachable host, the first of the consecutive rounds in which it was unreachable.
    unreachable_since: BTreeMap<NodeId, u64>,
    backoffs: BTreeMap<Subject, LatestBackoff>,
    /// The leadership transfers that the last round has attempted.
    transfers: Vec<Move>,
}

impl History {
    /// Begins a round with its report.
    pub(super) fn observe(&mut self, report: &Report) {
        self.round += 1;
        let unreachable = report
            .hosts
            .iter()
            .filter(|host| host.state == HostState::Unreachable);
        let since = |host| {
            self.unreachable_since
                .get(&host)
                .copied()
                .unwrap_or(self.round)
        };
        self.unreachable_since = unreachable.map(|host| (host.id, since(host.id))).collect();
        self.backoffs
            .retain(|_, backoff| self.round < backoff.until + u64::from(BACKOFF_ROUNDS_MAX));
        if !self.transfers.is_empty() {
            self.check_transfers(report);
        }
    }

    /// Starts backoffs for the transfers that failed or did not last. A transfer pauses writes, so
    /// it must not be repeated in every round. A host with a slow disk or a skewed clock gives all
    /// its leaders away, so the host gets a backoff if most transfers to it did not last.
    fn check_transfers(&mut self, report: &Report) {
        let leaders: BTreeMap<_, _> = report
            .groups()
            .map(|group| (group.id, group.leader))
            .collect();
        // For each host, the transfers to it that have lasted minus those that have not.
        let mut margins = BTreeMap::<NodeId, isize>::new();
        for Move { group, to, .. } in mem::take(&mut self.transfers) {
            let has_lasted = leaders.get(&group) == Some(&Some(to));
            *margins.entry(to).or_default() += if has_lasted { 1 } else { -1 };
            if !has_lasted {
                self.back_off(Subject::Transfer(group));
            }
        }
        for (host, _) in margins.into_iter().filter(|(_, margin)| *margin < 0) {
            self.back_off(Subject::Leader(host));
        }
    }

    pub(super) fn record_transfer(&mut self, transfer: Move) {
        self.transfers.push(transfer);
    }

    pub(super) fn back_off(&mut self, subject: Subject) {
        let previous = self
            .backoffs
            .get(&subject)
            .map_or(0, |latest| latest.rounds);
        let rounds = BACKOFF.after(previous);
        self.backoffs.insert(
            subject,
            LatestBackoff {
                rounds,
                until: self.round + u64::from(rounds),
            },
        );
    }

    pub(super) fn is_backing_off(&self, subject: Subject) -> bool {
        self.backoffs
            .get(&subject)
            .is_some_and(|backoff| self.round < backoff.until)
    }

    /// Returns the number of rounds that have passed since the host was first found unreachable.
    /// Rounds are counted instead of time, so that a pause of the planner's own process does not
    /// count.
    pub(super) fn unreachable_rounds(&self, host: NodeId) -> u32 {
        let rounds = self
            .unreachable_since
            .get(&host)
            .map_or(0, |since| self.round - since);
        u32::try_from(rounds).unwrap_or(u32::MAX)
    }
}
