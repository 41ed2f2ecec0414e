//! The methods of [`Cluster`] that submit requests and inspect members.

use bytes::Bytes;
use quorate_consensus_api::{
    Engine, Entry, EntryKind, Event, Generation, Incarnation, Index, LogTime, Membership, NodeId,
    Outcome, PeerProgress, ProposalId, ReadId, Refusal, Role, SnapshotMark,
};

use super::Cluster;

impl<E: Engine> Cluster<E> {
    /// Returns a new entry of member `id`, without proposing it.
    pub fn entry(&mut self, id: u64) -> Entry {
        self.sequence += 1;
        let proposal = ProposalId {
            node: NodeId(id),
            incarnation: Incarnation(1),
            sequence: self.sequence,
        };
        let time = LogTime(self.sequence);
        Entry::new(
            EntryKind::Commands,
            0,
            proposal,
            time,
            Bytes::from_static(b"0123456789"),
        )
    }

    /// Returns a new entry with this index and generation.
    pub fn placed(&mut self, index: u64, generation: Generation) -> Entry {
        let mut entry = self.entry(generation.node.0);
        entry.index = Index(index);
        entry.generation = generation;
        entry
    }

    /// Proposes a new entry.
    pub fn propose(&mut self, id: u64) -> ProposalId {
        let entry = self.entry(id);
        let proposal = entry.proposal;
        self.step(id, Event::Propose(entry));
        proposal
    }

    /// Proposes a new entry, and [settles](Self::settle) the cluster.
    pub fn write(&mut self, id: u64) -> ProposalId {
        let proposal = self.propose(id);
        self.settle();
        proposal
    }

    /// Calls [`write`](Self::write) `count` times.
    pub fn write_many(&mut self, id: u64, count: usize) {
        for _ in 0..count {
            self.write(id);
        }
    }

    /// Proposes `count` entries, and settles the cluster while all packets from and to the members
    /// in `lost` are dropped.
    pub fn write_without(&mut self, id: u64, count: usize, lost: &[u64]) {
        self.propose_many(id, count);
        self.settle_without(lost);
    }

    /// Proposes `count` entries.
    pub fn propose_many(&mut self, id: u64, count: usize) {
        for _ in 0..count {
            self.propose(id);
        }
    }

    /// Starts a linearizable read with the id `read`.
    pub fn read(&mut self, id: u64, read: u64) {
        self.step(id, Event::Read(ReadId(read)));
    }

    /// Starts a lease read. Returns the response if the member served or refused the read
    /// immediately.
    pub fn lease_read(&mut self, id: u64, read: u64) -> Option<Result<u64, Refusal>> {
        self.step(id, Event::LeaseRead(ReadId(read)));
        self.answer(id, read)
    }

    /// Requests a change to a membership with these voters and learners.
    pub fn change(&mut self, id: u64, voters: &[u64], learners: &[u64]) -> ProposalId {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let membership = Membership::new(ids(voters), [], ids(learners)).expect("a few members");
        self.change_to(id, membership)
    }

    /// Requests a change to `membership`.
    pub fn change_to(&mut self, id: u64, membership: Membership) -> ProposalId {
        let proposal = self.entry(id).proposal;
        self.step(
            id,
            Event::ChangeMembership {
                proposal,
                membership,
            },
        );
        proposal
    }

    /// Requests a leadership transfer.
    pub fn transfer(&mut self, id: u64, to: Option<u64>) -> ProposalId {
        let proposal = self.entry(id).proposal;
        self.step(
            id,
            Event::TransferLeadership {
                proposal,
                to: to.map(NodeId),
            },
        );
        proposal
    }

    /// Returns the outcomes that member `id` has reported for a request, in order.
    pub fn outcomes(&self, id: u64, proposal: ProposalId) -> Vec<Outcome> {
        let outcomes = self
            .member(id)
            .proposals
            .iter()
            .filter(|(reported, _)| *reported == proposal);
        outcomes.map(|(_, outcome)| *outcome).collect()
    }

    /// Returns the reason for which member `id` refused a request. Panics if the request was not
    /// refused.
    pub fn refusal(&self, id: u64, proposal: ProposalId) -> String {
        match self.outcomes(id, proposal).last() {
            Some(Outcome::Refused(refusal)) => refusal.to_string(),
            other => panic!("not refused: {other:?}"),
        }
    }

    /// Returns whether a request was accepted and then completed.
    pub fn is_completed(&self, id: u64, proposal: ProposalId) -> bool {
        matches!(
            self.outcomes(id, proposal)[..],
            [Outcome::Accepted(_), Outcome::Completed]
        )
    }

