//! [`Recorder`]: records what the tablets of this thread apply and respond.
//!
//! All replicas of a partition apply the same commands, and a tablet does not know its group. So
//! the recorder keeps a copy of each partition's newest state. A replica in that state is the first
//! to apply its next command. The recorder applies that command to the copy, and records the
//! response. Any other replica must repeat a recorded command.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, Index, Queryable, StateMachine};
use quorate_partitions::{KeyRange, Partition};

use crate::Tablet;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{
    Answer, Command, Keys, Leftovers, Query, Reply, Resolution, Row, Step, Verdict,
};
use crate::time::HybridTime;

thread_local! {
    static RECORDER: RefCell<Option<Recorder>> = const { RefCell::new(None) };
}

/// The keys that a page of a scan accounts for: those of `range` below `resume`.
pub(super) struct Scanned {
    pub(super) range: KeyRange,
    pub(super) resume: Option<Bytes>,
    /// Whether the page omits the keys that have a value but no intent.
    pub(super) only_intents: bool,
}

/// An event in a partition. Groups are numbered from 1: first the initial partitions by key, then
/// the new groups of splits.
pub(super) enum Event {
    /// The initial partitions begin at these keys.
    Start {
        cuts: Vec<Bytes>,
    },
    /// The tablet has raised its floor, and has removed the decisions about `names`.
    Expire {
        group: usize,
        floor: HybridTime,
        names: Vec<TransactionName>,
    },
    /// `is_recorded` is true if the tablet rejects later commands of the attempt.
    Finish {
        group: usize,
        attempt: Attempt,
        committed: Option<HybridTime>,
        is_recorded: bool,
    },
    Settle {
        group: usize,
        name: TransactionName,
    },
    /// `is_decided` is true if the tablet has a verdict about the step's attempt afterwards.
    Step {
        group: usize,
        step: Step,
        reply: Reply,
        is_decided: bool,
    },
    /// The closed timestamp differs from the timestamps of the earlier events.
    Close {
        group: usize,
        time: HybridTime,
    },
    Read {
        group: usize,
        timestamp: Option<HybridTime>,
        rows: Vec<Row>,
        /// `None` for a read of single keys.
        scanned: Option<Scanned>,
    },
    Verdict {
        group: usize,
        attempt: Attempt,
        verdict: Verdict,
    },
    Seal {
        group: usize,
        at: Bytes,
        new: usize,
    },
    /// The new group of a split has received its half.
    Open {
        group: usize,
        new: usize,
    },
    /// The attempts that hold locks in the tablet, and the names about which it has a decision.
    Contents {
        group: usize,
        holders: Vec<Attempt>,
        decided: Vec<TransactionName>,
    },
}

/// The newest state of a partition.
struct Group {
    number: usize,
    tablet: Tablet,
    /// The index and the offset of the last command.
    position: (Index, u32),
    /// The old group of the split that has created this group, until [`Event::Open`] is recorded.
    sealed_by: Option<usize>,
}

/// The events so far, and the state of each partition.
#[derive(Default)]
pub(super) struct Recorder {
    /// The partitions, by their first keys.
    groups: BTreeMap<Bytes, Group>,
    events: Vec<Event>,
    applied: Vec<(ApplyContext, Command)>,
    /// The names that have been committed or withdrawn.
    decided: BTreeSet<TransactionName>,
    /// The first command that a replica has applied to an unexpected state.
    divergence: Option<String>,
}

/// Calls `work` if this thread records. The recorder's own calls of tablets are not recorded.
fn with_recorder<T>(work: impl FnOnce(&mut Recorder) -> T) -> Option<T> {
    let mut recorder = RECORDER.take()?;
    let result = work(&mut recorder);
    RECORDER.set(Some(recorder));
    Some(result)
}

/// Reports that a replica is about to apply a command.
pub(crate) fn on_apply(replica: &Tablet, at: ApplyContext, command: &Command) {
    with_recorder(|recorder| recorder.apply(replica, at, command));
}

/// Reports that a replica is about to respond to a query.
pub(crate) fn on_query(replica: &Tablet, query: &Query) {
    with_recorder(|recorder| recorder.query(replica, query));
}

/// Reports that a replica is about to seal its keys from `at` on.
pub(crate) fn on_split(replica: &Tablet, at: &[u8]) {
    with_recorder(|recorder| recorder.split(replica, Bytes::copy_from_slice(at)));
}

