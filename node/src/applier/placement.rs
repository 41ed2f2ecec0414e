//! [`Placement`]: whether a state machine runs on the node's task or on a thread of its own.

use std::mem;
use std::time::{Duration, Instant};

use consensus_api::StateMachine;

use crate::options::ApplyOn;

/// Where a state machine runs: as an option says, or by how long its work takes.
///
/// A measured one begins on a thread, and comes to the node's task once it has proven quick. Slow work there sends it back to a thread: for a
/// while, or for good if a leader's followers could have noticed. A single piece that took a little long does not, because the system may have
/// given the processor to others meanwhile.
#[derive(Debug)]
pub(crate) struct Placement {
    on: ApplyOn,
    /// `None` if the place stays.
    trial: Option<Trial>,
    /// How much of the current work has gone to [answers](Self::begin_answer).
    answering: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Trial {
    /// Work that takes longer delays heartbeats.
    harmless: Duration,
    /// Pieces of work in a row that were quick.
    quick: u32,
    /// The commands and reads in them.
    proven: usize,
    /// How long each command or read of the last piece took.
    each_ns: u32,
    /// Until then it stays on a thread.
    away_until: Option<Instant>,
}

/// Longer work delays heartbeats.
const HARMLESS_MAX: Duration = Duration::from_millis(50);

/// The quick commands and reads in a row that bring a state machine to the node's task.
const NEEDED: u32 = 256;
/// After so many quick pieces in a row, one that takes no longer than this is forgiven.
const FORGIVEN_AFTER: u32 = 64;
const FORGIVEN: Duration = Duration::from_millis(9);
/// Work that takes no longer is quick, whatever it consists of.
const QUICK: Duration = Duration::from_millis(1);
/// Longer work is quick as well if it has many commands, and each takes no longer than this: the node needs as much for them itself.
const QUICK_EACH: Duration = Duration::from_micros(10);
/// So many commands at once take long, however quick each is: a thread applies them.
pub(crate) const COMMANDS_MAX: u32 = 5000;
/// The first client of an entry waits for the others' commands only if they take no longer.
const SOON: Duration = Duration::from_millis(5);
/// After slow work, a state machine stays away so many times as long. So the node's task waits for at most 1 % of the time.
const AWAY: u32 = 100;

impl Placement {
    /// Where the option says, if it is set. Otherwise on a thread if the state machine may wait, and by how long its work takes if not.
    pub(crate) fn of(machine: &impl StateMachine, set: Option<ApplyOn>, heartbeat: Duration) -> Self {
        match set {
            Some(on) => Self::set(on),
            None if machine.applied().is_some() || machine.may_block() => Self::set(ApplyOn::Thread),
            None => Self::measured(heartbeat),
        }
    }

    /// Where the option says.
    pub(crate) const fn set(on: ApplyOn) -> Self {
        Self { on, trial: None, answering: Duration::ZERO }
    }

    /// By how long the work takes, on a node with such heartbeats.
    pub(crate) fn measured(heartbeat: Duration) -> Self {
        let harmless = HARMLESS_MAX.min(heartbeat / 2);
        Self {
            on: ApplyOn::Thread,
            trial: Some(Trial { harmless, quick: 0, each_ns: 0, proven: 0, away_until: None }),
            answering: Duration::ZERO,
        }
    }

    /// Where the next work belongs.
    pub(crate) const fn on(&self) -> ApplyOn {
        self.on
    }

    /// Whether it is on a thread for now, and so many commands will probably be done soon, judging by the last ones.
    pub(crate) fn is_away_and_quick(&self, commands: u32) -> bool {
        let is_quick =
            |trial: Trial| Duration::from_nanos(u64::from(trial.each_ns) * u64::from(commands)) <= SOON;
        self.on == ApplyOn::Thread && self.trial.is_some_and(is_quick)
    }

    /// The time at which work begins, if it counts.
    pub(crate) fn begin(&self) -> Option<Instant> {
        self.trial.as_ref().map(|_| Instant::now())
    }

    /// The time at which an answer is handed to its client, if that must not count. From a thread it wakes the runtime, which may take
    /// the processor: that says nothing about the state machine.
    #[inline]
    pub(crate) fn begin_answer(&self) -> Option<Instant> {
        if self.on == ApplyOn::Thread { self.begin() } else { None }
    }

    /// The client has that answer.
    #[inline]
    pub(crate) fn end_answer(&mut self, began: Option<Instant>) {
        if let Some(began) = began {
            self.answering += began.elapsed();
        }
    }

    /// So many commands or reads, begun at that time, are done. The state machine says whether the next ones may block.
    pub(crate) fn end(&mut self, began: Option<Instant>, count: usize, may_block: impl FnOnce() -> bool) {
        let answering = mem::take(&mut self.answering);
        if let Some(began) = began {
            self.took(began, began.elapsed().saturating_sub(answering), count);
        }
        if self.on == ApplyOn::Inline && self.trial.is_some() && may_block() {
            self.on = ApplyOn::Thread;
        }
    }

