//! [`Comparisons`]: the continuous comparison of replicas, and its effects on this replica.
//!
//! A *round* begins with an entry. Each replica computes the digest of its state after that entry,
//! off the apply path, and proposes the digest as its *answer*. The applier judges the answers in
//! its [`Record`], so all replicas reach the same verdict, and know it after a restart.
//!
//! | who begins a round | when |
//! |---|---|
//! | the leader, or the coordinator | after a pause of 100 times the last round's duration, if there are new commands; otherwise daily |
//! | the same | at once after a round without a majority |
//! | a suspect replica | after the same pause, so that it can return to service |
//! | a learner | before it reports its progress, which its promotion waits for |
//! | the leader of a partition | before a split copies a part of its state |

mod explanation;
pub(crate) mod record;
pub(crate) mod step;
pub(crate) mod trail;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use quorate_consensus_api::health::Condition;
use quorate_consensus_api::{Error, GroupId, Index, LogTime, Membership, Time};

pub use self::explanation::named_nodes;
use crate::comparison::record::{Record, Standing, Verdict};
use crate::comparison::step::{Answer, Step};
use crate::comparison::trail::Trails;
use crate::context::{Context, Serving};
use crate::requests::proposals::{InternalProposal, Proposals};

/// The ratio of the pause after a round to the duration of its slowest digest.
const PAUSE_FACTOR: u32 = 100;
/// The longest pause. It also applies without new commands, because a disk may damage idle data.
const PAUSE_MAX: Duration = Duration::from_hours(24);
/// The cost of a round's entries, which counts in addition to its digests.
const ENTRIES_COST: Duration = Duration::from_millis(1);
/// Number of rounds in which a learner waits in vain for the answers of the voters.
const LEARNER_ROUNDS_MAX: u8 = 3;

/// What the owner of the applier reports about the comparisons, whenever it has changed.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ComparisonStatus {
    /// The applier's record.
    pub record: Record,
    /// Whether the state has a command that follows the latest round.
    pub has_new_commands: bool,
    /// The latest round for which this process has begun a digest.
    pub begun: Index,
    /// Whether that digest holds a copy of the state in memory.
    pub copies_state: bool,
    /// The latest round that this node has begun.
    pub own_round: Index,
}

/// The time from which a host may begin the next round of any group. Its groups share one budget.
#[derive(Default, Debug)]
pub struct ComparisonBudget(AtomicU64);

impl ComparisonBudget {
    /// Returns the time at which a round may begin, and makes later rounds wait for `pause`.
    fn reserve(&self, now: Time, pause: Duration) -> Time {
        let start = |free: u64| Time(free).clamp(now, now + PAUSE_MAX);
        start(
            self.0
                .update(Relaxed, Relaxed, |free| (start(free) + pause).0),
        )
    }
}

/// This replica's schedule of rounds and answers.
#[derive(Debug)]
pub(crate) struct Comparisons {
    status: ComparisonStatus,
    /// Set for a group of a host, with the budget of that host.
    hosted: Option<(GroupId, Arc<ComparisonBudget>)>,
    /// The last index of the log at the start. An earlier process has seen the rounds up to it.
    recovered: Index,
    /// The time at which the next round is due.
    begin_at: Time,
    /// Whether the host's budget has granted that time.
    is_granted: bool,
    /// The latest round whose digest this process has finished.
    finished: Index,
    /// The answer of that round, until the record has it.
    answer: Option<Answer>,
    /// The time at which `answer` is proposed next.
    answer_at: Time,
    /// The reason why the latest digest has failed.
    failure: Option<Box<str>>,
    learner: LearnerCheck,
    /// Set with [`strict_checks`](crate::NodeConfig#structfield.strict_checks).
    pub(crate) trails: Option<Box<Trails>>,
}

/// The progress of the round that a learner needs before its promotion.
#[derive(Default, Debug)]
struct LearnerCheck {
    has_passed: bool,
    /// The round after which the learner has last tried to begin a round.
    tried_after: Option<Index>,
    retry_at: Time,
    /// Number of rounds in which too few voters have answered.
    unanswered: u8,
}

