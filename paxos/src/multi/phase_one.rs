//! [`PhaseOne`]: phase 1, in which a new leader adopts the values of earlier ballots (Lamport 2001,
//! section 2.2, P2c; section 3, on the gaps that a new leader fills).
//!
//! The leader requests each report in parts, and asks for the next part when the previous part
//! arrives. So a report of any length comes in frames of bounded size, and a lost part is requested
//! again.

use std::collections::BTreeMap;

use quorate_consensus_api::quorum::Vote;
use quorate_consensus_api::{After, Effects, Entry, Generation, Index, LostTail, NodeId};
use quorate_mutation::mutated;

use super::pending_send::ReportRequest;
use super::proposer::Leadership;
use super::{Body, Message, MultiPaxos, State};
use crate::log::is_well_formed;
use crate::quorum::Phase;

/// The highest possible slot. A report that covers this slot is complete.
pub(super) const LAST_SLOT: Index = Index(u64::MAX);

/// The voters' reports of the values that they have accepted in open slots.
#[derive(Clone, Hash, Debug)]
pub(super) struct PhaseOne {
    /// The progress of each voter's report, sorted by node id.
    reports: Vec<ReportProgress>,
    /// The reported value with the highest ballot, for each slot in which this ballot has not
    /// proposed yet.
    values: BTreeMap<Index, Entry>,
    /// Total size of `values`, in bytes.
    bytes: usize,
    /// The highest commit index in any promise.
    chosen: Index,
    /// The highest slot in which any member has accepted a value.
    last: Index,
}

/// The progress of one voter's report.
#[derive(Clone, Hash, Debug)]
struct ReportProgress {
    voter: NodeId,
    /// The last slot that the report covers so far. `None` until the voter has promised.
    covered: Option<Index>,
    /// True while a request for the next part is in flight.
    is_requested: bool,
    gap: Gap,
}

/// What a voter's report may lack, because the voter has lost its last write.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Gap {
    None,
    /// Values that the proposer's own report makes up for.
    InOwnReport,
    /// Values that the proposer may lack too.
    Open(LostTail),
}

/// One part of a phase 1 report. It covers the slots from `from` to the last attached entry, or to
/// `upto` if there are no entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReportPart {
    pub(super) from: Index,
    pub(super) upto: Index,
    /// The ballot of the entries; zero for a hole.
    pub(super) accepted: Generation,
    /// The highest slot in which this voter has accepted a value.
    pub(super) last: Index,
    /// The values that this voter may have lost.
    pub(super) tail: Option<LostTail>,
}

impl PhaseOne {
    /// Creates the state before any promise. `last` is the highest slot in which this member itself
    /// has accepted a value.
    pub(super) fn new(voters: Vec<NodeId>, last: Index) -> Self {
        let report = |voter| ReportProgress {
            voter,
            covered: None,
            is_requested: true,
            gap: Gap::None,
        };
        let reports = voters.into_iter().map(report).collect();
        Self {
            reports,
            values: BTreeMap::new(),
            bytes: 0,
            chosen: Index::ZERO,
            last,
        }
    }

    fn report(&self, voter: NodeId) -> Option<&ReportProgress> {
        self.reports
            .binary_search_by_key(&voter, |report| report.voter)
            .ok()
            .map(|at| &self.reports[at])
    }

    fn report_mut(&mut self, voter: NodeId) -> Option<&mut ReportProgress> {
        let at = self
            .reports
            .binary_search_by_key(&voter, |report| report.voter)
            .ok()?;
        Some(&mut self.reports[at])
    }

    pub(super) fn has_promised(&self, voter: NodeId) -> bool {
        self.report(voter)
            .is_some_and(|report| report.covered.is_some())
    }

    /// Returns the last slot that the report of `voter` covers, or 0 before the voter's promise.
    fn covered(&self, voter: NodeId) -> u64 {
        self.report(voter)
            .and_then(|report| report.covered)
            .map_or(0, |covered| covered.0)
    }

