//! [`Record`]: what the log says about the comparisons of replicas, and the rules that judge the
//! answers of a round.
//!
//! The applier keeps the record, so it is stored in snapshots and in a state on disk.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Map, Plain};
use quorate_consensus_api::{
    ApplyContext, Index, LogTime, Membership, NodeId, StoreId, Wire, wire,
};

use crate::comparison::step::{Answer, Step};

/// Precedes a stored record. No restore point begins with these bytes.
const MARK: &[u8; 8] = b"\xffcompar\xff";

/// The node and the store of the replica that applies the log. `None` in an offline replay.
pub(crate) type Participant = Option<(NodeId, StoreId)>;

/// The results of the comparisons so far. All fields except `standing` are equal on all replicas.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Record {
    /// The index of the entry that began the latest round.
    pub(super) round: Index,
    /// The log time of that entry.
    pub(super) time: LogTime,
    pub(super) answers: BTreeMap<NodeId, Answer>,
    /// The longest duration of an answer that came after its round, in microseconds. It is halved
    /// with each round.
    pub(super) late_micros: u64,
    /// Whether all voters have had equal states, or began with equal states on this release.
    pub(super) has_matched: bool,
    /// The members that have differed from a majority, and have not agreed with one since.
    pub(super) wrong: Vec<NodeId>,
    pub(super) difference: Option<Difference>,
    pub(super) standing: Standing,
}

wire!(Record { round, time, answers as Map<Plain, Plain>, late_micros, has_matched, wrong, difference, standing });

/// What is known about the state that a record is stored with. It is part of each copy of that
/// state, so a replica that receives a suspect state does not serve it either.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Standing {
    /// No comparison has found fault with the state.
    #[default]
    Sound,
    /// The state differs from that of a majority, or no majority agrees.
    Suspect,
    /// The operator has chosen another state, which has to replace this state.
    Superseded,
}

wire!(enum Standing {
    0 => Sound {},
    1 => Suspect {},
    2 => Superseded {},
});

/// The latest difference between replicas, until it has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Difference {
    pub(super) round: Index,
    /// The members with each digest. The largest class is the first.
    pub(super) classes: Vec<Vec<NodeId>>,
    pub(super) verdict: Verdict,
}

wire!(Difference {
    round,
    classes,
    verdict
});

/// The meaning of a difference. Only [`Minority`](Self::Minority) and [`Disputed`](Self::Disputed)
/// take replicas out of service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Verdict {
    /// Only the bytes of hand-written snapshots, or the orders of lists, are different.
    Encoding,
    /// The data of release 0.1.3 has never been equal.
    Inherited,
    /// Answers are missing.
    Undecided,
    /// A majority agrees, and other members differ.
    Minority,
    /// All voters have answered once, and no majority agrees.
    NoMajority,
    /// All voters have answered twice, and no majority agrees.
    Disputed,
}

wire!(enum Verdict {
    0 => Encoding {},
    1 => Inherited {},
    2 => Undecided {},
    3 => Minority {},
    4 => NoMajority {},
    5 => Disputed {},
});

impl Record {
    /// Returns the index of the entry that began the latest round.
    pub const fn round(&self) -> Index {
        self.round
    }

    /// Returns whether this replica may respond from its state.
    pub fn is_sound(&self) -> bool {
        self.standing == Standing::Sound
    }

    /// Returns whether this replica's state waits to be replaced.
    pub fn is_superseded(&self) -> bool {
        self.standing == Standing::Superseded
    }

    /// Returns whether replicas are known to differ.
    pub const fn has_difference(&self) -> bool {
        self.difference.is_some()
    }

    /// Returns whether `node` has differed from a majority.
    fn is_wrong(&self, node: NodeId) -> bool {
        self.wrong.contains(&node)
    }

    /// Returns whether a majority has another state than `node`, even if no replica has stopped.
    pub fn is_outvoted(&self, node: NodeId, members: &Membership) -> bool {
        let mut classes = self.difference.iter().flat_map(|it| &it.classes);
        let is_other_majority = |class: &Vec<NodeId>| {
            !class.contains(&node) && members.quorum_holds(|it| class.contains(&it))
        };
        self.is_wrong(node)
            || self.is_superseded()
            || self.verdict() != Some(Verdict::Disputed) && classes.any(is_other_majority)
    }

    /// Returns whether `node` has answered in the latest round.
    pub fn has_answer_of(&self, node: NodeId) -> bool {
        self.answers.contains_key(&node)
    }

    /// Returns whether the latest round confirms the state of `node`, so that it may be copied.
    /// Returns `None` while answers that could decide this are missing.
    pub fn confirms(&self, node: NodeId, members: &Membership) -> Option<bool> {
        if !self.is_sound() {
            return Some(false);
        }
        let own = self.answers.get(&node)?;
        match self.majority(members) {
            // These replicas keep serving, because no replica is known to be wrong.
            _ if !self.has_matched => Some(true),
            Some(agreed) if own.agrees_with(&agreed) => Some(true),
            // An unreadable state does not pass, unless no replica can compute a digest.
            _ if own.digest.is_none() && self.answers.values().any(|it| it.digest.is_some()) => {
                Some(false)
            }
            _ if self.any_pair(Answer::contradicts) => Some(false),
            // The digests decide nothing, for example during an upgrade.
            _ => members
                .quorum_holds(|it| self.answers.contains_key(&it))
                .then_some(true),
        }
    }