/// Returns a key that `keys` finds in the unfinished work of a partition, and that is not the first
/// key of a partition.
pub(super) fn find_inner_key(keys: fn(Leftovers) -> Vec<Bytes>) -> Option<Bytes> {
    let leftovers = |group: &Group| match group.tablet.query(Query::Leftovers(Bytes::new())) {
        Answer::Leftovers(leftovers) => leftovers,
        other => panic!("{other:?}"),
    };
    with_recorder(|Recorder { groups, .. }| {
        groups
            .values()
            .map(leftovers)
            .flat_map(keys)
            .find(|key| !groups.contains_key(key))
    })?
}

fn verdict(tablet: &Tablet, attempt: &Attempt) -> Option<Verdict> {
    match tablet.query(Query::Verdict(attempt.clone())) {
        Answer::Verdict(verdict) => verdict,
        other => panic!("{other:?}"),
    }
}

fn has_decision(tablet: &Tablet, name: &TransactionName) -> bool {
    let any = Attempt {
        name: name.clone(),
        number: 0,
    };
    matches!(
        verdict(tablet, &any),
        Some(Verdict::Committed(_) | Verdict::Withdrawn)
    )
}

/// Returns the creation timestamp below which names have expired.
fn floor(tablet: &Tablet) -> HybridTime {
    let oldest = TransactionName {
        created_at: HybridTime::ZERO,
        nonce: 0,
        primary: Bytes::new(),
    };
    match verdict(
        tablet,
        &Attempt {
            name: oldest,
            number: 0,
        },
    ) {
        Some(Verdict::Forgotten { floor }) => floor,
        _ => HybridTime::ZERO,
    }
}

fn closed(tablet: &Tablet) -> HybridTime {
    match tablet.query(Query::Read {
        keys: Vec::new(),
        moment: None,
    }) {
        Answer::Rows { closed, .. } => closed,
        other => panic!("{other:?}"),
    }
}

/// Returns the [`Event::Contents`] of a tablet. `names` includes all names that the tablet has
/// decided.
fn contents(group: usize, tablet: &Tablet, names: &BTreeSet<TransactionName>) -> Event {
    let holders = match tablet.query(Query::Locks(Keys::new())) {
        Answer::Locks(locks) => locks.into_iter().map(|lock| lock.held_key.holder).collect(),
        other => panic!("{other:?}"),
    };
    let decided = names
        .iter()
        .filter(|name| has_decision(tablet, name))
        .cloned()
        .collect();
    Event::Contents {
        group,
        holders,
        decided,
    }
}

impl Recorder {
    /// Starts to record empty partitions that are divided at `cuts`.
    pub(super) fn start(cuts: impl IntoIterator<Item = Bytes>) {
        let cuts: Vec<Bytes> = [Bytes::new()].into_iter().chain(cuts).collect();
        let group = |number| Group {
            number,
            tablet: Tablet::default(),
            position: (Index::ZERO, 0),
            sealed_by: None,
        };
        let groups = cuts.iter().cloned().zip((1..).map(group)).collect();
        RECORDER.set(Some(Self {
            groups,
            events: vec![Event::Start { cuts }],
            ..Self::default()
        }));
    }

    /// Returns the events. Panics if the recorder has missed a command.
    pub(super) fn stop() -> Vec<Event> {
        let Self {
            events, divergence, ..
        } = RECORDER.take().expect("the recorder was started");
        assert_eq!(
            divergence, None,
            "the state of a replica differs from the recorded state"
        );
        events
    }