    /// Returns how the report of `voter` counts for the slots `first ..= last`. `node` is the
    /// proposer.
    fn vote(&self, voter: NodeId, node: NodeId, first: Index, last: Index) -> Vote {
        let reaches = |voter| self.covered(voter) >= last.0;
        let is_reported = |tail: LostTail| {
            let value = self.values.get(&first).filter(|_| first == last);
            value.is_some_and(|value| tail.is_at_most(value.generation))
        };
        match self.report(voter).map(|report| report.gap) {
            _ if !reaches(voter) => Vote::Absent,
            Some(Gap::None) => Vote::Intact,
            Some(Gap::InOwnReport) if reaches(node) => Vote::Intact,
            Some(Gap::Open(tail)) if last < tail.first || tail.last < first => Vote::Intact,
            Some(Gap::Open(tail)) if is_reported(tail) => Vote::Intact,
            _ => Vote::Torn,
        }
    }

    /// Discards the promise and report of a voter whose disk was replaced.
    pub(super) fn forget(&mut self, voter: NodeId) {
        self.reports.retain(|report| report.voter != voter);
    }

    /// Adds reports for new voters, and drops the reports of former voters.
    pub(super) fn set_voters(&mut self, voters: &[NodeId]) {
        self.reports.retain(|report| voters.contains(&report.voter));
        for voter in voters {
            if let Err(at) = self
                .reports
                .binary_search_by_key(voter, |report| report.voter)
            {
                self.reports.insert(
                    at,
                    ReportProgress {
                        voter: *voter,
                        covered: None,
                        is_requested: false,
                        gap: Gap::None,
                    },
                );
            }
        }
    }

    /// Marks this member's own report as not yet requested. That report has to wait until this
    /// member's promise is durable.
    pub(super) fn expect_own_report(&mut self, node: NodeId) {
        if let Some(report) = self.report_mut(node) {
            report.is_requested = false;
        }
    }

    /// Marks all requests in flight as lost, so that they are repeated. Called at every heartbeat.
    pub(super) fn ask_again(&mut self) {
        for report in &mut self.reports {
            report.is_requested = false;
        }
    }

    /// Keeps a reported value unless its slot has a value of a higher ballot. Only the highest
    /// *accepted* ballot in *that* slot counts (frankenpaxos' CASPaxos took the lowest; OCons PR
    /// #21 chose per log, not per slot).
    fn adopt(&mut self, entry: &Entry) {
        let known = self.values.get(&entry.index).map(|known| known.generation);
        let mut is_higher = known.is_none_or(|known| known < entry.generation);
        is_higher ^= mutated("paxos/lowest-ballot-adopted") && known.is_some();
        is_higher &= !mutated("paxos/first-value-adopted") || known.is_none();
        if is_higher {
            self.bytes += entry.record_len();
            if let Some(old) = self.values.insert(entry.index, entry.clone()) {
                self.bytes -= old.record_len();
            }
        }
    }

    /// Removes and returns the value to propose in `slot`, and discards the values of lower slots.
    fn take(&mut self, slot: Index) -> Option<Entry> {
        while let Some(first) = self.values.first_entry()
            && *first.key() <= slot
        {
            let entry = first.remove();
            self.bytes -= entry.record_len();
            if entry.index == slot {
                return Some(entry);
            }
        }
        None
    }

    /// Returns the values kept, for the invariant checks.
    pub(super) fn values(&self) -> impl Iterator<Item = &Entry> {
        self.values.values()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }
}

