//! [`Task`]: the proposer for one key. A member executes one request per key at a time, in one or
//! more attempts.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{After, Effects, Generation, NodeId, Time, WriteSeq};
use quorate_mutation::mutated;

use super::acceptor::Accepted;
use super::state::{Answer, Change, ChangeId};
use super::{Body, Message, Registers, Request, RequestId, RequestOutcome};

/// The queued requests for one key, and the progress of the first request.
#[derive(Clone, Debug)]
pub(super) struct Task {
    requests: Vec<QueuedRequest>,
    stage: Stage,
    /// Time of the next retransmission or attempt.
    due: Time,
    /// The highest round seen.
    round_seen: u64,
    /// Start time of the ballot in progress.
    ballot_started_at: Option<Time>,
    /// True if the last attempt was preempted by a higher ballot.
    is_preempted: bool,
}

/// A client's request that has no outcome yet.
#[derive(Clone, Debug)]
struct QueuedRequest {
    id: RequestId,
    change_id: ChangeId,
    /// True if the change may have been requested before under the same id.
    again: bool,
    change: Change,
    /// True once a state that contains the change was proposed. From then on the change may take
    /// effect.
    proposed: bool,
    /// The time at which the request times out.
    expires: Time,
}

/// The progress of the attempt for a task's first request.
#[derive(Clone, Debug)]
enum Stage {
    /// No attempt is in progress. The next attempt starts at `Task::due`.
    Idle,
    /// A quorum read without a ballot, which succeeds if a quorum reports the same accepted ballot.
    /// Holds the id of the read, the members that have responded, and the state that they reported.
    Reading {
        read_id: u64,
        responders: Vec<NodeId>,
        seen: Option<Accepted>,
    },
    /// Phase 1. Holds the members that have promised, and the reported state with the highest
    /// ballot. This member's own promise counts once it is durable.
    Preparing {
        ballot: Generation,
        promised: Vec<NodeId>,
        highest: Option<Accepted>,
    },
    /// Phase 2. Holds the members that have accepted. This member's own acceptance counts once it
    /// is durable.
    Accepting {
        ballot: Generation,
        accepted: Vec<NodeId>,
        /// The write of this member's own acceptance. `None` once that write is durable.
        writing: Option<WriteSeq>,
        /// The response to give once a quorum has accepted.
        answer: Answer,
    },
}

impl Task {
    /// Returns the time of the next retransmission, attempt or request timeout.
    pub(super) fn deadline(&self) -> Time {
        self.requests
            .iter()
            .map(|request| request.expires)
            .min()
            .unwrap_or(Time::MAX)
            .min(self.due)
    }

    /// Returns the ballot of the attempt in progress.
    const fn ballot(&self) -> Option<Generation> {
        match self.stage {
            Stage::Preparing { ballot, .. } | Stage::Accepting { ballot, .. } => Some(ballot),
            Stage::Idle | Stage::Reading { .. } => None,
        }
    }
}

/// Hashes the task without times, and independently of the order of responses.
impl Hash for Task {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for QueuedRequest {
            id,
            change_id,
            again,
            change,
            proposed,
            ..
        } in &self.requests
        {
            (id, change_id, again, change, proposed).hash(state);
        }
        self.round_seen.hash(state);
        let set = |nodes: &[NodeId]| nodes.iter().copied().collect::<BTreeSet<_>>();
        match &self.stage {
            Stage::Idle => 0.hash(state),
            Stage::Reading {
                read_id,
                responders,
                seen,
            } => (1, read_id, set(responders), seen).hash(state),
            Stage::Preparing {
                ballot,
                promised,
                highest,
            } => (2, ballot, set(promised), highest).hash(state),
            Stage::Accepting {
                ballot,
                accepted,
                writing,
                answer,
            } => {
                (3, ballot, set(accepted), writing.is_some(), answer).hash(state);
            }
        }
    }
}

impl Registers {
    /// Queues a request behind the other requests for `key`, and starts its timeout.
    pub(super) fn enqueue(&mut self, key: &Bytes, request: Request) {
        let Request {
            request: id,
            id: change_id,
            again,
            change,
        } = request;
        let expires = self.now + self.timeouts.deadline;
        let requests = Vec::new();
        let due = self.now;
        let idle = Task {
            requests,
            stage: Stage::Idle,
            due,
            round_seen: 0,
            ballot_started_at: None,
            is_preempted: false,
        };
        let task = self.tasks.entry(key.clone()).or_insert(idle);
        task.requests.push(QueuedRequest {
            id,
            change_id,
            again,
            change,
            proposed: false,
            expires,
        });
    }

