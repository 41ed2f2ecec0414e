//! [`Ledger`]: the commands that this life of a host has taken from others. *Patterns of Distributed Systems*, "Idempotent Receiver".
//!
//! Refusals are remembered like any answer: a command that "did not happen" must not happen when its frame arrives again. Forgetting is
//! safe, because what is forgotten is ignored: its caller learns at worst that the outcome is unknown.

use std::collections::BTreeMap;

use consensus_api::{Frame, NodeId};

use crate::exchange::message::{CallId, Life};
use crate::mutation::mutated;

/// Commands that are remembered for one caller.
pub(super) const CALLS_MAX: usize = 1 << 16;
/// Bytes of answers that are kept for one caller.
pub(super) const ANSWER_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
pub(crate) struct Ledger {
    callers: BTreeMap<NodeId, Caller>,
}

#[derive(Default)]
struct Caller {
    life: Life,
    /// Lower numbers are ignored.
    floor: u64,
    taken: BTreeMap<u64, Option<Frame>>,
    answer_bytes: usize,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    New,
    Answered(Frame),
    /// It is under way, or was forgotten.
    Ignored,
}

impl Ledger {
    /// Says [`Admission::New`] at most once for a call.
    pub(crate) fn admit(&mut self, from: NodeId, id: CallId, floor: u64) -> Admission {
        let caller = self.callers.entry(from).or_default();
        if id.life > caller.life {
            *caller = Caller { life: id.life, ..Caller::default() };
        }
        if mutated("exchange/duplicates-carried-out") {
            return Admission::New;
        }
        if id.life < caller.life || id.number < caller.floor {
            return Admission::Ignored;
        }
        if let Some(answer) = caller.taken.get(&id.number) {
            return answer.clone().map_or(Admission::Ignored, Admission::Answered);
        }
        caller.taken.insert(id.number, None);
        caller.forget_below(floor);
        Admission::New
    }

    pub(crate) fn answered(&mut self, from: NodeId, id: CallId, answer: &Frame) {
        let Some(caller) = self.callers.get_mut(&from).filter(|caller| caller.life == id.life) else {
            return;
        };
        if let Some(kept @ None) = caller.taken.get_mut(&id.number)
            && caller.answer_bytes + answer.len() <= ANSWER_BYTES_MAX
        {
            caller.answer_bytes += answer.len();
            *kept = Some(answer.clone());
        }
    }
}

impl Caller {
    fn forget_below(&mut self, floor: u64) {
        self.floor = self.floor.max(floor);
        while let (count, Some(oldest)) = (self.taken.len(), self.taken.first_entry())
            && (*oldest.key() < self.floor || count > CALLS_MAX)
        {
            self.floor = self.floor.max(oldest.key().saturating_add(1));
            self.answer_bytes -= oldest.remove().map_or(0, |answer| answer.len());
        }
    }
}