impl Comparisons {
    pub(crate) fn new(hosted: Option<(GroupId, Arc<ComparisonBudget>)>, recovered: Index) -> Self {
        Self {
            status: ComparisonStatus::default(),
            hosted,
            recovered,
            begin_at: Time::MAX,
            is_granted: false,
            finished: Index::ZERO,
            answer: None,
            answer_at: Time::MAX,
            failure: None,
            learner: LearnerCheck::default(),
            trails: None,
        }
    }

    /// Adopts a new status. Returns the stop cause, if a digest of this process has turned out to
    /// be wrong. After a restart, the replica stays out of service, but votes.
    pub(crate) fn set_status(
        &mut self,
        status: ComparisonStatus,
        log_time: LogTime,
        cx: &mut Context,
    ) -> Option<String> {
        let before = std::mem::replace(&mut self.status, status).record;
        let record = &self.status.record;
        cx.serving = match record.standing {
            Standing::Sound => Serving::Yes,
            _ if record.verdict() == Some(Verdict::Disputed) => Serving::Disputed,
            _ => Serving::Withdrawn,
        };
        if record.round == self.finished && self.own_answer(cx).is_some() {
            self.answer = None;
        }
        self.begin_at = self.next_round_at(log_time, cx);
        self.is_granted = false;
        let difference = record.difference.as_ref()?;
        if before.verdict() != record.verdict()
            && difference.round == self.status.begun
            && difference.verdict != Verdict::Undecided
            && let Some(condition) = record.condition(self.group())
        {
            cx.warn(format!("{}; {}", condition.cause, condition.remedy));
        }
        let is_found = before.is_sound()
            && !record.is_sound()
            && difference.round == self.finished
            && difference.round > self.recovered;
        (is_found && difference.verdict == Verdict::Minority)
            .then(|| difference.stop_cause(self.group()))
    }

    fn group(&self) -> Option<GroupId> {
        self.hosted.as_ref().map(|(group, _)| *group)
    }

    fn own_answer(&self, cx: &Context) -> Option<&Answer> {
        let me = Some((cx.identity.node, cx.identity.store));
        self.status.record.own_answer(me)
    }

    /// Returns the time at which the next round is due.
    fn next_round_at(&self, log_time: LogTime, cx: &Context) -> Time {
        let record = &self.status.record;
        let pause_min = cx.config.compare_interval_min;
        if pause_min.is_zero() || !self.has_commands() {
            return Time::MAX;
        }
        if self.is_repetition_due() {
            return cx.now;
        }
        let is_in_doubt = !record.is_sound() || record.verdict() >= Some(Verdict::Undecided);
        let pause = if self.status.has_new_commands || is_in_doubt {
            self.pause()
        } else {
            PAUSE_MAX
        };
        // Log time keeps counting while the node is down.
        let elapsed = Duration::from_millis(log_time.millis_since(record.time));
        cx.now + pause.saturating_sub(elapsed).max(pause_min)
    }

    const fn has_commands(&self) -> bool {
        self.status.has_new_commands || self.status.record.round.0 > 0
    }

    /// Returns whether the latest round is the first without a majority.
    fn is_repetition_due(&self) -> bool {
        let record = &self.status.record;
        let difference = record.difference.as_ref();
        difference.is_some_and(|it| it.verdict == Verdict::NoMajority && it.round == record.round)
    }

    /// Returns the pause that keeps the cost of the latest round within its share of a core.
    fn pause(&self) -> Duration {
        let record = &self.status.record;
        let durations = record.answers.values().map(|it| it.micros);
        let slowest = Duration::from_micros(durations.fold(record.late_micros, u64::max));
        ((slowest + ENTRIES_COST) * PAUSE_FACTOR).min(PAUSE_MAX)
    }

