//! Prints recorded events as the TLA+ module `Recording`, which `spec/splits/trace/Trace.tla`
//! reads.
//!
//! TLC has 32-bit integers. Each key, timestamp, name and value is therefore replaced by its rank
//! within the trace, which keeps their order.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_partitions::KeyRange;

use super::recorder::{Event, Scanned};
use crate::name::{Attempt, TransactionName};
use crate::protocol::{Access, Conditions, Reply, Row, Step, Verdict, Write};
use crate::time::HybridTime;

/// `NoWrite` and `Unchecked` of the specification.
const NONE: i64 = -1;
/// `Absent` of the specification.
const ABSENT: i64 = 0;

/// The ranks of a set of items, from 1. A first pass over the events collects the items, and a
/// second pass uses their ranks.
struct Ranks<T>(BTreeMap<T, i64>);

impl<T> Default for Ranks<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Ord + Clone> Ranks<T> {
    fn of(&mut self, item: &T) -> i64 {
        *self.0.entry(item.clone()).or_default()
    }

    fn assign(&mut self) {
        self.0
            .values_mut()
            .zip(1..)
            .for_each(|(rank, next)| *rank = next);
    }
}

/// An access of the specification, without its key.
#[derive(Clone, Copy)]
struct Touch {
    time: i64,
    value: i64,
    write: i64,
}

#[derive(Default)]
struct Printer {
    keys: Ranks<Bytes>,
    times: Ranks<HybridTime>,
    names: Ranks<TransactionName>,
    numbers: Ranks<u64>,
    values: Ranks<Bytes>,
    cuts: Vec<i64>,
    groups: usize,
    lines: Vec<String>,
}

/// Returns the text of the module. Each event is a line that begins with `[op`.
pub(super) fn module(events: &[Event]) -> String {
    let mut printer = Printer::default();
    events.iter().for_each(|event| printer.event(event));
    printer.keys.assign();
    printer.times.assign();
    printer.names.assign();
    printer.numbers.assign();
    printer.values.assign();
    printer.lines.clear();
    events.iter().for_each(|event| printer.event(event));
    let Printer {
        keys,
        cuts,
        groups,
        lines,
        ..
    } = printer;
    let keys = keys.0.len();
    let cuts = set(cuts);
    let lines = lines.join(",\n");
    format!(
        "---- MODULE Recording ----\nEXTENDS Integers\nRecordedKeys == 1..{keys}\nRecordedGroups == 1..{groups}\n\
         RecordedCuts == {cuts}\nEvents == <<\n{lines}\n>>\n====\n"
    )
}

fn set(items: impl IntoIterator<Item = impl ToString>) -> String {
    format!(
        "{{{}}}",
        items
            .into_iter()
            .map(|item| item.to_string())
            .collect::<Vec<_>>()
            .join(", ")
    )
}

const fn boolean(value: bool) -> &'static str {
    if value { "TRUE" } else { "FALSE" }
}

impl Printer {
    fn line(&mut self, op: &str, group: usize, fields: &str) {
        self.lines
            .push(format!("[op |-> \"{op}\", group |-> {group}, {fields}]"));
    }

    fn time(&mut self, time: HybridTime) -> i64 {
        if time == HybridTime::ZERO {
            0
        } else {
            self.times.of(&time)
        }
    }

    fn value(&mut self, value: Option<&Bytes>) -> i64 {
        value.map_or(ABSENT, |value| self.values.of(value))
    }

    fn attempt(&mut self, Attempt { name, number }: &Attempt) -> String {
        let primary = self.keys.of(&name.primary);
        let number = self.numbers.of(number);
        format!(
            "[name |-> {}, primary |-> {primary}, number |-> {number}]",
            self.names.of(name)
        )
    }

    fn verdict(&mut self, attempt: &Attempt, verdict: &Verdict) -> String {
        let (kind, number, time) = match verdict {
            Verdict::Committed(commit) => (
                "committed",
                self.numbers.of(&commit.number),
                self.time(commit.time),
            ),
            Verdict::Aborted => ("aborted", 0, 0),
            Verdict::Withdrawn => ("withdrawn", 0, 0),
            Verdict::Forgotten { .. } => ("forgotten", 0, 0),
        };
        let attempt = self.attempt(attempt);
        format!(
            "attempt |-> {attempt}, verdict |-> [kind |-> \"{kind}\", number |-> {number}, time |-> {time}]"
        )
    }

    fn keys_in(&self, range: &KeyRange) -> Vec<Bytes> {
        self.keys
            .0
            .keys()
            .filter(|key| range.contains(key))
            .cloned()
            .collect()
    }

