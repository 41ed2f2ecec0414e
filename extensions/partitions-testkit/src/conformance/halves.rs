//! [`Halves`]: the states on both sides of a key, and the checks that compare them with the unsplit
//! state.

use bytes::Bytes;
use quorate_partitions::{Key, KeyRange, Partition};
use quorate_testkit::conformance::Broken;
use quorate_testkit::internal::{attempt, is_same_payload};

use super::outbox::{HalfOutbox, check_new_events};
use super::script::{NO_STEP, Phase, SPLIT_PHASES, Script};
use super::subject::{Rule, Storage, Subject, start};
use crate::events::Pending;
use crate::instance::{Instance, Timer, successor};

/// Maximum number of keys at which the commands are divided between two separate states.
const CUTS_MAX: usize = 32;
/// Maximum number of these keys at which the state is also split.
const SPLIT_CUTS_MAX: usize = 5;

/// The state on one side of a key.
struct Half<S> {
    instance: Instance<S>,
    range: KeyRange,
    /// The rule that a difference from the unsplit state violates.
    rule: Rule,
    /// The origin of the half, for messages.
    name: String,
    /// The events that the half had after its split.
    inherited: Pending,
}

impl<S: Partition> Half<S> {
    fn pending(&self, subject: &Subject<'_, S>) -> Result<Pending, Broken> {
        let what = format_args!("the outbox of {}", self.name);
        attempt(self.rule.promise, what, || {
            subject.events.pending(&self.instance)
        })
    }

    fn outbox<'a>(&'a self, pending: &'a Pending) -> HalfOutbox<'a> {
        HalfOutbox {
            name: &self.name,
            range: &self.range,
            pending,
        }
    }
}

/// The lower and the upper half of a state.
struct Halves<S>([Half<S>; 2]);

/// Returns the ranges below `cut`, and from `cut` on.
fn sides(cut: &Key) -> [KeyRange; 2] {
    [
        KeyRange::new(Key::default(), cut.clone()),
        KeyRange::starting_at(cut.clone()),
    ]
}

impl<S: Partition> Halves<S> {
    /// Returns two empty states, for the keys on both sides of `cut`.
    fn separate(subject: &Subject<'_, S>, rule: Rule, cut: &Key) -> Result<Self, Broken> {
        let [lower, upper] = sides(cut).map(|range| {
            Ok(Half {
                instance: start(rule.promise, &subject.open)?,
                name: format!("a state with only the commands of the keys {range}"),
                range,
                rule,
                inherited: Pending::new(),
            })
        });
        Ok(Self([lower?, upper?]))
    }

    /// Applies `script` up to a split, and splits the state.
    fn split<K: Storage<S>>(
        subject: &Subject<'_, S>,
        script: &Script,
        split: &Split,
    ) -> Result<Self, Broken> {
        let mut whole = script.replay(K::DECLARED.promise, subject, split.phase)?;
        let mut ranges = sides(&split.at);
        if split.moves_lower_half {
            ranges.reverse();
        }
        let [kept, moved] = ranges;
        let new = K::split(&subject.open, &mut whole, &moved)?;
        let phase = &script.phases[split.phase];
        let commands = phase.commands;
        let half = |instance, range: KeyRange, rule, how| Half {
            name: format!("the {how} half {range} of a split after {commands} commands"),
            instance,
            range,
            rule,
            inherited: Pending::new(),
        };
        let mut halves = [
            half(whole, kept, K::KEPT, "remaining"),
            half(new, moved, K::MOVED, "moved"),
        ];
        if split.moves_lower_half {
            halves.reverse();
        }
        for half in &mut halves {
            let pending = half.pending(subject)?;
            let outbox = half.outbox(&pending);
            outbox.check_events(half.rule, &phase.events)?;
            outbox.check_stable_numbers(&phase.events)?;
            if K::CLONES_OUTBOX {
                outbox.check_clone(&phase.events)?;
            } else {
                outbox.check_no_foreign_event(half.rule)?;
            }
            half.inherited = pending;
        }
        Ok(Self(halves))
    }

    /// Applies each step of `phase` to the half of its keys, and compares all results.
    fn run(&mut self, subject: &Subject<'_, S>, phase: &Phase) -> Result<(), Broken> {
        for step in &phase.steps {
            for half in &mut self.0 {
                let Half { rule, name, .. } = half;
                let what = format_args!("{name} fails at {step}");
                let response = attempt(rule.promise, what, || {
                    step.apply(&mut half.instance, &half.range)
                })?;
                let is_same = response
                    .zip(step.response.as_ref())
                    .is_none_or(|(own, expected)| is_same_payload::<S::Response>(expected, &own));
                rule.require(is_same, || {
                    format!("{name} gives another response to {step} than the unsplit state")
                })?;
            }
            self.check_timers(step.timer.as_ref())?;
        }
        self.check_end_of(subject, phase)
    }