    /// Records this replica's answer of `round`, and the cause if its digest has failed.
    pub(crate) fn digest_finished(
        &mut self,
        round: Index,
        answer: Answer,
        failure: Option<String>,
        cx: &Context,
    ) {
        if round < self.finished {
            return;
        }
        self.finished = round;
        self.failure = failure.map(Into::into);
        let is_answered = round == self.status.record.round && self.own_answer(cx).is_some();
        self.answer = (!is_answered).then_some(answer);
        self.answer_at = cx.now;
        let patience = Duration::from_micros(answer.micros) * 4 + cx.config.request_timeout;
        self.learner.retry_at = cx.now + patience;
    }

    fn is_digesting(&self) -> bool {
        self.status.begun > self.finished
    }

    /// Returns whether a digest holds a copy of the state. A snapshot would hold another copy.
    #[inline]
    pub(crate) fn holds_copy(&self) -> bool {
        self.status.copies_state && self.is_digesting()
    }

    /// Returns whether the state has to be replaced with that of a peer.
    pub(crate) fn is_superseded(&self) -> bool {
        self.status.record.is_superseded()
    }

    /// Returns the time at which this replica begins a round.
    fn begin_deadline(&self, cx: &Context) -> Time {
        let may_begin = cx.coordinates() || self.status.record.standing == Standing::Suspect;
        if may_begin && !self.is_digesting() && self.answer.is_none() {
            self.begin_at
        } else {
            Time::MAX
        }
    }

    /// Returns the time at which [`propose`](Self::propose) has work.
    #[inline]
    pub(crate) fn deadline(&self, cx: &Context) -> Time {
        match self.answer {
            _ if !cx.has_leader() => Time::MAX,
            Some(_) => self.answer_at,
            None => self.begin_deadline(cx),
        }
    }

    /// Proposes the answer or begins the round that is due. Both are repeated until they are
    /// applied.
    #[cold]
    pub(crate) fn propose<P>(
        &mut self,
        effective: &Membership,
        proposals: &mut Proposals<P>,
        cx: &Context,
    ) {
        let retry_at = cx.now + cx.config.request_timeout;
        if let Some(answer) = self.answer {
            self.answer_at = retry_at;
            let round = self.finished;
            // A late answer only lengthens the pause, and only a member's answer counts.
            if round < self.status.record.round || !effective.contains(cx.identity.node) {
                self.answer = None;
            }
            return push(Step::Answer { round, answer }, proposals, cx);
        }
        let members = effective.members().count() as u32;
        if members < 2 && self.status.record.is_sound() {
            self.begin_at = cx.now + cx.config.compare_interval_min;
            return;
        }
        let is_urgent = self.is_repetition_due();
        if let Some((_, budget)) = self
            .hosted
            .as_ref()
            .filter(|_| !self.is_granted && !is_urgent)
        {
            // Each host also answers in the rounds that the other members' hosts begin.
            self.begin_at = budget.reserve(cx.now, self.pause() * members);
            self.is_granted = true;
        }
        if self.begin_at <= cx.now {
            self.begin_at = retry_at;
            let after = self.status.record.round;
            push(Step::Begin { after, is_urgent }, proposals, cx);
        }
    }