    pub(super) fn verdict(&self) -> Option<Verdict> {
        self.difference.as_ref().map(|it| it.verdict)
    }

    /// Returns the answer of this replica in the latest round.
    pub(super) fn own_answer(&self, me: Participant) -> Option<&Answer> {
        let (node, store) = me?;
        self.answers.get(&node).filter(|it| it.store == store)
    }

    /// Records that the bootstrap has compared the initial states.
    pub(crate) const fn begin_equal(&mut self) {
        self.has_matched = true;
    }

    /// Forgets the members and the rounds, because a new log begins with this state.
    pub(crate) fn leave_cluster(&mut self) {
        *self = Self {
            has_matched: self.has_matched,
            ..Self::default()
        };
    }

    /// Applies a step that `from` has proposed.
    pub(crate) fn apply(
        &mut self,
        (at, from): (ApplyContext, NodeId),
        step: Step,
        members: &Membership,
        me: Participant,
    ) {
        match step {
            Step::Begin { after, .. } if after >= self.round => self.begin(at.index, at.time),
            Step::Answer { round, answer } if round == self.round && members.contains(from) => {
                self.answers.insert(from, answer);
                self.judge(members, me);
            }
            Step::Answer { answer, .. } => self.late_micros = self.late_micros.max(answer.micros),
            Step::Trust if !self.is_wrong(from) => self.trust(at.index, from, me),
            Step::Begin { .. } | Step::Trust => {}
        }
    }

    fn begin(&mut self, round: Index, time: LogTime) {
        self.round = round;
        self.time = time;
        self.answers.clear();
        self.late_micros /= 2;
    }

    /// Forgets the nodes that are no longer members.
    pub(crate) fn retain_members(&mut self, members: &Membership) {
        self.answers.retain(|node, _| members.contains(*node));
        self.wrong.retain(|node| members.contains(*node));
        if let Some(Difference { classes, .. }) = &mut self.difference {
            for class in classes.iter_mut() {
                class.retain(|node| members.contains(*node));
            }
            classes.retain(|class| !class.is_empty());
        }
        // Only a round or the operator ends a dispute, because its replicas are suspect.
        self.difference
            .take_if(|it| it.classes.len() < 2 && it.verdict != Verdict::Disputed);
    }

    /// Returns an answer with which a majority of the voters agrees. A wrong member counts only if
    /// all voters agree, so that it never outvotes a member of the earlier majority.
    pub(super) fn majority(&self, members: &Membership) -> Option<Answer> {
        let has_majority = |answer: &&Answer| {
            members.quorum_holds(|it| self.agrees(it, answer) && !self.is_wrong(it))
                || !members.voters().is_empty() && self.is_unanimous(answer, members)
        };
        self.answers.values().find(has_majority).copied()
    }

    fn is_unanimous(&self, answer: &Answer, members: &Membership) -> bool {
        voters(members).all(|voter| self.agrees(voter, answer))
    }

    fn agrees(&self, node: NodeId, answer: &Answer) -> bool {
        let own = self.answers.get(&node);
        own.is_some_and(|own| own.agrees_with(answer))
    }

    /// Returns whether `relation` holds for any two answers.
    pub(super) fn any_pair(&self, relation: fn(&Answer, &Answer) -> bool) -> bool {
        let answers = || self.answers.values();
        answers().any(|one| answers().any(|other| relation(one, other)))
    }

    /// Draws the conclusions from the answers so far.
    fn judge(&mut self, members: &Membership, me: Participant) {
        let agreed = self.majority(members);
        let is_unanimous = agreed.is_some_and(|it| self.is_unanimous(&it, members));
        let is_disputed = self.verdict() == Some(Verdict::Disputed) && !is_unanimous;
        let has_contradiction = self.any_pair(Answer::contradicts);
        self.has_matched |= is_unanimous && !has_contradiction && self.answers.len() > 1;
        let agreed = agreed.filter(|_| self.has_matched && !is_disputed);
        let has_minority = agreed.is_some_and(|agreed| self.separate(&agreed, me));
        let verdict = if is_disputed {
            Verdict::Disputed
        } else if !self.any_pair(Answer::differs_from) {
            return self.end_difference(is_unanimous);
        } else if !has_contradiction {
            Verdict::Encoding
        } else if !self.has_matched {
            Verdict::Inherited
        } else if has_minority {
            Verdict::Minority
        } else if agreed.is_some() || !self.have_all_voters_answered(members) {
            Verdict::Undecided
        } else if self.has_lacked_majority_before() {
            Verdict::Disputed
        } else {
            Verdict::NoMajority
        };
        if verdict == Verdict::Disputed && self.standing == Standing::Sound {
            self.standing = Standing::Suspect;
        }
        // The first answers of a round must not replace the result of a complete round.
        let is_complete = agreed.is_some() || self.have_all_voters_answered(members);
        if is_complete || self.verdict() <= Some(Verdict::Undecided) {
            self.difference = Some(Difference {
                round: self.round,
                classes: self.classes(),
                verdict,
            });
        }
    }