    /// Returns the accesses of a step. A scanned range becomes a read of each key of the trace in
    /// that range.
    fn touches(&mut self, accesses: &[Access], conditions: &Conditions) -> BTreeMap<Bytes, Touch> {
        let blind = Touch {
            time: NONE,
            value: NONE,
            write: NONE,
        };
        let mut touches = BTreeMap::new();
        for Access { key, read, write } in accesses {
            let write = write
                .as_ref()
                .map_or(NONE, |Write(value)| self.value(value.as_ref()));
            let touch = match *read {
                None => Touch { write, ..blind },
                Some(HybridTime::ZERO) => Touch {
                    write,
                    value: ABSENT,
                    ..blind
                },
                Some(time) => Touch {
                    write,
                    time: self.time(time),
                    ..blind
                },
            };
            touches.insert(key.clone(), touch);
        }
        for (key, value) in &conditions.values {
            touches.entry(key.clone()).or_insert(blind).value = self.value(value.as_ref());
        }
        for part in &conditions.ranges {
            self.keys.of(&part.key());
            for key in self.keys_in(&part.range) {
                let touch = touches.entry(key).or_insert(blind);
                if touch.time == NONE && touch.value == NONE {
                    touch.value = ABSENT;
                }
            }
        }
        touches
    }

    fn request(&mut self, touches: &BTreeMap<Bytes, Touch>, after: HybridTime) -> String {
        let accesses = set(touches.iter().map(|(key, Touch { time, value, write })| {
            let key = self.keys.of(key);
            format!(
                "[key |-> {key}, read |-> [time |-> {time}, value |-> {value}], write |-> {write}]"
            )
        }));
        format!("accesses |-> {accesses}, after |-> {}", self.time(after))
    }

    fn row(
        &mut self,
        Row {
            key,
            version,
            intent,
        }: &Row,
    ) -> String {
        let time = if version.value.is_some() {
            self.time(version.time)
        } else {
            NONE
        };
        let key = self.keys.of(key);
        let value = self.value(version.value.as_ref());
        let intents = set(intent.iter().map(|(holder, Write(value))| {
            format!(
                "<<{}, {}>>",
                self.attempt(holder),
                self.value(value.as_ref())
            )
        }));
        format!(
            "[key |-> {key}, read |-> [time |-> {time}, value |-> {value}], intents |-> {intents}]"
        )
    }