    /// Returns the first key of the partition that has all `keys`, if `replica` has the newest
    /// state of that partition.
    fn find<'a>(
        &self,
        replica: &Tablet,
        mut keys: impl Iterator<Item = &'a Bytes>,
    ) -> Option<Bytes> {
        let group_of = |key: &Bytes| self.groups.range(..=key.clone()).next_back();
        let (start, group) = group_of(keys.next()?)?;
        let has_all_keys = keys.all(|key| group_of(key).is_some_and(|(other, _)| other == start));
        (has_all_keys && group.tablet == *replica).then(|| start.clone())
    }

    /// Records the end of the splits of which `is_complete` is true. A tablet sees no step of a
    /// split after the seal.
    fn open(&mut self, is_complete: impl Fn(&Bytes, usize) -> bool) {
        for (
            start,
            Group {
                number,
                tablet,
                sealed_by,
                ..
            },
        ) in &mut self.groups
        {
            let Some(group) = sealed_by.take_if(|old| is_complete(start, *old)) else {
                continue;
            };
            self.events.extend([
                Event::Open {
                    group,
                    new: *number,
                },
                contents(*number, tablet, &self.decided),
            ]);
        }
    }

    fn apply(&mut self, replica: &Tablet, at: ApplyContext, command: &Command) {
        let is_next = |start: &Bytes| self.groups[start].position <= (at.index, at.offset);
        let Some(start) = self.find(replica, command.keys()).filter(is_next) else {
            if !self
                .applied
                .iter()
                .rev()
                .any(|earlier| earlier.0 == at && earlier.1 == *command)
            {
                self.divergence
                    .get_or_insert_with(|| format!("{command:?}"));
            }
            return;
        };
        self.applied.push((at, command.clone()));
        self.open(|new, _| *new == start);
        let Group {
            number,
            tablet,
            position,
            ..
        } = self.groups.get_mut(&start).unwrap();
        *position = (at.index, at.offset);
        let reply = tablet.apply(at, command.clone());
        let group = *number;
        let after = tablet.clone();
        self.record_command(group, (replica, &after), command.clone(), reply);
        self.events.push(contents(group, &after, &self.decided));
    }

    /// Records the parts of a command in the order in which the tablet has applied them.
    fn record_command(
        &mut self,
        group: usize,
        (before, after): (&Tablet, &Tablet),
        command: Command,
        reply: Reply,
    ) {
        let has_expired =
            |name: &&TransactionName| has_decision(before, name) && !has_decision(after, name);
        let names: Vec<_> = self.decided.iter().filter(has_expired).cloned().collect();
        if !names.is_empty() || floor(before) != floor(after) {
            self.events.push(Event::Expire {
                group,
                floor: floor(after),
                names,
            });
        }
        let mut time = closed(before);
        for resolution in command.resolutions {
            self.events.push(match resolution {
                Resolution::Finish {
                    attempt, committed, ..
                } => {
                    time = time.max(committed.unwrap_or_default());
                    Event::Finish {
                        group,
                        is_recorded: verdict(after, &attempt).is_some(),
                        attempt,
                        committed,
                    }
                }
                Resolution::Settle(name) => Event::Settle { group, name },
            });
        }
        let mut is_decided = false;
        match &command.step {
            Step::Commit { attempt, .. } | Step::CommitIf { attempt, .. } => {
                is_decided = verdict(after, attempt).is_some();
                self.decided
                    .extend(has_decision(after, &attempt.name).then(|| attempt.name.clone()));
            }
            Step::Withdraw(name) => _ = self.decided.insert(name.clone()),
            _ => {}
        }
        match (&command.step, &reply) {
            (_, Reply::Prepared(prepared)) => time = *prepared,
            (
                Step::Commit { .. } | Step::CommitIf { .. },
                Reply::Decided(Verdict::Committed(commit)),
            ) => {
                time = time.max(commit.time);
            }
            _ => {}
        }
        self.events.push(Event::Step {
            group,
            step: command.step,
            reply,
            is_decided,
        });
        if closed(after) != time {
            self.events.push(Event::Close {
                group,
                time: closed(after),
            });
        }
    }

    /// Records the responses of replicas that do not lag.
    fn query(&mut self, replica: &Tablet, query: &Query) {
        let Some(start) = self.find(replica, query.keys()) else {
            return;
        };
        let group = self.groups[&start].number;
        let event = match (query, replica.query(query.clone())) {
            (Query::Read { moment, .. }, Answer::Rows { rows, .. }) => Event::Read {
                group,
                timestamp: *moment,
                rows,
                scanned: None,
            },
            (Query::Scan(scan), Answer::Page(page)) => Event::Read {
                group,
                timestamp: scan.moment,
                rows: page.rows,
                scanned: Some(Scanned {
                    range: scan.part.range.clone(),
                    resume: page.resume,
                    only_intents: scan.only_intents,
                }),
            },
            (Query::Verdict(attempt), Answer::Verdict(Some(verdict))) => Event::Verdict {
                group,
                attempt: attempt.clone(),
                verdict,
            },
            _ => return,
        };
        self.open(|new, _| *new == start);
        self.events.push(event);
    }

    fn split(&mut self, replica: &Tablet, at: Bytes) {
        if self.groups.contains_key(&at) {
            return;
        }
        let Some(start) = self.find(replica, [&at].into_iter()) else {
            self.divergence
                .get_or_insert_with(|| format!("the split at {at:?}"));
            return;
        };
        let group = self.groups[&start].number;
        let new = self.groups.len() + 1;
        self.open(|new, old| *new == start || old == group);
        let tablet = self.groups.get_mut(&start).unwrap().tablet.split_off(&at);
        let half = Group {
            number: new,
            tablet,
            position: (Index::ZERO, 0),
            sealed_by: Some(group),
        };
        self.groups.insert(at.clone(), half);
        self.events.push(Event::Seal { group, at, new });
    }
}
