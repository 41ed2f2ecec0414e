//! [`StrictChecks`]: digests the responses and the state after each entry, and makes one replica
//! restore its own snapshot now and then. The replicas compare these outcomes.

use std::time::{Duration, Instant};

use quorate_consensus_api::{Entry, EntryKind, Failure, Index, NodeId};
use quorate_replica::internal::{AnyApplier, AnyReply, Outcome, ReplyDigester, catch_panic};

/// Total time for which the state is digested after every entry, however large it is.
const UNLIMITED_TIME: Duration = Duration::from_secs(2);
/// The average time for each entry that the digests may take after that.
const TIME_PER_ENTRY: Duration = Duration::from_millis(1);

/// The state of the strict checks of one replica.
pub(super) struct StrictChecks {
    digester: ReplyDigester,
    /// The digests of the responses of the current entry.
    responses: Vec<u64>,
    /// The outcomes that the replica has not got yet.
    outcomes: Vec<Outcome>,
    /// The agreed version of the state machine, with its
    /// [`digest_program`](AnyApplier::digest_program).
    program: Option<(u32, u32)>,
    /// The state is digested after the multiples of this index. It is a power of two, so that
    /// replicas with different intervals have entries in common.
    interval: u64,
    /// The time that all digests have taken.
    spent: Duration,
    /// Number of digests that have followed commands.
    digests: u64,
    restored_after: Index,
}

impl StrictChecks {
    pub(super) fn new(applier: &AnyApplier) -> Self {
        Self {
            digester: applier.reply_digester(),
            responses: Vec::new(),
            outcomes: Vec::new(),
            program: None,
            interval: 1,
            spent: Duration::ZERO,
            digests: 0,
            restored_after: Index::ZERO,
        }
    }

    /// Records the reply to the next command of the current entry.
    pub(super) fn record_reply(&mut self, reply: &AnyReply<'_>) {
        let digest = self.digester.digest(reply);
        match self.responses.get_mut(Outcome::RESPONSES_MAX - 1) {
            Some(last) => *last = last.rotate_left(1) ^ digest,
            None => self.responses.push(digest),
        }
    }

    /// Records the outcome of `entry` on the replica of `node`.
    pub(super) fn entry_applied(&mut self, entry: &Entry, node: NodeId, applier: &mut AnyApplier) {
        let responses = std::mem::take(&mut self.responses);
        if !applier.is_comparable() || entry.kind == EntryKind::Noop {
            return;
        }
        let mut outcome = Outcome {
            index: entry.index,
            commands: entry.count,
            program: self.program(applier),
            responses,
            state: None,
            restored_after: self.restored_after,
            failure: None,
        };
        if entry.index.0.is_multiple_of(self.interval) {
            let started = Instant::now();
            if applier.commands_end().index == entry.index {
                outcome.failure = self.restore_if_due(node, applier).err().map(|it| it.0);
                outcome.restored_after = self.restored_after;
            }
            // The continuous comparison reports a state that cannot be read.
            outcome.state = applier.view().and_then(catch_panic).ok();
            self.adapt_interval(started.elapsed());
        }
        self.outcomes.push(outcome);
    }

    fn program(&mut self, applier: &AnyApplier) -> u32 {
        let version = applier.cluster_version().machine;
        self.program.take_if(|(known, _)| *known != version);
        let program = || (version, applier.digest_program().unwrap_or_default());
        self.program.get_or_insert_with(program).1
    }

    /// Restores the snapshot before the digests 1, 2, 4 and so on, on the member with the highest
    /// ID. The other members keep their states for the comparison.
    fn restore_if_due(&mut self, node: NodeId, applier: &mut AnyApplier) -> Result<(), Failure> {
        self.digests += 1;
        if !self.digests.is_power_of_two() {
            return Ok(());
        }
        let is_last = matches!(&applier.members()[..], [_, .., last] if last.id == node);
        if is_last && applier.restore_own_snapshot()? {
            self.restored_after = applier.applied();
        }
        Ok(())
    }

    fn adapt_interval(&mut self, duration: Duration) {
        self.spent += duration;
        if self.spent > UNLIMITED_TIME {
            let entries = duration.as_nanos() / TIME_PER_ENTRY.as_nanos();
            self.interval = u64::from(entries as u32).next_power_of_two();
        }
    }

    /// Takes the outcomes since the last call, if there are any.
    pub(super) fn take_outcomes(&mut self) -> Option<Vec<Outcome>> {
        (!self.outcomes.is_empty()).then(|| std::mem::take(&mut self.outcomes))
    }
}