    /// Returns the fields of an event that raises the floor, and removes the decisions about
    /// `names`.
    fn expiry<'a>(
        &mut self,
        floor: HybridTime,
        names: impl Iterator<Item = &'a TransactionName>,
    ) -> String {
        let lowest = TransactionName {
            created_at: floor,
            nonce: 0,
            primary: Bytes::new(),
        };
        let names = set(names.map(|name| self.names.of(name)));
        format!("floor |-> {}, names |-> {names}", self.names.of(&lowest))
    }

    /// Returns the fields of a read at `timestamp`, or of the newest versions if that is `None`.
    fn read(
        &mut self,
        timestamp: Option<HybridTime>,
        rows: &[Row],
        scanned: Option<&Scanned>,
    ) -> String {
        let omitted = scanned.map_or_else(Vec::new, |scanned| self.omitted(rows, scanned));
        let omitted = set(omitted.iter().map(|key| self.keys.of(key)));
        let only_intents = boolean(scanned.is_some_and(|scanned| scanned.only_intents));
        let is_newest = boolean(timestamp.is_none());
        let time = timestamp.unwrap_or(HybridTime::MAX);
        let rows = set(rows.iter().map(|row| self.row(row)));
        format!(
            "isNewest |-> {is_newest}, time |-> {}, rows |-> {rows}, omitted |-> {omitted}, \
             onlyIntents |-> {only_intents}",
            self.time(time)
        )
    }

    /// Returns the keys of the trace that a page accounts for, and has no row of.
    fn omitted(&self, rows: &[Row], scanned: &Scanned) -> Vec<Bytes> {
        let mut keys = self.keys_in(&scanned.range);
        keys.retain(|key| {
            scanned.resume.as_ref().is_none_or(|resume| key < resume)
                && rows.iter().all(|row| row.key != *key)
        });
        keys
    }

    fn event(&mut self, event: &Event) {
        let (op, group, fields) = match event {
            Event::Start { cuts } => {
                self.cuts = cuts.iter().map(|cut| self.keys.of(cut)).collect();
                self.groups = cuts.len();
                return;
            }
            Event::Step {
                group,
                step,
                reply,
                is_decided,
            } => {
                return self.step(*group, step, reply, *is_decided);
            }
            Event::Expire {
                group,
                floor,
                names,
            } => ("Expire", group, self.expiry(*floor, names.iter())),
            Event::Finish {
                group,
                attempt,
                committed: Some(time),
                ..
            } => {
                let attempt = self.attempt(attempt);
                let fields = format!("attempt |-> {attempt}, time |-> {}", self.time(*time));
                ("FinishCommit", group, fields)
            }
            Event::Finish {
                group,
                attempt,
                committed: None,
                is_recorded,
            } => {
                let attempt = self.attempt(attempt);
                let is_recorded = boolean(*is_recorded);
                let fields = format!("attempt |-> {attempt}, isRecorded |-> {is_recorded}");
                ("FinishAbort", group, fields)
            }
            Event::Settle { group, name } => {
                ("Settle", group, format!("name |-> {}", self.names.of(name)))
            }
            Event::Close { group, time } => {
                ("Close", group, format!("time |-> {}", self.time(*time)))
            }
            Event::Read {
                group,
                timestamp,
                rows,
                scanned,
            } => ("Read", group, self.read(*timestamp, rows, scanned.as_ref())),
            Event::Verdict {
                group,
                attempt,
                verdict,
            } => ("Verdict", group, self.verdict(attempt, verdict)),
            Event::Seal { group, at, new } => {
                self.groups = *new;
                let fields = format!("at |-> {}, new |-> {new}", self.keys.of(at));
                ["BeginSplit", "Bootstrapped"]
                    .into_iter()
                    .for_each(|op| self.line(op, *group, &fields));
                ("Seal", group, fields)
            }
            Event::Open { group, new } => {
                let fields = format!("new |-> {new}");
                ["Take", "Release"]
                    .into_iter()
                    .for_each(|op| self.line(op, *group, &fields));
                ("Opened", group, fields)
            }
            Event::Contents {
                group,
                holders,
                decided,
            } => {
                let holders = set(holders.iter().map(|holder| self.attempt(holder)));
                let decided = set(decided.iter().map(|name| self.names.of(name)));
                (
                    "Contents",
                    group,
                    format!("holders |-> {holders}, decided |-> {decided}"),
                )
            }
        };
        self.line(op, *group, &fields);
    }

    /// Returns the keys that the secondaries of a commit have locked: `keys`, and the keys of the
    /// trace in `ranges` that the primary's `touches` lack.
    fn prepared(
        &mut self,
        touches: &BTreeMap<Bytes, Touch>,
        keys: &[Bytes],
        ranges: &[KeyRange],
    ) -> String {
        let scanned = ranges.iter().flat_map(|range| self.keys_in(range));
        let scanned = scanned.filter(|key| !touches.contains_key(key));
        let prepared: BTreeSet<Bytes> = scanned.chain(keys.iter().cloned()).collect();
        set(prepared.iter().map(|key| self.keys.of(key)))
    }

    /// Returns the operation and the fields of a commit that the primary has decided or rejected.
    fn commit(
        &mut self,
        attempt: &Attempt,
        request: &str,
        reply: &Reply,
    ) -> (&'static str, String) {
        if let Reply::Decided(verdict) = reply {
            let verdict = self.verdict(attempt, verdict);
            ("Commit", format!("{verdict}, {request}"))
        } else {
            let attempt = self.attempt(attempt);
            ("RejectCommit", format!("attempt |-> {attempt}, {request}"))
        }
    }

    /// Prints a step of two-phase commit. The specification has no queues, holds, alarms or bulk
    /// loads.
    fn step(&mut self, group: usize, step: &Step, reply: &Reply, is_decided: bool) {
        let none = Conditions::default();
        let no_ranges = &Vec::new();
        let (conditions, ranges) = match step {
            Step::PrepareIf { conditions, .. } => (&**conditions, no_ranges),
            Step::CommitIf {
                conditions,
                prepared_ranges,
                ..
            } => (&**conditions, prepared_ranges),
            _ => (&none, no_ranges),
        };
        if let Reply::Conflict(Some(lock)) = reply {
            let key = self.keys.of(&lock.key);
            let fields = format!("key |-> {key}, holder |-> {}", self.attempt(&lock.holder));
            self.line("Blocked", group, &fields);
        }
        let (op, fields) = match (step, reply) {
            (
                Step::Prepare {
                    attempt,
                    after,
                    accesses,
                }
                | Step::PrepareIf {
                    attempt,
                    after,
                    accesses,
                    ..
                },
                Reply::Prepared(time),
            ) => {
                let touches = self.touches(accesses, conditions);
                let attempt = self.attempt(attempt);
                let request = self.request(&touches, *after);
                let time = self.time(*time);
                let fields = format!("attempt |-> {attempt}, {request}, time |-> {time}");
                ("Prepare", fields)
            }
            (
                Step::Prepare { attempt, .. } | Step::PrepareIf { attempt, .. },
                Reply::Decided(verdict),
            ) => ("Verdict", self.verdict(attempt, verdict)),
            // A tablet rejects a name from the future without a record. The commit then counts as
            // never sent.
            (Step::Commit { .. } | Step::CommitIf { .. }, Reply::ClockAhead(_)) if !is_decided => {
                return;
            }
            (
                Step::Commit {
                    attempt,
                    after,
                    accesses,
                    prepared,
                    ..
                }
                | Step::CommitIf {
                    attempt,
                    after,
                    accesses,
                    prepared,
                    ..
                },
                _,
            ) => {
                let touches = self.touches(accesses, conditions);
                let prepared = self.prepared(&touches, prepared, ranges);
                let request = self.request(&touches, *after);
                self.commit(
                    attempt,
                    &format!("{request}, prepared |-> {prepared}"),
                    reply,
                )
            }
            (Step::Abort(attempt), Reply::Decided(verdict)) => {
                ("Abort", self.verdict(attempt, verdict))
            }
            (Step::Withdraw(name), Reply::Decided(verdict)) => {
                let attempt = Attempt {
                    name: name.clone(),
                    number: 0,
                };
                ("Withdraw", self.verdict(&attempt, verdict))
            }
            _ => return,
        };
        self.line(op, group, &fields);
    }
}