    /// Starts an attempt for the first request, if the task is idle and its backoff has expired.
    pub(super) fn proceed(&mut self, key: &Bytes, effects: &mut Effects<Message>) {
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        if !matches!(task.stage, Stage::Idle) || task.due > self.now {
            return;
        }
        let Some(request) = task.requests.first() else {
            self.tasks.remove(key);
            return;
        };
        if !self.admission.can_vote() {
            task.due = Time::MAX; // `restart_attempts` resumes the task once this member can vote
            return;
        }
        if request.change == Change::Read && !task.is_preempted {
            self.begin_quorum_read(key, effects);
        } else {
            self.prepare(key, effects);
        }
    }

    /// Abandons the attempts in progress for all keys, and starts new attempts.
    pub(super) fn restart_attempts(&mut self, effects: &mut Effects<Message>) {
        let keys: Vec<Bytes> = self.tasks.keys().cloned().collect();
        for key in keys {
            if let Some(task) = self.tasks.get_mut(&key) {
                task.stage = Stage::Idle;
                task.due = self.now;
                task.ballot_started_at = None;
            }
            self.proceed(&key, effects);
        }
    }

    /// Starts a quorum read. If a quorum reports the same ballot, that state is chosen. It is also
    /// the newest chosen state, because a member of the quorum would have accepted any newer chosen
    /// state.
    fn begin_quorum_read(&mut self, key: &Bytes, effects: &mut Effects<Message>) {
        self.last_read_id = self.last_read_id.wrapping_add(1);
        let read_id = self.last_read_id;
        let unsynced = self.unsynced.contains_key(key);
        let seen = self.cells.get(key).and_then(|cell| cell.accepted.clone());
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        task.due = self.now + self.timeouts.retry_after;
        if unsynced {
            return self.prepare(key, effects);
        }
        task.stage = Stage::Reading {
            read_id,
            responders: vec![self.node],
            seen,
        };
        self.send_to_others(
            key,
            Generation::new(read_id, self.node),
            &Body::Look,
            After::Now,
            effects,
        );
        self.count_read_responses(key, effects);
    }

    /// Counts a response to a quorum read, or starts phase 1 if the response has another ballot.
    pub(super) fn on_read_response(
        &mut self,
        from: NodeId,
        key: &Bytes,
        response_ballot: Generation,
        accepted: Option<Accepted>,
        effects: &mut Effects<Message>,
    ) {
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        let Stage::Reading {
            read_id,
            responders,
            seen,
        } = &mut task.stage
        else {
            return;
        };
        if response_ballot.round != *read_id || responders.contains(&from) {
            return;
        }
        responders.push(from);
        let ballot =
            |accepted: &Option<Accepted>| accepted.as_ref().map(|accepted| accepted.ballot);
        if ballot(seen) == ballot(&accepted) {
            self.count_read_responses(key, effects);
        } else {
            self.prepare(key, effects); // finish the unfinished write first
        }
    }

    /// Completes a quorum read once a quorum has reported the same ballot.
    fn count_read_responses(&mut self, key: &Bytes, effects: &mut Effects<Message>) {
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        let Stage::Reading {
            responders, seen, ..
        } = &task.stage
        else {
            return;
        };
        let mut is_known = self
            .membership
            .quorum_holds(|voter| responders.contains(&voter));
        is_known |= mutated("paxos/register-read-from-one");
        if is_known {
            let state = seen.clone().map_or_default(|seen| seen.state);
            let answer = Answer {
                changed: false,
                version: state.version,
                value: state.value,
            };
            self.complete_first(key, answer, effects);
        }
    }

    /// Starts phase 1 with a ballot above all observed ballots. This member's own promise is
    /// durable before the ballot is sent, so no ballot is started twice (phxpaxos #145).
    fn prepare(&mut self, key: &Bytes, effects: &mut Effects<Message>) {
        let promised = self.cells.get(key).map_or(0, |cell| cell.promised.round);
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        task.due = self.now + self.timeouts.retry_after;
        task.stage = Stage::Idle;
        let Some(round) = task.round_seen.max(promised).checked_add(1) else {
            return;
        };
        let ballot = Generation::new(round, self.node);
        let Some(after) = self.promise(key, ballot, effects) else {
            return;
        };
        let highest = self.cells.get(key).and_then(|cell| cell.accepted.clone());
        if let Some(task) = self.tasks.get_mut(key) {
            task.ballot_started_at = Some(self.now);
            task.stage = Stage::Preparing {
                ballot,
                promised: Vec::new(),
                highest,
            };
        }
        self.send_to_others(key, ballot, &Body::Prepare, after, effects);
    }