impl MultiPaxos {
    /// Handles a voter's promise and the part of its report that comes with the promise.
    pub(super) fn on_promise(
        &mut self,
        from: NodeId,
        ballot: Generation,
        part: ReportPart,
        commit: Index,
        entries: &[Entry],
    ) {
        let mut counts = self.leads(ballot);
        counts |= mutated("paxos/promise-of-another-ballot");
        if !counts {
            return; // for an earlier ballot, or for another proposer
        }
        self.record_contact(from);
        let gap = match (part.tail, self.log.judge(part.tail, self.commit)) {
            (None, _) => Gap::None,
            (_, Vote::Intact) => Gap::InOwnReport,
            (Some(tail), _) => Gap::Open(tail),
        };
        let known = self.commit.max(commit); // chosen slots need no report
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        let next = leading.next;
        let phase_one = &mut leading.phase_one;
        let known = known.max(next.prev()); // neither do slots in which this ballot has proposed
        let is_valid = is_well_formed(entries)
            && entries
                .iter()
                .all(|entry| entry.generation == part.accepted && entry.generation <= ballot)
            && entries.first().is_none_or(|first| first.index == part.from);
        if !is_valid {
            return;
        }
        let Some(report) = phase_one.report_mut(from) else {
            return;
        };
        // A complete report with a gap is requested again at the next heartbeat, and not at once.
        report.is_requested = matches!(gap, Gap::Open(_)) && report.covered == Some(LAST_SLOT);
        report.gap = gap;
        let covered = report.covered.unwrap_or_default().max(known);
        let upto = entries.last().map_or(part.upto, |last| last.index);
        // A part that does not continue the previous part leaves the slots between uncovered.
        let continues = part.from <= covered.next();
        report.covered = if !continues {
            Some(covered)
        } else if upto >= part.last {
            Some(LAST_SLOT) // the voter has accepted nothing above this part
        } else {
            Some(covered.max(upto))
        };
        phase_one.chosen = phase_one.chosen.max(commit);
        phase_one.last = phase_one.last.max(part.last);
        // Values below the next slot, and values of this ballot, were already adopted from earlier
        // reports.
        for entry in entries {
            if entry.index >= next && entry.generation < ballot {
                phase_one.adopt(entry);
            }
        }
    }

    /// Requests the missing parts of the reports, within the slot window and a budget in bytes. The
    /// part that the next slot depends on is exempt from the budget.
    pub(super) fn pull_reports(&mut self, effects: &mut Effects<Message>) {
        let commit = self.commit;
        let window = self.window;
        let Self {
            state: State::Proposing(leading),
            acceptor,
            ..
        } = self
        else {
            return;
        };
        let ballot = leading.ballot;
        let after = leading.transferred_from;
        let next = leading.next;
        if next <= leading.free_upto {
            return; // phase 1 has already covered the next slot
        }
        let phase_one = &mut leading.phase_one;
        if acceptor.unsynced().is_some() {
            return; // the first requests wait for this member's own promise
        }
        let is_full = phase_one.bytes >= self.limits.inflight_bytes_max;
        let end = commit.plus(window);
        let mut own_report_from = None;
        for report in &mut phase_one.reports {
            let from = report
                .covered
                .filter(|covered| *covered < LAST_SLOT)
                .unwrap_or_default()
                .max(commit)
                .max(next.prev())
                .next();
            let wanted = match report.covered {
                None => true, // the voter has not promised yet
                // The voter may have caught up since, or an operator may have accepted its loss.
                Some(LAST_SLOT) => matches!(report.gap, Gap::Open(_)),
                Some(_) => from <= end && (!is_full || from <= next),
            };
            if !wanted || report.is_requested {
                continue;
            }
            report.is_requested = true;
            if report.voter == self.node {
                own_report_from = Some(from);
            } else {
                effects.send(
                    report.voter,
                    After::Now,
                    Message {
                        ballot,
                        body: Body::Prepare {
                            from,
                            after,
                            sizes: acceptor.quorum_config(),
                        },
                    },
                );
            }
        }
        if let Some(from) = own_report_from {
            self.report_to_self(ballot, from);
        }
    }

    /// Reads this member's own report from the log, like the report of any other voter. This
    /// member's promise must be durable.
    fn report_to_self(&mut self, ballot: Generation, from: Index) {
        let part = self.report(from);
        if part.accepted == Generation::ZERO {
            self.on_promise(self.node, ballot, part, self.commit, &[]);
        } else {
            let request = ReportRequest { ballot, from };
            self.pending_sends.get_or_insert(self.node).accepted = Some(request);
        }
    }

