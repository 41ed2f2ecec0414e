//! [`Bootstrap`]: single-decree Paxos, by which the machines agree on the initial members of their
//! cluster.
//!
//! Gossip supplies the acceptors, and the machine with the longest uptime proposes. Safety rests
//! only on the votes, which each machine saves before sending. A quorum is any `expected` machines
//! that include the machines at a majority of the seeds. Any two quorums therefore intersect,
//! regardless of how many machines are started. A ballot begins only while every seed responds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_retry::Backoff;
use serde::{Deserialize, Serialize};

use crate::machine::MachineId;
use crate::seeds::Seeds;
use crate::zones::spread;

/// A Paxos ballot.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
pub(crate) struct Ballot {
    round: u64,
    machine: MachineId,
}

/// The persistent state of a Paxos acceptor.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Vote {
    promised: Ballot,
    accepted: Option<(Ballot, InitialMembers)>,
}

/// The initial members of a cluster. Node IDs are assigned in order, starting at 1.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct InitialMembers {
    /// A random ID, under which the machines of the cluster gossip.
    pub(crate) cluster: u64,
    /// Empty for an adopted cluster.
    pub(crate) members: Vec<(MachineId, String)>,
}

/// A Paxos message of the bootstrap protocol.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    Prepare(Ballot),
    Promise(Ballot, Option<(Ballot, InitialMembers)>),
    Accept(Ballot, InitialMembers),
    Accepted(Ballot),
    /// Rejects a request, because the acceptor has promised this higher ballot.
    Outdated(Ballot),
    /// Requests the decided value, if any.
    Ask,
    Decided(InitialMembers),
}

/// A machine that could become an initial member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    /// The machine's start time on its own wall clock. A wrong clock is safe: it only changes which
    /// machine is preferred.
    pub(crate) started_at: u64,
    pub(crate) machine: MachineId,
    pub(crate) address: String,
    pub(crate) zone: Option<String>,
}

/// The live machines and the seeds, according to gossip.
#[derive(Clone, Default, Debug)]
pub(crate) struct View {
    /// The live machines that may vote. This machine may be among them.
    pub(crate) candidates: Vec<Candidate>,
    /// The live permanent learners.
    pub(crate) learners: Vec<MachineId>,
    pub(crate) seeds: Seeds,
}

/// Interval at which unacknowledged messages are resent.
const RESEND_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of the first ballot.
const BALLOT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a proposer that has a quorum waits for the promises of machines in further zones.
const ZONE_WAIT: Duration = Duration::from_secs(1);
/// Maximum random backoff after preemption by a higher ballot.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The Paxos proposer, acceptor and learner of a single machine.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    me: MachineId,
    /// The number of machines that a quorum needs.
    expected: usize,
    /// The number of initial members.
    voters: usize,
    vote: Vote,
    proposal: Option<Proposal>,
    /// True if another machine has proposed with a higher ballot.
    is_preempted: bool,
    /// Timeout of a ballot. Doubles after each timeout, because disks may be slow.
    ballot_timeout: Duration,
    /// Earliest time for the next proposal.
    backoff_until: Duration,
    decided: Option<InitialMembers>,
}

/// The proposer's state for the ballot in progress.
#[derive(Debug)]
struct Proposal {
    ballot: Ballot,
    view: View,
    began_at: Duration,
    resend_at: Duration,
    /// Whether the proposer waits for the promises of the machines that spread the voters best.
    awaits_zones: bool,
    /// The machines that have promised, each with the last value that it has accepted.
    promises: BTreeMap<MachineId, Option<(Ballot, InitialMembers)>>,
    /// The value of phase 2. `None` during phase 1.
    value: Option<InitialMembers>,
    accepted: BTreeSet<MachineId>,
}

/// Messages to send after the vote is saved.
pub(crate) type Outbox = Vec<(MachineId, Message)>;

impl Bootstrap {
    /// Creates a proposer and acceptor from the saved `vote` and `decided`.
    pub(crate) const fn new(
        me: MachineId,
        expected: usize,
        voters: usize,
        vote: Vote,
        decided: Option<InitialMembers>,
    ) -> Self {
        Self {
            me,
            expected,
            voters,
            vote,
            proposal: None,
            is_preempted: false,
            ballot_timeout: BALLOT_TIMEOUT,
            backoff_until: Duration::ZERO,
            decided,
        }
    }

    /// Returns the acceptor state. The caller must save it before sending any returned message.
    pub(crate) const fn vote(&self) -> &Vote {
        &self.vote
    }

    pub(crate) const fn decided(&self) -> Option<&InitialMembers> {
        self.decided.as_ref()
    }

    /// Makes an existing cluster the decision.
    pub(crate) fn adopt(&mut self, cluster: InitialMembers) {
        self.decided = Some(cluster);
        self.proposal = None;
    }

