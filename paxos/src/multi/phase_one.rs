//! [`PhaseOne`]: phase 1, and how a new leader adopts the values that earlier ballots left (Lamport 2001, section 2.2, P2c; section 3, on the gaps that a new leader fills).
//!
//! The leader requests reports part by part: each voter is asked for what it accepted from some slot on, and after its
//! answer for the slots above. So a report of any length comes in frames of bounded size, and a lost part is requested
//! again.

use std::collections::BTreeMap;

use consensus_api::mutation::mutated;
use consensus_api::{After, Effects, Entry, Generation, Index, NodeId};

use super::proposer::Leadership;
use super::{Body, Message, MultiPaxos, State};
use crate::log::is_well_formed;
use crate::quorum::Phase;

/// The voters' reports on the open slots.
#[derive(Clone, Hash, Debug)]
pub(super) struct PhaseOne {
    /// One per voter, in ascending order.
    reports: Vec<Report>,
    /// By slot: of the values reported so far, the one of the highest ballot. Only slots not proposed in yet.
    values: BTreeMap<Index, Entry>,
    /// Their bytes.
    bytes: usize,
    /// Everything up to here is chosen, as another member reports.
    chosen: Index,
    /// The highest slot in which any member has accepted a value.
    last: Index,
}

/// How much of a voter's report has arrived.
#[derive(Clone, Hash, Debug)]
struct Report {
    voter: NodeId,
    /// It has promised, and reported everything up to here.
    covered: Option<Index>,
    /// The next part was requested, and has not arrived.
    asked: bool,
}

/// A part of a report: the slots from `from` on, up to the last entry beside it, or, if nothing was accepted, `upto`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) from: Index,
    pub(super) upto: Index,
    /// The ballot of the entries; zero for a hole.
    pub(super) accepted: Generation,
    /// The highest slot in which this voter has accepted a value.
    pub(super) last: Index,
}

impl PhaseOne {
    /// No voter has promised yet. `last` is the highest slot in which this member itself has accepted a value.
    pub(super) fn new(voters: Vec<NodeId>, last: Index) -> Self {
        let report = |voter| Report { voter, covered: None, asked: true };
        let reports = voters.into_iter().map(report).collect();
        Self { reports, values: BTreeMap::new(), bytes: 0, chosen: Index::ZERO, last }
    }

    fn report(&self, voter: NodeId) -> Option<&Report> {
        self.reports.binary_search_by_key(&voter, |report| report.voter).ok().map(|at| &self.reports[at])
    }

    fn report_mut(&mut self, voter: NodeId) -> Option<&mut Report> {
        let at = self.reports.binary_search_by_key(&voter, |report| report.voter).ok()?;
        Some(&mut self.reports[at])
    }

    pub(super) fn has_promised(&self, voter: NodeId) -> bool {
        self.report(voter).is_some_and(|report| report.covered.is_some())
    }

    fn covered(&self, voter: NodeId) -> u64 {
        self.report(voter).and_then(|report| report.covered).map_or(0, |covered| covered.0)
    }

    /// That member has another disk now, which has promised nothing.
    pub(super) fn forget(&mut self, voter: NodeId) {
        self.reports.retain(|report| report.voter != voter);
    }

    /// The voters have changed: new ones are asked, too, and former ones no longer.
    pub(super) fn set_voters(&mut self, voters: &[NodeId]) {
        self.reports.retain(|report| voters.contains(&report.voter));
        for voter in voters {
            if let Err(at) = self.reports.binary_search_by_key(voter, |report| report.voter) {
                self.reports.insert(at, Report { voter: *voter, covered: None, asked: false });
            }
        }
    }

    /// The first requests are on their way to all others; this member's own report waits for its own promise.
    pub(super) fn expect_own_report(&mut self, node: NodeId) {
        if let Some(report) = self.report_mut(node) {
            report.asked = false;
        }
    }

