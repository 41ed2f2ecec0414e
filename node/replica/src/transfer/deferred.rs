//! [`DeferredTransfers`]: delegated transfers that wait for a new snapshot of this follower.
//!
//! Voters take their snapshots in turn, so a follower's snapshot is often older than the start of
//! the leader's log. The follower then takes a new snapshot, and reports progress meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Index, NodeId, Time};

use crate::context::Context;
use crate::message::peer_message::{PeerMessage, TransferProgress};

/// A leader's request to send a snapshot to a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DelegatedTransfer {
    pub(crate) leader: NodeId,
    pub(crate) to: NodeId,
    /// The minimum index of the snapshot.
    pub(crate) least: Index,
}

/// The delegated transfers that have no suitable snapshot yet.
#[derive(Debug)]
pub(crate) struct DeferredTransfers {
    report_interval: Duration,
    /// The transfers, by receiver.
    deferred: BTreeMap<NodeId, Deferred>,
}

#[derive(Debug)]
struct Deferred {
    transfer: DelegatedTransfer,
    /// The time of the next progress report.
    report_at: Time,
    /// The end of the wait. A snapshot that hangs must not keep the receiver from catching up.
    until: Time,
}

impl DeferredTransfers {
    pub(crate) const fn new(report_interval: Duration) -> Self {
        Self {
            report_interval,
            deferred: BTreeMap::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.deferred.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.deferred
            .values()
            .map(|deferred| deferred.report_at.min(deferred.until))
            .min()
            .unwrap_or(Time::MAX)
    }

    /// Defers `transfer` for at most `timeout`, in place of any other transfer to its receiver.
    pub(crate) fn insert(&mut self, now: Time, transfer: DelegatedTransfer, timeout: Duration) {
        let deferred = Deferred {
            transfer,
            report_at: now + self.report_interval,
            until: now + timeout,
        };
        self.deferred.insert(transfer.to, deferred);
    }

    /// Removes a transfer whose time has run out, or for which `can_wait` returns `false`.
    pub(crate) fn take_ended(
        &mut self,
        now: Time,
        can_wait: impl Fn(DelegatedTransfer) -> bool,
    ) -> Option<DelegatedTransfer> {
        let ended = self
            .deferred
            .values()
            .find(|deferred| deferred.until <= now || !can_wait(deferred.transfer))?
            .transfer;
        self.deferred.remove(&ended.to);
        Some(ended)
    }

    /// Sends the progress reports that are due.
    pub(crate) fn report_progress(&mut self, cx: &mut Context) {
        for deferred in self.deferred.values_mut() {
            if deferred.report_at <= cx.now {
                deferred.report_at = cx.now + self.report_interval;
                let DelegatedTransfer { leader, to, .. } = deferred.transfer;
                let progress = TransferProgress::InProgress;
                cx.send(leader, PeerMessage::SnapshotProgress { to, progress });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::tests::context;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn deferred_transfer_reports_progress_until_timeout() {
        let mut cx = context(2);
        let start = cx.now;
        let mut deferred = DeferredTransfers::new(SECOND);
        let transfer = DelegatedTransfer {
            leader: NodeId(1),
            to: NodeId(3),
            least: Index(9),
        };
        deferred.insert(start, transfer, SECOND * 5 / 2);
        for reports in 1..=2 {
            cx.now = deferred.next_deadline();
            assert!(deferred.take_ended(cx.now, |_| true).is_none());
            deferred.report_progress(&mut cx);
            deferred.report_progress(&mut cx);
            assert_eq!(cx.frames.len(), reports);
        }
        let end = deferred.next_deadline();
        assert_eq!(end, start + SECOND * 5 / 2);
        assert!(deferred.take_ended(end, |_| true).is_some());
        assert!(deferred.is_empty());
    }
}