    /// Resends messages, or starts a ballot if this machine has the longest uptime. `random`
    /// supplies the backoff and a new cluster's ID.
    pub(crate) fn tick(&mut self, now: Duration, view: &View, random: u64) -> Outbox {
        if self.is_preempted {
            // A random backoff prevents dueling proposers.
            self.is_preempted = false;
            self.backoff_until = now + BACKOFF_MAX * (random % 100) as u32 / 100;
        }
        let oldest = view
            .candidates
            .iter()
            .min_by_key(|candidate| (candidate.started_at, candidate.machine));
        let is_oldest = oldest.is_some_and(|oldest| oldest.machine == self.me);
        match &mut self.proposal {
            _ if self.decided.is_some() => Vec::new(),
            Some(proposal) if now < proposal.began_at + self.ballot_timeout => {
                if now < proposal.resend_at {
                    return Vec::new();
                }
                proposal.resend_at = now + RESEND_INTERVAL;
                proposal.awaits_zones &= now < proposal.began_at + ZONE_WAIT;
                let mut outbox = proposal.pending_requests();
                outbox.extend(self.on_promise(random));
                outbox
            }
            _ if !is_oldest
                || now < self.backoff_until
                || view.bootstrap_blocker(self.expected).is_some() =>
            {
                Vec::new()
            }
            _ => self.propose(now, view.clone(), random),
        }
    }

    /// Starts phase 1 with a new ballot.
    fn propose(&mut self, now: Duration, view: View, random: u64) -> Outbox {
        if self.proposal.is_some() {
            self.ballot_timeout =
                Backoff::new(BALLOT_TIMEOUT, BALLOT_TIMEOUT * 16).after(self.ballot_timeout);
        }
        let ballot = Ballot {
            round: self.vote.promised.round.saturating_add(1),
            machine: self.me,
        };
        self.vote.promised = ballot;
        let proposal = Proposal {
            ballot,
            awaits_zones: view
                .candidates
                .iter()
                .any(|candidate| candidate.zone.is_some()),
            view,
            began_at: now,
            resend_at: now + RESEND_INTERVAL,
            promises: BTreeMap::from([(self.me, self.vote.accepted.clone())]),
            value: None,
            accepted: BTreeSet::new(),
        };
        let mut outbox = proposal.pending_requests();
        self.proposal = Some(proposal);
        outbox.extend(self.on_promise(random));
        outbox
    }

    /// Handles a message. `random` supplies a new cluster's ID.
    pub(crate) fn receive(&mut self, from: MachineId, message: Message, random: u64) -> Outbox {
        let response = match (message, &self.decided) {
            (Message::Decided(members), None) => {
                self.decided = Some(members);
                return Vec::new();
            }
            (Message::Prepare(_) | Message::Accept(..) | Message::Ask, Some(decided)) => {
                Message::Decided(decided.clone())
            }
            (Message::Ask, None) | (Message::Decided(_), Some(_)) => return Vec::new(),
            (Message::Prepare(ballot), None) if ballot >= self.vote.promised => {
                self.vote.promised = ballot;
                Message::Promise(ballot, self.vote.accepted.clone())
            }
            (Message::Accept(ballot, members), None) if ballot >= self.vote.promised => {
                self.vote = Vote {
                    promised: ballot,
                    accepted: Some((ballot, members)),
                };
                Message::Accepted(ballot)
            }
            (Message::Prepare(_) | Message::Accept(..), None) => {
                Message::Outdated(self.vote.promised)
            }
            (Message::Promise(ballot, accepted), _) => {
                let Some(proposal) = self.proposal_at(ballot) else {
                    return Vec::new();
                };
                proposal.promises.insert(from, accepted);
                return self.on_promise(random);
            }
            (Message::Accepted(ballot), _) => {
                let Some(proposal) = self.proposal_at(ballot) else {
                    return Vec::new();
                };
                proposal.accepted.insert(from);
                return self.on_accepted();
            }
            (Message::Outdated(ballot), _) => {
                if self
                    .proposal
                    .as_ref()
                    .is_some_and(|proposal| proposal.ballot < ballot)
                {
                    self.proposal = None;
                    self.is_preempted = true;
                }
                // Make the next ballot higher than every ballot seen so far.
                self.vote.promised.round = self.vote.promised.round.max(ballot.round);
                return Vec::new();
            }
        };
        vec![(from, response)]
    }

    fn proposal_at(&mut self, ballot: Ballot) -> Option<&mut Proposal> {
        self.proposal
            .as_mut()
            .filter(|proposal| proposal.ballot == ballot)
    }