    /// Counts a promise, and keeps the reported state `remote` if it has the highest ballot so far.
    pub(super) fn on_promise(
        &mut self,
        from: NodeId,
        key: &Bytes,
        response_ballot: Generation,
        remote: Option<Accepted>,
        effects: &mut Effects<Message>,
    ) {
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        let Stage::Preparing {
            ballot,
            promised,
            highest,
        } = &mut task.stage
        else {
            return;
        };
        if response_ballot != *ballot || promised.contains(&from) {
            return;
        }
        promised.push(from);
        let ballot_of =
            |accepted: &Option<Accepted>| accepted.as_ref().map(|accepted| accepted.ballot);
        if ballot_of(&remote) > ballot_of(highest) {
            *highest = remote;
        }
        self.count_promises(key, effects);
    }

    /// Starts phase 2 once a quorum has promised: applies the change to the reported state with the
    /// highest ballot, and proposes the result. This member durably accepts the state before
    /// sending it. So if another member loses its disk, this member can restore what that member
    /// had accepted.
    fn count_promises(&mut self, key: &Bytes, effects: &mut Effects<Message>) {
        let is_own_durable = !self.unsynced.contains_key(key);
        let node = self.node;
        let retry_at = self.now + self.timeouts.retry_after;
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        let Stage::Preparing {
            ballot,
            promised,
            highest,
        } = &task.stage
        else {
            return;
        };
        let holds = |voter| {
            if voter == node {
                is_own_durable
            } else {
                promised.contains(&voter)
            }
        };
        let Some(request) = task.requests.first_mut() else {
            return;
        };
        if !self.membership.quorum_holds(holds) {
            return;
        }
        let state = highest.clone().map_or_default(|highest| highest.state);
        let ballot = *ballot;
        let applied = state.apply(&request.change, request.change_id, request.again, node);
        let Ok((state, answer)) = applied else {
            return self.finish_first(key, RequestOutcome::Forgotten, effects);
        };
        let mut is_answered = false; // respond only once a quorum has accepted the state
        is_answered |= mutated("paxos/register-answered-unfinished") && !answer.changed;
        if is_answered {
            return self.complete_first(key, answer, effects);
        }
        request.proposed |= answer.changed;
        task.due = retry_at;
        let seq = self.accept(key, ballot, state.clone(), effects);
        if let Some(task) = self.tasks.get_mut(key) {
            task.stage = Stage::Accepting {
                ballot,
                accepted: Vec::new(),
                writing: Some(seq),
                answer,
            };
        }
        let mut after = After::Durable(seq);
        if mutated("paxos/register-proposed-before-accepted") {
            after = After::Now;
        }
        self.send_to_others(key, ballot, &Body::Accept(state), after, effects);
    }

    pub(super) fn on_accepted(
        &mut self,
        from: NodeId,
        key: &Bytes,
        response_ballot: Generation,
        effects: &mut Effects<Message>,
    ) {
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        let Stage::Accepting {
            ballot, accepted, ..
        } = &mut task.stage
        else {
            return;
        };
        if response_ballot == *ballot && !accepted.contains(&from) {
            accepted.push(from);
            self.count_acceptances(key, effects);
        }
    }

    /// Counts this member's own promise and acceptance for `key`, once the writes up to `seq` are
    /// durable.
    pub(super) fn on_own_durable(
        &mut self,
        key: &Bytes,
        seq: WriteSeq,
        effects: &mut Effects<Message>,
    ) {
        self.count_promises(key, effects);
        let node = self.node;
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        if let Stage::Accepting {
            accepted, writing, ..
        } = &mut task.stage
            && writing.is_some_and(|writing| writing <= seq)
        {
            *writing = None;
            accepted.push(node);
            self.count_acceptances(key, effects);
        }
    }

    /// Completes the first request once a quorum has accepted the proposed state.
    fn count_acceptances(&mut self, key: &Bytes, effects: &mut Effects<Message>) {
        let Some(task) = self.tasks.get(key) else {
            return;
        };
        let Stage::Accepting {
            accepted, answer, ..
        } = &task.stage
        else {
            return;
        };
        if self
            .membership
            .quorum_holds(|voter| accepted.contains(&voter))
        {
            let answer = answer.clone();
            self.complete_first(key, answer, effects);
        }
    }

    /// Completes the first request with `answer`, and starts the next request.
    fn complete_first(&mut self, key: &Bytes, answer: Answer, effects: &mut Effects<Message>) {
        self.finish_first(key, RequestOutcome::Done(answer), effects);
    }