    /// Compares the halves with the unsplit state after `phase`.
    fn check_end_of(&self, subject: &Subject<'_, S>, phase: &Phase) -> Result<(), Broken> {
        self.check_timers(phase.timer.as_ref())?;
        for (half, answers) in self.0.iter().zip(&phase.answers) {
            let Half { rule, name, .. } = half;
            for (query, expected) in answers {
                let number = query.number;
                let what = format_args!("{name} fails at query {number}");
                let answer = attempt(rule.promise, what, || half.instance.query(&query.bytes))?;
                rule.require(is_same_payload::<S::Answer>(expected, &answer), || {
                    let scope = if query.keys.is_empty() {
                        "a scan of this range".to_owned()
                    } else {
                        format!("keys {:?}", query.keys)
                    };
                    format!(
                        "{name} gives another answer to query {number} ({scope}) than the unsplit state"
                    )
                })?;
            }
            let pending = half.pending(subject)?;
            let outbox = half.outbox(&pending);
            outbox.check_rising_numbers(&half.inherited)?;
            outbox.check_events(*rule, &phase.events)?;
        }
        Ok(())
    }

    /// Checks that each half has only its own timers, and that the earliest timer is `expected`.
    fn check_timers(&self, expected: Option<&Timer>) -> Result<(), Broken> {
        let mut has_expected = false;
        for half in &self.0 {
            let Half { rule, name, .. } = half;
            let what = format_args!("`next_timer` of {name}");
            let Some(timer) = attempt(rule.promise, what, || half.instance.next_timer())? else {
                continue;
            };
            if let Some(key) = timer.foreign_key(&half.range) {
                return Err(rule.broken(format_args!(
                    "{name} has a timer of the foreign key {key}, which never fires and blocks all later timers"
                )));
            }
            let is_known = expected.is_some_and(|expected| expected.due <= timer.due);
            rule.require(is_known, || {
                let keys = &timer.keys;
                format!("{name} has a timer of the keys {keys:?} that the unsplit state lacks")
            })?;
            has_expected |= expected.is_some_and(|expected| expected.due == timer.due);
        }
        let Some(lost) = expected.filter(|_| !has_expected) else {
            return Ok(());
        };
        let [lower, upper] = &self.0;
        let Half { rule, name, .. } = lost.foreign_key(&lower.range).map_or(lower, |_| upper);
        Err(rule.broken(format_args!(
            "{name} lacks a timer of the keys {:?}",
            lost.keys
        )))
    }

    fn contents<K: Storage<S>>(&self) -> Result<[Bytes; 2], Broken> {
        let [lower, upper] = self.0.each_ref().map(|half| {
            let what = format_args!("the {} of {}", K::CONTENTS, half.name);
            attempt(half.rule.promise, what, || K::contents(&half.instance))
        });
        Ok([lower?, upper?])
    }

    /// Checks that the halves have the contents of two states that were separate from the start.
    fn check_contents<K: Storage<S>>(
        &self,
        subject: &Subject<'_, S>,
        expected: &[Bytes; 2],
    ) -> Result<(), Broken> {
        for (half, expected) in self.0.iter().zip(expected) {
            let Half { rule, name, .. } = half;
            let contents = K::CONTENTS;
            let is_same = attempt(
                rule.promise,
                format_args!("the {contents} of {name}"),
                || K::has_contents(&subject.open, &half.instance, expected),
            )?;
            rule.require(is_same, || {
                format!(
                    "{name} has another {contents} than a state with only the commands of these keys; unless a command writes a key that it does not declare"
                )
            })?;
        }
        Ok(())
    }
}

/// The time and the place of a split.
struct Split {
    /// The last phase before the split.
    phase: usize,
    at: Key,
    moves_lower_half: bool,
}

/// A key that divides the commands, with the results of the states on both sides.
pub(super) struct Cut {
    key: Key,
    /// The highest key of the commands that is below `key`.
    below: Key,
    /// The run without the commands that have keys on both sides.
    script: Script,
    /// The contents of the separate states after each phase.
    contents: Vec<[Bytes; 2]>,
}

/// Checks that the commands and queries on one side of a key do not depend on the commands on its
/// other side. Returns the run of all commands, and the keys at which the state is to be split.
pub(super) fn check_declared_keys<S: Partition, K: Storage<S>>(
    subject: &Subject<'_, S>,
) -> Result<(Script, Vec<Cut>), Broken> {
    let all = Script::of_all_commands(K::DECLARED.promise, subject)?;
    check_new_events(subject, &all)?;
    let neighbours = subject.keys.array_windows();
    let step = neighbours.len().div_ceil(CUTS_MAX);
    let mut cuts = Vec::new();
    for [below, key] in neighbours.step_by(step) {
        let promise = K::DECLARED.promise;
        let script = Script::record(promise, subject, &sides(key), |_, it| !it.spans(key))?;
        let mut halves = Halves::separate(subject, K::DECLARED, key)?;
        let mut contents = Vec::new();
        for phase in &script.phases {
            halves.run(subject, phase)?;
            contents.push(halves.contents::<K>()?);
        }
        cuts.push(Cut {
            key: key.clone(),
            below: below.clone(),
            script,
            contents,
        });
    }
    let step = cuts.len().div_ceil(SPLIT_CUTS_MAX);
    Ok((all, cuts.into_iter().step_by(step).collect()))
}