    /// Proposes recovered values, no-ops and queued entries. Called after every step of a proposer,
    /// so that the advancing window never frees a slot that phase 1 has not covered.
    #[inline]
    pub(super) fn propose_open_slots(&mut self, effects: &mut Effects<Message>) {
        let State::Proposing(leading) = &self.state else {
            return;
        };
        let is_free = self.is_next_slot_free(leading);
        if !is_free || !leading.queue.is_empty() || self.configurations.takes_effect_at().is_some()
        {
            self.fill_open_slots(effects);
        }
    }

    /// Returns true if the next slot is not chosen and holds no value of an earlier ballot.
    fn is_next_slot_free(&self, leading: &Leadership) -> bool {
        leading.next > self.commit.max(leading.phase_one.chosen)
            && leading.next <= leading.free_upto
    }

    /// Proposes the values of earlier ballots again, in slot order, as far as a quorum's reports
    /// and the window reach.
    ///
    /// 1. A chosen value is not proposed again, but learnt.
    /// 2. Among the values reported for a slot, the value with the highest ballot is proposed.
    /// 3. A slot below the highest reported slot gets a no-op if a quorum reports nothing for it.
    /// 4. The first slot above all reported slots gets the barrier, also a no-op. This leader's own
    ///    proposals follow the barrier.
    ///
    /// Slots of new voters are checked again, against the reports of those voters. While a change
    /// of voters waits to take effect, no-ops fill the slots up to the first slot of the new
    /// voters.
    #[cold]
    fn fill_open_slots(&mut self, effects: &mut Effects<Message>) {
        loop {
            let commit = self.commit;
            let (node, quorums) = (self.node, self.quorums);
            let State::Proposing(leading) = &mut self.state else {
                return;
            };
            let mut chosen = leading.phase_one.chosen;
            if mutated("paxos/next-slot-by-votes-alone") {
                chosen = commit;
            }
            let slot = leading.next.max(commit.next()).max(chosen.next());
            leading.next = slot;
            if !self.is_in_window(slot) {
                return;
            }
            let Self {
                state: State::Proposing(leading),
                configurations,
                scratch,
                window,
                ..
            } = self
            else {
                return;
            };
            let phase_one = &mut leading.phase_one;
            if slot <= leading.free_upto {
                if configurations
                    .takes_effect_at()
                    .is_none_or(|first| first < slot)
                {
                    return self.propose_queued(effects);
                }
                self.propose(Entry::noop(Generation::ZERO, slot), effects);
                continue;
            }
            let reported = |voter| phase_one.covered(voter);
            let covered = quorums
                .reached(Phase::One, configurations.at(slot), scratch, reported)
                .map(Index);
            let Some(covered) = covered.filter(|covered| *covered >= slot) else {
                return;
            };
            let is_revealed = |phase_one: &PhaseOne, upto| {
                let vote = |voter| phase_one.vote(voter, node, slot, upto);
                quorums.includes_every_commit(configurations.at(slot), vote)
            };
            if !is_revealed(phase_one, slot) {
                return;
            }
            let mut adopted = phase_one.take(slot);
            if mutated("paxos/nothing-adopted") {
                adopted = None;
            }
            let mut is_free = adopted.is_none() && slot > phase_one.last;
            is_free |= mutated("paxos/window-frees-slots") && slot > Index(*window);
            let noop = Entry::noop(Generation::ZERO, slot);
            let entry = if is_free {
                if covered < LAST_SLOT || !is_revealed(phase_one, LAST_SLOT) {
                    return; // a free slot needs complete reports from a quorum
                }
                let free_upto = configurations.last_with_same_voters(slot);
                let is_barrier = leading.mark_free(slot, free_upto);
                if !is_barrier {
                    continue; // later free slots are left to clients
                }
                noop
            } else if let Some(entry) = adopted {
                entry
            } else {
                if mutated("paxos/holes-left-open") {
                    leading.next = slot.next();
                    continue;
                }
                noop
            };
            self.propose(entry, effects);
            self.complete_transfer(effects);
        }
    }
}