    fn took(&mut self, began: Instant, time: Duration, count: usize) {
        let Some(trial) = &mut self.trial else { return };
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        trial.each_ns = u32::try_from(nanos / count.max(1) as u64).unwrap_or(u32::MAX);
        let is_harmful = time > trial.harmless;
        if !is_harmful && (time <= QUICK || Duration::from_nanos(trial.each_ns.into()) <= QUICK_EACH) {
            trial.quick = trial.quick.saturating_add(1);
            trial.proven = trial.proven.saturating_add(count.max(1));
            if trial.proven >= NEEDED as usize && trial.away_until.is_none_or(|until| began >= until) {
                self.on = ApplyOn::Inline;
            }
            return;
        }
        let is_forgiven = !is_harmful && time <= FORGIVEN && trial.quick >= FORGIVEN_AFTER;
        *trial = Trial { quick: 0, proven: 0, away_until: Some(began + time * AWAY), ..*trial };
        if self.on == ApplyOn::Inline && is_forgiven {
            return;
        }
        if self.on == ApplyOn::Inline && is_harmful {
            tracing::info!(
                "the state machine took {time:?} on the node's task; it stays on a thread from now on"
            );
            self.trial = None;
        }
        self.on = ApplyOn::Thread;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_millis(10);
    const HEARTBEAT: Duration = Duration::from_millis(100);

    /// How much quick work, begun at that time, brings it to the node's task.
    fn needed(placement: &mut Placement, began: Instant) -> Option<u32> {
        (1..=2 * NEEDED).find(|_| {
            placement.took(began, QUICK, 1);
            placement.on() == ApplyOn::Inline
        })
    }

    #[test]
    fn a_quick_state_machine_comes_to_the_task_and_slow_work_sends_it_away_for_a_while() {
        let (mut placement, now) = (Placement::measured(HEARTBEAT), Instant::now());
        assert_eq!(placement.on(), ApplyOn::Thread);
        assert_eq!(needed(&mut placement, now), Some(NEEDED));
        placement.took(now, SLOW, 1);
        assert_eq!(placement.on(), ApplyOn::Thread, "one is enough");
        assert_eq!(needed(&mut placement, now + SLOW * (AWAY - 1)), None);
        assert_eq!(needed(&mut placement, now + SLOW * AWAY), Some(1));
    }

    #[test]
    fn work_that_delays_heartbeats_on_the_task_sends_it_away_for_good() {
        let (mut placement, now, hours) =
            (Placement::measured(HEARTBEAT), Instant::now(), Duration::from_secs(9999));
        placement.took(now, HARMLESS_MAX * 2, 1);
        assert_eq!(needed(&mut placement, now + hours), Some(NEEDED), "on a thread it delays none");
        placement.took(now + hours, HARMLESS_MAX * 2, 1);
        assert_eq!(needed(&mut placement, now + hours * 2), None);
    }

    #[test]
    fn with_short_heartbeats_less_is_harmful() {
        let (mut placement, now) = (Placement::measured(SLOW), Instant::now());
        needed(&mut placement, now);
        placement.took(now, SLOW, 1);
        assert_eq!(needed(&mut placement, now + SLOW * AWAY * 2), None);
    }

    #[test]
    fn a_state_machine_that_is_slow_now_and_then_never_comes_to_the_task() {
        let (mut placement, now) = (Placement::measured(HEARTBEAT), Instant::now());
        for work in 0..10 * NEEDED {
            placement.took(now, if work % (NEEDED / 2) == 0 { SLOW } else { QUICK }, 1);
            assert_eq!(placement.on(), ApplyOn::Thread);
        }
    }

    #[test]
    fn a_single_piece_of_work_that_takes_a_little_long_is_forgiven() {
        let (mut placement, now) = (Placement::measured(HEARTBEAT), Instant::now());
        needed(&mut placement, now);
        placement.took(now, FORGIVEN, 1);
        assert_eq!(placement.on(), ApplyOn::Inline);
        (1..FORGIVEN_AFTER).for_each(|_| placement.took(now, QUICK, 1));
        placement.took(now, FORGIVEN, 1);
        assert_eq!(placement.on(), ApplyOn::Thread, "the second one came too soon");
    }

    #[test]
    fn many_quick_commands_are_no_slow_work() {
        let (mut placement, now) = (Placement::measured(HEARTBEAT), Instant::now());
        needed(&mut placement, now);
        placement.took(now, SLOW, 4096);
        assert_eq!(placement.on(), ApplyOn::Inline);
        placement.took(now, SLOW, 64);
        assert_eq!(placement.on(), ApplyOn::Thread);
    }

    #[test]
    fn one_piece_of_work_with_many_quick_commands_is_proof_however_long_their_answers_take() {
        let mut placement = Placement::measured(HEARTBEAT);
        let began = placement.begin_answer();
        placement.end_answer(began.and_then(|began| began.checked_sub(HARMLESS_MAX)));
        assert!(placement.answering >= HARMLESS_MAX);
        // The answers have taken all of the time, however long this test waits for a processor.
        placement.answering += Duration::from_secs(3600);
        placement.end(Instant::now().checked_sub(HARMLESS_MAX * 2), NEEDED as usize, || false);
        assert_eq!((placement.on(), placement.answering), (ApplyOn::Inline, Duration::ZERO));
    }

    #[test]
    fn commands_that_delay_heartbeats_together_are_slow_work() {
        let (mut placement, now) = (Placement::measured(HEARTBEAT), Instant::now());
        needed(&mut placement, now);
        placement.took(now, HARMLESS_MAX * 2, 1_000_000);
        assert_eq!(placement.on(), ApplyOn::Thread);
    }

    #[test]
    fn a_place_that_is_set_stays() {
        for on in [ApplyOn::Thread, ApplyOn::Inline] {
            let (mut placement, now) = (Placement::set(on), Instant::now());
            assert!(placement.begin().is_none(), "nobody needs the time");
            needed(&mut placement, now);
            assert_eq!(placement.on(), on);
            placement.took(now, SLOW, 1);
            assert_eq!(placement.on(), on);
        }
    }
}