    /// Marks the members that contradict the majority as wrong, and clears those that agree with
    /// it. Returns whether any member contradicts it.
    fn separate(&mut self, agreed: &Answer, me: Participant) -> bool {
        let is_wrong = |answer: &Answer| {
            let mut majority = self.answers.values().filter(|it| it.agrees_with(agreed));
            !answer.agrees_with(agreed) && majority.any(|it| it.contradicts(answer))
        };
        let standing = match self.own_answer(me) {
            _ if self.is_superseded() => self.standing,
            Some(own) if own.agrees_with(agreed) => Standing::Sound,
            Some(own) if is_wrong(own) => Standing::Suspect,
            _ => self.standing,
        };
        let found = self.answers.iter().filter(|(_, answer)| is_wrong(answer));
        let mut wrong: Vec<NodeId> = found.map(|(node, _)| *node).collect();
        let has_minority = !wrong.is_empty();
        wrong.extend(self.wrong.iter().filter(|it| !self.agrees(**it, agreed)));
        wrong.sort_unstable();
        wrong.dedup();
        self.wrong = wrong;
        self.standing = standing;
        has_minority
    }

    /// Returns whether each voter has a digest that can be compared with all others, or is known to
    /// be wrong. A wrong voter has usually stopped.
    fn have_all_voters_answered(&self, members: &Membership) -> bool {
        let answers = || voters(members).filter_map(|voter| self.answers.get(&voter));
        let is_comparable = |one: &Answer| answers().all(|other| one.comparable(other).is_some());
        voters(members).all(|voter| match self.answers.get(&voter) {
            Some(answer) => is_comparable(answer),
            None => self.is_wrong(voter),
        })
    }

    fn has_lacked_majority_before(&self) -> bool {
        let earlier = self.difference.as_ref().filter(|it| it.round < self.round);
        earlier.is_some_and(|it| it.verdict == Verdict::NoMajority)
    }

    /// Drops the difference once all members that it names have equal states, or once all voters
    /// of a dispute have.
    fn end_difference(&mut self, is_unanimous: bool) {
        let Some(difference) = &self.difference else {
            return;
        };
        let named = || difference.classes.iter().flatten();
        let first = named().next().and_then(|node| self.answers.get(node));
        let equals_first = |node| {
            let answers = self.answers.get(node).zip(first);
            answers.is_some_and(|(answer, first)| answer.equals(first))
        };
        if named().all(equals_first) || is_unanimous && difference.verdict == Verdict::Disputed {
            self.difference = None;
        }
    }

    fn classes(&self) -> Vec<Vec<NodeId>> {
        let mut by_digest = BTreeMap::<_, Vec<_>>::new();
        for (node, answer) in &self.answers {
            if let Some(digest) = answer.digest {
                by_digest.entry(digest.exact).or_default().push(*node);
            }
        }
        let mut classes: Vec<Vec<NodeId>> = by_digest.into_values().collect();
        classes.sort_by_key(|class| (std::cmp::Reverse(class.len()), class.first().copied()));
        classes
    }

    /// Ends the difference in favour of the state of `trusted`, at the entry `index`.
    fn trust(&mut self, index: Index, trusted: NodeId, me: Participant) {
        let Some(difference) = self.difference.take() else {
            return;
        };
        let is_equal = |node| {
            let has_both = |class: &Vec<_>| class.contains(&trusted) && class.contains(&node);
            // A majority has confirmed the state of `trusted`, so only the wrong members differ.
            let is_confirmed = difference.verdict == Verdict::Minority && self.is_sound();
            node == trusted || is_confirmed || difference.classes.iter().any(has_both)
        };
        self.standing = match me {
            Some((node, _)) if self.is_superseded() || !is_equal(node) => Standing::Superseded,
            _ => Standing::Sound,
        };
        self.wrong.clear();
        // Later answers of the open round describe replaced states. The next round is due soon.
        self.begin(index, LogTime::ZERO);
    }

    /// Appends the record to a snapshot's header or to a progress record, unless it is empty.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        if *self != Self::default() {
            let mut fields = BytesMut::new();
            self.put(&mut fields);
            out.extend_from_slice(MARK);
            fields.freeze().put(out);
        }
    }

    /// Decodes the record, if `from` begins with one. Later releases may append bytes.
    pub(crate) fn decode(from: &mut Bytes) -> Self {
        if !from.starts_with(MARK) {
            return Self::default();
        }
        *from = from.slice(MARK.len()..);
        let record = Bytes::take(from).and_then(|mut fields| Self::take(&mut fields));
        record.unwrap_or_default()
    }
}

/// Returns the voters of both configurations of `members`.
fn voters(members: &Membership) -> impl Iterator<Item = NodeId> {
    members.members().filter(|node| members.is_voter(*node))
}

#[cfg(test)]
mod tests;