    /// Returns the response of member `id` to a read: the read index, or a refusal.
    pub fn answer(&self, id: u64, read: u64) -> Option<Result<u64, Refusal>> {
        let found = self
            .member(id)
            .reads
            .iter()
            .find(|(answered, _)| answered.0 == read);
        found.map(|(_, answer)| answer.map(|index| index.0))
    }

    /// Takes a snapshot at the applied index, and keeps the last `kept` entries that the snapshot
    /// covers.
    pub fn snapshot(&mut self, id: u64, kept: u64) {
        let applied = self.member(id).applied;
        let summary = self.member(id).disk.view().outline();
        let generation = summary.generation_at(applied).unwrap_or_default();
        let entry = summary
            .memberships()
            .iter()
            .rev()
            .find(|entry| entry.index <= applied);
        let snapshot_membership = summary
            .snapshot
            .as_ref()
            .map(|mark| mark.membership.clone());
        let membership = match entry {
            Some(entry) => Membership::decode(&entry.body).expect("a membership entry decodes"),
            None => snapshot_membership.unwrap_or_else(|| self.initial_members_of(id)),
        };
        let mark = SnapshotMark {
            index: applied,
            generation,
            membership,
        };
        let keep_from = Index(applied.0.saturating_sub(kept)).next();
        self.step(id, Event::SnapshotTaken { mark, keep_from });
    }

    /// Delivers a made-up snapshot with this last index, generation and membership from one member
    /// to another.
    pub fn receive_snapshot(
        &mut self,
        (from, to): (u64, u64),
        index: u64,
        generation: Generation,
        membership: &Membership,
    ) {
        let mark = SnapshotMark {
            index: Index(index),
            generation,
            membership: membership.clone(),
        };
        self.step(
            to,
            Event::SnapshotReceived {
                from: NodeId(from),
                mark,
            },
        );
    }

    /// Delivers the newest snapshot of `from` to `to`, and reports the transfer as complete to
    /// `from`.
    pub fn carry_snapshot(&mut self, from: u64, to: u64) {
        let mark = self
            .member(from)
            .disk
            .view()
            .outline()
            .snapshot
            .clone()
            .expect("there is a snapshot");
        let upto = Some(mark.index);
        self.step(
            to,
            Event::SnapshotReceived {
                from: NodeId(from),
                mark,
            },
        );
        self.step(
            from,
            Event::SnapshotSent {
                to: NodeId(to),
                upto,
            },
        );
    }

    /// Returns a member's role.
    pub fn role(&self, id: u64) -> Role {
        self.engine(id).standing().role
    }

    /// Returns the round of a member's generation: the term, or the ballot number.
    pub fn round(&self, id: u64) -> u64 {
        self.engine(id).standing().generation.round
    }

    /// Returns a member's commit index.
    pub fn commit(&self, id: u64) -> u64 {
        self.engine(id).standing().commit.0
    }

    /// Returns the last index of a member's log.
    pub fn last(&self, id: u64) -> u64 {
        self.engine(id).standing().last.0
    }

    /// Returns the voters in a member's membership.
    pub fn voters(&self, id: u64) -> Vec<u64> {
        self.engine(id)
            .membership()
            .voters()
            .iter()
            .map(|node| node.0)
            .collect()
    }

    /// Returns the running leader with the highest round.
    pub fn leader(&self) -> Option<u64> {
        let up = self.ids().into_iter().filter(|id| self.is_up(*id));
        up.filter(|id| self.role(*id) == Role::Leader)
            .max_by_key(|id| self.round(*id))
    }

    /// Returns a leader's replication progress for `peer`.
    pub fn progress(&self, leader: u64, peer: u64) -> PeerProgress {
        let mut all = Vec::new();
        self.engine(leader).progress(&mut all);
        *all.iter()
            .find(|progress| progress.peer == NodeId(peer))
            .expect("there is such a peer")
    }

    /// Returns a member's entry at `index`, durable or pending.
    pub fn held(&self, id: u64, index: u64) -> Option<&Entry> {
        self.member(id).disk.view().entries().get(&Index(index))
    }

    /// Returns the round of each entry in a member's log.
    pub fn rounds(&self, id: u64) -> Vec<u64> {
        self.member(id)
            .disk
            .view()
            .entries()
            .values()
            .map(|entry| entry.generation.round)
            .collect()
    }

    /// Returns a member's log as one character per index: `C` for commands, `n` for a no-op, `M`
    /// for a membership or a digest, `.` for a hole.
    pub fn shape(&self, id: u64) -> String {
        let kind = |index| match self.held(id, index).map(|entry| entry.kind) {
            Some(EntryKind::Commands | EntryKind::Sessions) => 'C',
            Some(EntryKind::Noop) => 'n',
            Some(EntryKind::Membership | EntryKind::Digest) => 'M',
            None => '.',
        };
        (1..=self.last(id)).map(kind).collect()
    }
}