    /// Starts phase 2 once a quorum has promised. Proposes the value accepted with the highest
    /// ballot, or else the best candidates that have promised.
    fn on_promise(&mut self, random: u64) -> Outbox {
        let Some(proposal) = &mut self.proposal else {
            return Vec::new();
        };
        let includes = |machine| proposal.promises.contains_key(&machine);
        let is_due = proposal.value.is_none() && proposal.ballot >= self.vote.promised;
        if !is_due
            || !is_quorum(
                self.expected,
                &proposal.view.seeds,
                includes,
                proposal.promises.len(),
            )
        {
            return Vec::new();
        }
        if proposal.awaits_zones
            && !proposal
                .view
                .best(self.voters, |_| true)
                .iter()
                .all(|it| includes(it.machine))
        {
            return Vec::new();
        }
        let accepted = proposal
            .promises
            .values()
            .flatten()
            .max_by_key(|(ballot, _)| *ballot);
        let value = match accepted {
            Some((_, value)) => value.clone(),
            None => proposal.new_members(self.voters, random),
        };
        proposal.value = Some(value.clone());
        self.vote.accepted = Some((proposal.ballot, value));
        proposal.accepted.insert(self.me);
        let mut outbox = proposal.pending_requests();
        outbox.extend(self.on_accepted());
        outbox
    }

    /// Decides the value once a quorum has accepted it, and returns the `Decided` messages.
    fn on_accepted(&mut self) -> Outbox {
        let Some(proposal) = &self.proposal else {
            return Vec::new();
        };
        let includes = |machine| proposal.accepted.contains(&machine);
        if !is_quorum(
            self.expected,
            &proposal.view.seeds,
            includes,
            proposal.accepted.len(),
        ) {
            return Vec::new();
        }
        let Some(value) = proposal.value.clone() else {
            return Vec::new();
        };
        let others = proposal
            .others()
            .map(|machine| (machine, Message::Decided(value.clone())))
            .collect();
        self.decided = Some(value);
        self.proposal = None;
        others
    }
}

impl Proposal {
    fn others(&self) -> impl Iterator<Item = MachineId> {
        let candidates = self
            .view
            .candidates
            .iter()
            .map(|candidate| candidate.machine);
        candidates.filter(|machine| *machine != self.ballot.machine)
    }

    /// Returns the current phase's request for each machine that has not responded.
    fn pending_requests(&self) -> Outbox {
        let message = match &self.value {
            None => Message::Prepare(self.ballot),
            Some(value) => Message::Accept(self.ballot, value.clone()),
        };
        let has_responded = |machine: &MachineId| match self.value {
            None => self.promises.contains_key(machine),
            Some(_) => self.accepted.contains(machine),
        };
        self.others()
            .filter(|machine| !has_responded(machine))
            .map(|machine| (machine, message.clone()))
            .collect()
    }

    /// Chooses the initial members among the machines that have promised. `random` becomes the
    /// cluster's gossip ID.
    fn new_members(&self, voters: usize, random: u64) -> InitialMembers {
        let members = self
            .view
            .best(voters, |machine| self.promises.contains_key(&machine))
            .into_iter();
        let members = members
            .map(|candidate| (candidate.machine, candidate.address.clone()))
            .collect();
        InitialMembers {
            cluster: random,
            members,
        }
    }
}

impl View {
    /// Chooses up to `voters` of the eligible candidates: from as many zones as possible, and
    /// otherwise those with the longest uptime.
    fn best(&self, voters: usize, is_eligible: impl Fn(MachineId) -> bool) -> Vec<&Candidate> {
        let mut candidates: Vec<&Candidate> = self
            .candidates
            .iter()
            .filter(|it| is_eligible(it.machine))
            .collect();
        candidates.sort_by_key(|candidate| (candidate.started_at, candidate.machine));
        spread(candidates, voters, |candidate| candidate.zone.as_deref())
    }

    pub(crate) fn has(&self, machine: MachineId) -> bool {
        self.candidates
            .iter()
            .any(|candidate| candidate.machine == machine)
    }

    /// Returns the reason for which no cluster can be bootstrapped yet, if any.
    pub(crate) fn bootstrap_blocker(&self, expected: usize) -> Option<String> {
        let found = self.candidates.len();
        if found < expected {
            return Some(format!(
                "{found} of {expected} expected machines were found"
            ));
        }
        // A silent seed may have the data of a cluster whose other machines have lost theirs.
        let responds = |machine| self.has(machine) || self.learners.contains(&machine);
        let silent = self.seeds.count_incomplete(responds);
        if silent > 0 {
            return Some(format!(
                "a new cluster needs a response from every seed, and {silent} of them gave none"
            ));
        }
        let voting_seeds = self.seeds.coverage(|machine| self.has(machine));
        (!voting_seeds.is_majority()).then(|| {
            "a new cluster needs a majority of seeds that may vote; remove the permanent learners from the seeds".to_owned()
        })
    }
}

/// Returns true if the `count` machines for which `includes` is true form a quorum.
fn is_quorum(
    expected: usize,
    seeds: &Seeds,
    includes: impl Fn(MachineId) -> bool,
    count: usize,
) -> bool {
    count >= expected && seeds.coverage(includes).is_majority()
}

#[cfg(test)]
mod tests;