    /// A heartbeat is due: requests without an answer may be lost, and are repeated.
    pub(super) fn ask_again(&mut self) {
        self.reports.iter_mut().for_each(|report| report.asked = false);
    }

    /// Keeps a value if none of a higher ballot was reported for its slot: only the highest *accepted* ballot at *that*
    /// slot counts (frankenpaxos' CASPaxos took the lowest; OCons PR #21 chose per log, not per slot).
    fn keep(&mut self, entry: &Entry) {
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

    /// Takes the value to propose in a slot, and forgets those below.
    fn take(&mut self, slot: Index) -> Option<Entry> {
        while let Some(first) = self.values.first_entry().filter(|first| *first.key() <= slot) {
            let entry = first.remove();
            self.bytes -= entry.record_len();
            if entry.index == slot {
                return Some(entry);
            }
        }
        None
    }

    /// The values kept, for the invariants.
    pub(super) fn values(&self) -> impl Iterator<Item = &Entry> {
        self.values.values()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }
}

impl MultiPaxos {
    /// A voter has promised this ballot, and reports a part of what it accepted.
    pub(super) fn on_promise(
        &mut self,
        from: NodeId,
        ballot: Generation,
        part: Part,
        commit: Index,
        entries: &[Entry],
    ) {
        let mut counts = self.leads(ballot);
        counts |= mutated("paxos/promise-of-another-ballot");
        if !counts {
            return; // of an earlier attempt, or for another proposer
        }
        self.contact(from);
        let known = self.commit.max(commit); // what is chosen need not be reported
        let State::Proposing(leading) = &mut self.state else { return };
        let (next, phase_one) = (leading.next, &mut leading.phase_one);
        let known = known.max(next.prev()); // nor what this ballot has proposed in
        let sound = is_well_formed(entries)
            && entries.iter().all(|entry| entry.generation == part.accepted && entry.generation <= ballot)
            && entries.first().is_none_or(|first| first.index == part.from);
        let Some(report) = phase_one.report_mut(from).filter(|_| sound) else { return };
        report.asked = false;
        let covered = report.covered.unwrap_or_default().max(known);
        let upto = entries.last().map_or(part.upto, |last| last.index);
        // A part that does not continue the previous one does not cover the slots between.
        let continues = part.from <= covered.next();
        let upto = if upto >= part.last && continues { Index(u64::MAX) } else { upto };
        report.covered = Some(if continues { covered.max(upto) } else { covered });
        phase_one.chosen = phase_one.chosen.max(commit);
        phase_one.last = phase_one.last.max(part.last);
        // Values below the next slot, and those of this very ballot, were adopted from earlier reports.
        let open = entries.iter().filter(|entry| entry.index >= next && entry.generation < ballot);
        open.for_each(|entry| phase_one.keep(entry));
    }

    /// Requests the missing parts of the reports, within the window and a budget of bytes. The budget does not apply to
    /// the part that the next slot waits for.
    pub(super) fn pull_reports(&mut self, effects: &mut Effects<Message>) {
        let (commit, window) = (self.commit, self.window);
        let Self { state: State::Proposing(leading), acceptor, .. } = self else { return };
        let (ballot, after, next) = (leading.ballot, leading.after, leading.next);
        if next <= leading.free_upto {
            return; // the next slot is free already
        }
        let phase_one = &mut leading.phase_one;
        if acceptor.unsynced().is_some() {
            return; // the first requests wait for this member's own promise
        }
        let is_full = phase_one.bytes >= self.limits.inflight_bytes_max;
        let end = commit.plus(window);
        let mut own = None;
        for report in &mut phase_one.reports {
            let from = report.covered.unwrap_or_default().max(commit).max(next.prev()).next();
            let wanted = report
                .covered
                .is_none_or(|covered| covered < Index(u64::MAX) && from <= end && (!is_full || from <= next));
            if !wanted || report.asked {
                continue;
            }
            report.asked = true;
            if report.voter == self.node {
                own = Some(from);
            } else {
                effects.send(
                    report.voter,
                    After::Now,
                    Message { ballot, body: Body::Prepare { from, after, sizes: acceptor.sizes() } },
                );
            }
        }
        if let Some(from) = own {
            self.report_to_self(ballot, from);
        }
    }