    /// Finishes the first request with the given outcome, and starts the next request.
    fn finish_first(
        &mut self,
        key: &Bytes,
        outcome: RequestOutcome,
        effects: &mut Effects<Message>,
    ) {
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        task.stage = Stage::Idle;
        task.due = self.now;
        task.is_preempted = false;
        if let Some(ballot_started_at) = task.ballot_started_at.take() {
            self.backoff
                .record_success(self.now.since(ballot_started_at));
        }
        if !task.requests.is_empty() {
            let request = task.requests.remove(0);
            self.outcomes.push((request.id, outcome));
        }
        self.proceed(key, effects);
    }

    /// Backs off if a member has rejected the current attempt for the higher ballot `promised`.
    pub(super) fn on_nack(
        &mut self,
        key: &Bytes,
        response_ballot: Generation,
        promised: Generation,
    ) {
        if let Some(task) = self.tasks.get_mut(key) {
            task.round_seen = task.round_seen.max(promised.round);
            if task.ballot() == Some(response_ballot) && promised > response_ballot {
                self.back_off_for(promised.node, key);
            }
        }
    }

    /// Handles a raised promise. This member's own attempt at a lower ballot ends. If this member
    /// is backing off and yet another member has started a ballot, the backoff restarts.
    pub(super) fn on_promise_raised(
        &mut self,
        key: &Bytes,
        before: Generation,
        ballot: Generation,
    ) {
        let Some(task) = self.tasks.get(key) else {
            return;
        };
        let is_backing_off = matches!(task.stage, Stage::Idle) && task.is_preempted;
        let is_overtaken = is_backing_off && ![before.node, self.node].contains(&ballot.node);
        if is_overtaken || task.ballot().is_some_and(|own_ballot| own_ballot < ballot) {
            self.back_off_for(ballot.node, key);
        }
    }

    /// Ends the attempt, and backs off in favour of `member`.
    fn back_off_for(&mut self, member: NodeId, key: &Bytes) {
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        task.stage = Stage::Idle;
        task.is_preempted = true;
        let elapsed = match task.ballot_started_at.take() {
            Some(started_at) => self.now.since(started_at),
            None => Duration::ZERO,
        };
        self.backoff.record_latency(elapsed);
        task.due = self.now
            + self
                .backoff
                .wait(&self.membership, member, self.node, &mut self.prng);
    }

    /// Finishes the requests that have timed out.
    pub(super) fn expire(&mut self, key: &Bytes) {
        let now = self.now;
        let Some(task) = self.tasks.get_mut(key) else {
            return;
        };
        let first_id = task.requests.first().map(|first| first.id);
        for late in task
            .requests
            .extract_if(.., |request| request.expires <= now)
        {
            if Some(late.id) == first_id {
                // Any member may still finish what was proposed for this request.
                task.stage = Stage::Idle;
                task.due = now;
            }
            // A retry may have taken effect in an earlier attempt.
            let outcome = if late.proposed || late.again {
                RequestOutcome::Unknown
            } else {
                RequestOutcome::NotDone
            };
            self.outcomes.push((late.id, outcome));
        }
    }

    /// Retransmits the messages of the attempt in progress, or starts the next attempt.
    pub(super) fn on_due(&mut self, key: &Bytes, effects: &mut Effects<Message>) {
        let is_write_pending = self.unsynced.contains_key(key);
        let retry_at = self.now + self.timeouts.retry_after;
        let Some(task) = self.tasks.get_mut(key).filter(|task| task.due <= self.now) else {
            return;
        };
        let (ballot, body) = match &task.stage {
            Stage::Idle => return self.proceed(key, effects),
            Stage::Reading { .. } => return self.begin_quorum_read(key, effects),
            Stage::Preparing { ballot, .. } => (*ballot, Body::Prepare),
            Stage::Accepting { ballot, .. } => {
                let accepted = self.cells.get(key).and_then(|cell| cell.accepted.as_ref());
                let Some(state) = accepted.map(|accepted| accepted.state.clone()) else {
                    return;
                };
                (*ballot, Body::Accept(state))
            }
        };
        task.due = retry_at;
        // While the write is pending, the original message is still held back.
        if !is_write_pending {
            self.send_to_others(key, ballot, &body, After::Now, effects);
        }
    }

    fn send_to_others(
        &self,
        key: &Bytes,
        ballot: Generation,
        body: &Body,
        after: After,
        effects: &mut Effects<Message>,
    ) {
        for member in self.others() {
            effects.send(
                member,
                after,
                Message {
                    key: key.clone(),
                    ballot,
                    body: body.clone(),
                },
            );
        }
    }
}