    /// Returns whether this learner may become a voter, and otherwise begins the round that
    /// decides it. `is_restoring` says whether the state machine waits for a snapshot.
    #[cold]
    pub(crate) fn check_learner<P>(
        &mut self,
        is_restoring: bool,
        effective: &Membership,
        proposals: &mut Proposals<P>,
        cx: &mut Context,
    ) -> bool {
        let record = &self.status.record;
        if !record.is_sound() {
            return false;
        }
        let can_decide =
            record.has_matched && self.has_commands() && !cx.config.compare_interval_min.is_zero();
        if self.learner.has_passed || !can_decide {
            return true;
        }
        let own = self.own_answer(cx);
        let is_contested = record.any_pair(Answer::contradicts);
        let has_digest = |answer: &Answer| answer.digest.is_some();
        let has_passed =
            own.is_some() && record.confirms(cx.identity.node, effective) == Some(true);
        // The learner's attempt was skipped, because the log had a round that it had not applied.
        let was_skipped = own.is_none()
            && self.learner.tried_after != Some(record.round)
            && (record.round == Index::ZERO || self.status.own_round != record.round);
        let is_busy = is_restoring || self.is_digesting() || self.answer.is_some();
        let is_due = was_skipped || self.learner.retry_at <= cx.now;
        let is_unanswered = own.is_some_and(has_digest) && !is_contested;
        let after = record.round;
        let learner = &mut self.learner;
        learner.has_passed = has_passed;
        if has_passed || is_busy || !is_due || !effective.contains(cx.identity.node) {
            return has_passed;
        }
        learner.unanswered += u8::from(is_unanswered);
        if learner.unanswered >= LEARNER_ROUNDS_MAX {
            learner.has_passed = true;
            cx.warn("this learner may become a voter without a comparison of its state, because too few voters have answered".to_owned());
            return true;
        }
        learner.tried_after = Some(after);
        learner.retry_at = cx.now + cx.config.request_timeout;
        let is_urgent = true;
        push(Step::Begin { after, is_urgent }, proposals, cx);
        false
    }

    /// Returns the error with which a replica that is out of service refuses a request.
    #[cold]
    pub(crate) fn refusal(&self, cx: &Context) -> Error {
        match cx.serving {
            Serving::Disputed => Error::Refused {
                reason: self.status.record.refusal(self.group()),
            },
            // Clients ask another member after this error.
            Serving::Withdrawn | Serving::Yes => Error::Lagging {
                waited: Duration::ZERO,
            },
        }
    }

    /// Returns the conditions for the health checks.
    pub(crate) fn conditions(&self, cx: &Context) -> impl Iterator<Item = Condition> {
        let is_withdrawn = cx.serving == Serving::Withdrawn && !self.is_superseded();
        let conditions = [
            self.status.record.condition(self.group()),
            is_withdrawn.then(|| explanation::withdrawn(self.group())),
            self.failure.as_deref().map(explanation::not_compared),
        ];
        conditions.into_iter().flatten()
    }
}

fn push<P>(step: Step, proposals: &mut Proposals<P>, cx: &Context) {
    proposals.push_internal(cx.now, InternalProposal::Comparison, step.entry_body());
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{NodeId, StoreId};

    use super::*;
    use crate::context::tests::context;

    /// Returns the seconds until the next round, `elapsed` seconds after a round of `seconds`.
    fn pause(has_new_commands: bool, seconds: u64, elapsed: u64) -> u64 {
        let answer = Answer {
            store: StoreId(2),
            program: 0,
            micros: seconds * 1_000_000,
            digest: None,
        };
        let record = Record {
            round: Index(5),
            answers: [(NodeId(2), answer)].into(),
            ..Record::default()
        };
        let status = ComparisonStatus {
            record,
            has_new_commands,
            ..ComparisonStatus::default()
        };
        let mut cx = context(1);
        let mut comparisons = Comparisons::new(None, Index::ZERO);
        comparisons.set_status(status, LogTime(elapsed * 1000), &mut cx);
        comparisons.deadline(&cx).since(cx.now).as_secs()
    }

    #[test]
    fn pause_follows_duration_between_its_limits_and_survives_restart() {
        assert_eq!(pause(true, 0, 0), 20);
        assert_eq!(pause(true, 3, 0), 300);
        assert_eq!(pause(true, 3, 100), 200);
        assert_eq!(pause(true, 5000, 0), 86_400);
        assert_eq!(pause(false, 0, 400), 86_000);
    }

    #[test]
    fn groups_of_host_begin_rounds_one_after_another() {
        let budget = ComparisonBudget::default();
        let starts = [0, 0, 1, 60].map(|second| {
            let now = Time::ZERO + Duration::from_secs(second);
            let start = budget.reserve(now, Duration::from_secs(10));
            start.since(Time::ZERO).as_secs()
        });
        assert_eq!(starts, [0, 10, 20, 60]);
    }
}