    /// This member's own promise is durable. Its own report is read from the log like those of the others.
    fn report_to_self(&mut self, ballot: Generation, from: Index) {
        let part = self.report(from);
        if part.accepted == Generation::ZERO {
            self.on_promise(self.node, ballot, part, self.commit, &[]);
        } else {
            self.supplies.of(self.node).accepted = Some((ballot, from));
        }
    }

    /// Called after every step of a proposer, so that the advancing window never frees a slot that was not checked.
    #[inline]
    pub(super) fn propose_what_is_left(&mut self, effects: &mut Effects<Message>) {
        let State::Proposing(leading) = &self.state else { return };
        let is_free = self.is_next_slot_free(leading);
        if !is_free || !leading.queue.is_empty() || self.configurations.takes_effect_at().is_some() {
            self.fill_open_slots(effects);
        }
    }

    /// Whether nothing is chosen in the next slot, and nothing was left there.
    fn is_next_slot_free(&self, leading: &Leadership) -> bool {
        leading.next > self.commit.max(leading.phase_one.chosen) && leading.next <= leading.free_upto
    }

    /// Proposes again, in order, what earlier ballots left in the open slots, as far as a quorum's reports and the
    /// window reach.
    ///
    /// 1. A chosen value is not proposed again, but learnt.
    /// 2. Of the values reported for a slot, the one of the highest ballot is proposed.
    /// 3. A slot below the highest one reported, for which a quorum reports nothing, gets a no-op.
    /// 4. The first slot above all of these gets the barrier, also a no-op; after it this leader's own proposals begin.
    ///
    /// Slots of new voters are checked again, by their reports. While a change of voters waits to take effect, no-ops
    /// fill the slots up to the first one of the new voters.
    #[cold]
    fn fill_open_slots(&mut self, effects: &mut Effects<Message>) {
        loop {
            let (commit, quorums) = (self.commit, self.quorums);
            let State::Proposing(leading) = &mut self.state else { return };
            let mut chosen = leading.phase_one.chosen;
            if mutated("paxos/next-slot-by-votes-alone") {
                chosen = commit;
            }
            let slot = leading.next.max(commit.next()).max(chosen.next());
            leading.next = slot;
            if !self.is_in_window(slot) {
                return;
            }
            let Self { state: State::Proposing(leading), configurations, scratch, window, .. } = self else {
                return;
            };
            let phase_one = &mut leading.phase_one;
            if slot <= leading.free_upto {
                if configurations.takes_effect_at().is_none_or(|first| first < slot) {
                    return self.propose_queued(effects);
                }
                self.propose(Entry::noop(Generation::ZERO, slot), effects);
                continue;
            }
            let reported = |voter| phase_one.covered(voter);
            let covered = quorums.reached(Phase::One, configurations.at(slot), scratch, reported).map(Index);
            let Some(covered) = covered.filter(|covered| *covered >= slot) else { return };
            let mut left = phase_one.take(slot);
            if mutated("paxos/nothing-adopted") {
                left = None;
            }
            let mut is_free = left.is_none() && slot > phase_one.last;
            is_free |= mutated("paxos/window-frees-slots") && slot > Index(*window);
            let noop = Entry::noop(Generation::ZERO, slot);
            let entry = match left {
                _ if is_free && covered < Index(u64::MAX) => return,
                _ if is_free && leading.frees(slot, configurations.last_alike(slot)) => noop,
                _ if is_free => continue,
                Some(entry) => entry,
                None => {
                    if mutated("paxos/holes-left-open") {
                        leading.next = slot.next();
                        continue;
                    }
                    noop
                }
            };
            self.propose(entry, effects);
            self.answer_transfer(effects);
        }
    }
}
