//! [`Learner`]: how far slots are chosen elsewhere, and which member to ask for those that this one lacks.

use consensus_api::{Index, NodeId};

/// How far slots are chosen elsewhere, and which member reported that.
#[derive(Clone, Hash, Default, Debug)]
pub(crate) struct Learner {
    /// Everything up to here is chosen.
    chosen_elsewhere: Index,
    /// The member that reported it.
    source: NodeId,
    /// That member was asked, and has not answered.
    pub(crate) asked: bool,
    /// This member's chosen prefix at the last check.
    seen: Index,
}

impl Learner {
    /// Whether a member has lately reported the slot as chosen.
    pub(crate) fn knows_of(&self, slot: Index) -> bool {
        self.chosen_elsewhere >= slot
    }

    /// Another member knows that everything up to `commit` is chosen.
    pub(crate) fn hear(&mut self, from: NodeId, commit: Index) {
        if commit >= self.chosen_elsewhere {
            (self.chosen_elsewhere, self.source) = (commit, from);
        }
    }

    /// The member to ask for the slots above `commit`, this member's chosen prefix; `None` if they are not known to be chosen.
    pub(crate) fn ask(&mut self, commit: Index) -> Option<NodeId> {
        self.asked = commit < self.chosen_elsewhere;
        self.asked.then_some(self.source)
    }

    /// Chosen entries came from a member that reports everything up to `reported` as chosen. Returns the member to ask for the next ones, if
    /// they advanced this member's chosen prefix from `before` to `commit`.
    pub(crate) fn learnt(
        &mut self,
        (from, reported): (NodeId, Index),
        (before, commit): (Index, Index),
    ) -> Option<NodeId> {
        if !self.knows_of(reported) {
            self.hear(from, reported);
        }
        if commit > before { self.ask(commit) } else { None }
    }

    /// Whether this member's chosen prefix has advanced since the last [`catch_up`](Self::catch_up).
    pub(crate) fn has_moved(&self, commit: Index) -> bool {
        self.seen != commit
    }

    /// Called regularly. Returns a member to ask if the chosen prefix has not advanced since the last call although more is chosen
    /// elsewhere: then a message was lost. That member may itself have lost its knowledge in a crash. So its report is forgotten, and
    /// members that still know will report again.
    pub(crate) fn catch_up(&mut self, commit: Index) -> Option<NodeId> {
        if self.has_moved(commit) {
            self.seen = commit;
            return None;
        }
        let source = self.ask(commit);
        self.chosen_elsewhere = commit;
        source
    }
}