impl Cut {
    /// Returns the splits that divide the commands like this key. A split key need not exist.
    fn splits<S: Partition, K: Storage<S>>(&self) -> impl Iterator<Item = Split> {
        let [middle, end] = SPLIT_PHASES;
        let splits = [
            (middle, self.key.clone(), false),
            (end, successor(&self.below), false),
            (end, self.key.clone(), K::MOVES_ANY_RANGE),
        ];
        splits
            .into_iter()
            .map(|(phase, at, moves_lower_half)| Split {
                phase,
                at,
                moves_lower_half,
            })
    }

    /// Checks that the halves of each split behave like the unsplit state.
    pub(super) fn check_results<S: Partition, K: Storage<S>>(
        &self,
        subject: &Subject<'_, S>,
    ) -> Result<(), Broken> {
        for split in self.splits::<S, K>() {
            // A command with keys on both sides is applied only before the split.
            let script = Script::record(
                K::DECLARED.promise,
                subject,
                &sides(&self.key),
                |phase, command| phase <= split.phase || !command.spans(&self.key),
            )?;
            let mut halves = Halves::split::<K>(subject, &script, &split)?;
            halves.check_end_of(subject, &script.phases[split.phase])?;
            for phase in &script.phases[split.phase + 1..] {
                halves.run(subject, phase)?;
            }
        }
        Ok(())
    }

    /// Checks that the halves of each split equal the separate states. That holds only if all state
    /// belongs to keys.
    pub(super) fn check_contents<S: Partition, K: Storage<S>>(
        &self,
        subject: &Subject<'_, S>,
    ) -> Result<(), Broken> {
        for split in self.splits::<S, K>() {
            let halves = Halves::split::<K>(subject, &self.script, &split)?;
            halves.check_contents::<K>(subject, &self.contents[split.phase])?;
        }
        Ok(())
    }

    /// Checks that the halves of each split together have the contents of the unsplit state. `merge`
    /// copies the keys of a half into another state.
    pub(super) fn check_union<S: Partition, K: Storage<S>>(
        &self,
        subject: &Subject<'_, S>,
        merge: fn(&Instance<S>, &mut Instance<S>) -> Result<(), Broken>,
    ) -> Result<(), Broken> {
        let rule = K::MOVED;
        for split in self.splits::<S, K>() {
            let whole = self.script.replay(rule.promise, subject, split.phase)?;
            let mut union = start(rule.promise, &subject.open)?;
            for half in Halves::split::<K>(subject, &self.script, &split)?.0 {
                merge(&half.instance, &mut union)?;
            }
            let is_same = attempt(rule.promise, K::CONTENTS, || {
                K::has_contents(&subject.open, &union, &K::contents(&whole)?)
            })?;
            rule.require(is_same, || {
                format!(
                    "the halves of a split at {} together have another {} than the unsplit state; unless the deletion removes too much",
                    split.at,
                    K::CONTENTS
                )
            })?;
        }
        Ok(())
    }
}

/// The result of a split that moves all keys.
pub(super) struct Emptied<S> {
    /// The state that remains without any key and any event.
    pub(super) rest: Instance<S>,
    /// Whether that state equals an empty state.
    pub(super) is_empty: bool,
}

/// Checks that a split of all keys moves the whole state of `script`. `rule` is the rule for a
/// difference. Returns what remains after such a split, for each of the [`SPLIT_PHASES`].
pub(super) fn check_move_of_all_keys<S: Partition, K: Storage<S>>(
    subject: &Subject<'_, S>,
    script: &Script,
    rule: Rule,
) -> Result<Vec<Emptied<S>>, Broken> {
    let promise = rule.promise;
    let name = K::CONTENTS;
    let unreadable = format!("the {name} cannot be read");
    let empty = start(promise, &subject.open)?;
    let empty = attempt(promise, &unreadable, || K::contents(&empty))?;
    let has_contents = |instance: &Instance<S>, contents: &Bytes| {
        attempt(promise, &unreadable, || {
            K::has_contents(&subject.open, instance, contents)
        })
    };
    let mut results = Vec::new();
    for phase in SPLIT_PHASES {
        let mut whole = script.replay(promise, subject, phase)?;
        let contents = attempt(promise, &unreadable, || K::contents(&whole))?;
        let moved = K::split(&subject.open, &mut whole, &KeyRange::all())?;
        rule.require(has_contents(&moved, &contents)?, || {
            let commands = script.phases[phase].commands;
            format!(
                "after {commands} commands, a split that moves all keys gives another {name} than the unsplit state"
            )
        })?;
        if K::CLONES_OUTBOX {
            attempt(promise, "the events cannot be acknowledged", || {
                subject.events.take(&mut whole, NO_STEP)
            })?;
        }
        results.push(Emptied {
            is_empty: has_contents(&whole, &empty)?,
            rest: whole,
        });
    }
    Ok(results)
}
