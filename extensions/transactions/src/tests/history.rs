//! [`History`]: the clients' requests and responses, and the checkers of its properties.
//!
//! Every key holds a list, to which a transaction appends its number. The final read therefore
//! gives the write order of each key, and every other read has a position in that order. The
//! checkers use nothing else of the table. Some keys are occasionally deleted, and their lists
//! continue from another key. Other lists have a row for each number, and are read by scans: see
//! `clients`.

use std::collections::BTreeMap;

use crate::HybridTime;

pub(super) type Key = u8;
pub(super) type Lists = BTreeMap<Key, Vec<u32>>;

/// The keys whose lists have a row for each number.
pub(super) const SCANNED: [Key; 2] = [5, 9];

/// A guarantee of the table that the checkers verify.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Property {
    /// A transaction takes effect at most once, and all calls under its name return the same
    /// result.
    Once,
    /// An acknowledged commit is in every partition, and a rejected transaction in none. Any other
    /// transaction is in all or none.
    Atomic,
    /// A transaction that scans a range and inserts into it has seen every earlier insert.
    NoPhantoms,
    /// A serial order exists in which every operation reads the same values.
    Serializable,
    /// A current read includes every commit that was acknowledged before the read began.
    Fresh,
    /// Snapshots grow with their timestamps, equal timestamps give equal snapshots, and a host's
    /// clock is not behind its commits.
    Moments,
    /// In the serial order, an operation precedes all operations that began after it ended.
    RealTime,
    /// After the faults end, transactions commit again, and no locks or garbage remain.
    Recovers,
    /// Without faults, every transaction on a hot key commits, including a long transaction.
    Progress,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Violation(pub(super) Property, pub(super) String);

/// A transaction or a read. Its number is its index in the history.
#[derive(Clone, Default, Debug)]
pub(super) struct Operation {
    /// Logical start time; `None` for a read at a given timestamp.
    pub(super) began: Option<u64>,
    pub(super) appends: Vec<Key>,
    /// The successful responses, one for each call.
    pub(super) responses: Vec<Response>,
    /// True if a client got a response that the operation did not and will not take effect.
    pub(super) is_denied: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Response {
    pub(super) ended: u64,
    pub(super) read: Lists,
    /// The timestamp of a view, or the host's clock after a commit; `None` for a transaction that
    /// only read.
    pub(super) timestamp: Option<HybridTime>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct History(pub(super) Vec<Operation>);

pub(super) fn require(
    holds: bool,
    property: Property,
    what: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Err(Violation(property, what()))
    }
}

impl History {
    /// Checks the history. `last` holds all keys, read after all operations ended.
    pub(super) fn check(&self, last: &Lists, in_real_time: bool) -> Result<(), Violation> {
        self.check_outcomes(last)?;
        self.check_phantoms(last)?;
        let mut successors = self.dependencies(last)?;
        require_order(&successors, Property::Serializable)?;
        self.check_views(last)?;
        if in_real_time {
            self.add_real_time(&mut successors);
            require_order(&successors, Property::RealTime)?;
        }
        Ok(())
    }

    pub(super) fn commits(&self) -> usize {
        self.responded()
            .filter(|(_, operation, _)| !operation.appends.is_empty())
            .count()
    }

    fn responded(&self) -> impl Iterator<Item = (u32, &Operation, &Response)> {
        (0..).zip(&self.0).filter_map(|(number, operation)| {
            Some((number, operation, operation.responses.first()?))
        })
    }

    fn check_outcomes(&self, last: &Lists) -> Result<(), Violation> {
        for (number, operation) in (0..).zip(&self.0) {
            let count = |key| last[key].iter().filter(|found| **found == number).count();
            let counts: Vec<usize> = operation.appends.iter().map(count).collect();
            let message = || format!("{number} is found {counts:?} times: {operation:?}");
            require(
                counts.iter().all(|count| *count <= 1),
                Property::Once,
                message,
            )?;
            require(
                operation
                    .responses
                    .windows(2)
                    .all(|two| two[0].read == two[1].read),
                Property::Once,
                message,
            )?;
            let is_everywhere = !counts.contains(&0);
            let is_nowhere = !counts.contains(&1);
            require(
                is_everywhere || (is_nowhere && operation.responses.is_empty()),
                Property::Atomic,
                message,
            )?;
            require(
                is_nowhere || !operation.is_denied,
                Property::Atomic,
                message,
            )?;
        }
        Ok(())
    }

    fn check_phantoms(&self, last: &Lists) -> Result<(), Violation> {
        for (number, operation, response) in self.responded() {
            for key in operation.appends.iter().filter(|key| SCANNED.contains(key)) {
                let earlier = last[key].iter().take_while(|found| **found != number);
                let message = || {
                    format!(
                        "{number} scanned {:?} in {key}, which became {:?}",
                        response.read[key], last[key]
                    )
                };
                require(
                    earlier.eq(&response.read[key]),
                    Property::NoPhantoms,
                    message,
                )?;
            }
        }
        Ok(())
    }

    /// Returns the dependency graph: for each operation, the operations that read or overwrote its
    /// writes, or overwrote its reads.
    fn dependencies(&self, last: &Lists) -> Result<Vec<Vec<usize>>, Violation> {
        let mut successors = vec![Vec::new(); self.0.len()];
        let mut order = |first: u32, second: u32| {
            successors[first as usize].extend((first != second).then_some(second as usize));
        };
        last.values()
            .flat_map(|list| list.windows(2))
            .for_each(|two| order(two[0], two[1]));
        for (number, _, response) in self.responded() {
            for (key, list) in &response.read {
                let message = || {
                    format!(
                        "{number} read {list:?} in {key}, which became {:?}",
                        last[key]
                    )
                };
                require(
                    last[key].starts_with(list) && !list.contains(&number),
                    Property::Serializable,
                    message,
                )?;
                list.last()
                    .into_iter()
                    .for_each(|writer| order(*writer, number));
                last[key]
                    .get(list.len())
                    .into_iter()
                    .for_each(|next| order(number, *next));
            }
        }
        Ok(successors)
    }

    fn check_views(&self, last: &Lists) -> Result<(), Violation> {
        let responses: Vec<_> = self
            .0
            .iter()
            .map(|operation| operation.responses.first())
            .collect();
        let mut lengths: Vec<(Key, HybridTime, usize)> = Vec::new();
        for (number, reader, view) in self
            .responded()
            .filter(|(_, operation, _)| operation.appends.is_empty())
        {
            for (key, list) in &view.read {
                lengths.extend(
                    view.timestamp
                        .map(|timestamp| (*key, timestamp, list.len())),
                );
                for missed in &last[key][list.len()..] {
                    let Some(commit) = responses[*missed as usize] else {
                        continue;
                    };
                    let message =
                        || format!("{number} misses {missed} in {key}: {reader:?}, {commit:?}");
                    require(
                        reader.began.is_none_or(|began| began < commit.ended),
                        Property::Fresh,
                        message,
                    )?;
                    require(
                        view.timestamp < commit.timestamp,
                        Property::Moments,
                        message,
                    )?;
                }
            }
        }
        lengths.sort_unstable();
        lengths
            .windows(2)
            .filter(|two| two[0].0 == two[1].0)
            .try_for_each(|two| {
                let fits = if two[0].1 == two[1].1 {
                    two[0].2 == two[1].2
                } else {
                    two[0].2 <= two[1].2
                };
                require(fits, Property::Moments, || {
                    format!("(key, timestamp, length): {two:?}")
                })
            })
    }

    /// Adds real-time edges through a chain of nodes, one for each response. An operation precedes
    /// its own response, and follows the last response before its start.
    fn add_real_time(&self, successors: &mut Vec<Vec<usize>>) {
        let timed = self
            .responded()
            .filter(|(_, operation, _)| operation.began.is_some());
        let mut ends: Vec<(u64, u32)> = timed
            .map(|(number, _, response)| (response.ended, number))
            .collect();
        ends.sort_unstable();
        let first = successors.len();
        for (position, (_, number)) in ends.iter().enumerate() {
            successors[*number as usize].push(first + position);
            successors.push(vec![first + position + 1]);
        }
        successors.push(Vec::new());
        for (number, began) in self
            .0
            .iter()
            .enumerate()
            .filter_map(|(number, it)| Some((number, it.began?)))
        {
            if let Some(position) = ends
                .partition_point(|(ended, _)| *ended < began)
                .checked_sub(1)
            {
                successors[first + position].push(number);
            }
        }
    }
}

/// Checks by topological sort that the graph has no cycle.
fn require_order(successors: &[Vec<usize>], property: Property) -> Result<(), Violation> {
    let mut before = vec![0_usize; successors.len()];
    successors
        .iter()
        .flatten()
        .for_each(|later| before[*later] += 1);
    let mut free: Vec<usize> = (0..successors.len())
        .filter(|node| before[*node] == 0)
        .collect();
    while let Some(node) = free.pop() {
        for later in &successors[node] {
            before[*later] -= 1;
            free.extend((before[*later] == 0).then_some(*later));
        }
    }
    let stuck: Vec<usize> = (0..successors.len())
        .filter(|node| before[*node] > 0)
        .take(12)
        .collect();
    require(stuck.is_empty(), property, || {
        format!("there is a cycle at or before the operations {stuck:?}")
    })
}

/// Returns an operation that ran from `began` to `ended`, read the given lists of keys 0 and 1, and
/// appended to `appends`.
fn completed_operation(
    began: u64,
    ended: u64,
    read: [Option<&[u32]>; 2],
    appends: &[Key],
) -> Operation {
    let read = (0..)
        .zip(read)
        .filter_map(|(key, list)| Some((key, list?.to_vec())))
        .collect();
    let timestamp = (!appends.is_empty()).then_some(HybridTime::MAX);
    let responses = vec![Response {
        ended,
        read,
        timestamp,
    }];
    Operation {
        began: Some(began),
        appends: appends.to_vec(),
        responses,
        is_denied: false,
    }
}

#[test]
fn checker_each_anomaly_violates_its_property() {
    let violated_property = |operations: &[Operation], last: [&[u32]; 2]| {
        let last = (0..).zip(last.map(<[u32]>::to_vec)).collect();
        History(operations.to_vec())
            .check(&last, true)
            .err()
            .map(|Violation(property, _)| property)
    };
    let empty = Some(&[][..]);
    let none = [None, None];
    let both = completed_operation(1, 2, none, &[0, 1]);
    assert_eq!(
        violated_property(
            &[
                both.clone(),
                completed_operation(3, 4, [Some(&[0]), Some(&[0])], &[])
            ],
            [&[0], &[0]]
        ),
        None
    );
    assert_eq!(
        violated_property(&[completed_operation(1, 2, none, &[0])], [&[0, 0], &[]]),
        Some(Property::Once)
    );
    assert_eq!(
        violated_property(&[completed_operation(1, 2, none, &[0])], [&[], &[]]),
        Some(Property::Atomic)
    );
    assert_eq!(
        violated_property(
            &[Operation {
                responses: Vec::new(),
                ..both.clone()
            }],
            [&[0], &[]]
        ),
        Some(Property::Atomic)
    );
    let denied = Operation {
        responses: Vec::new(),
        is_denied: true,
        ..both.clone()
    };
    assert_eq!(
        violated_property(&[denied], [&[0], &[0]]),
        Some(Property::Atomic)
    );
    let write_skew = [
        completed_operation(1, 3, [empty, empty], &[0]),
        completed_operation(2, 4, [empty, empty], &[1]),
    ];
    assert_eq!(
        violated_property(&write_skew, [&[0], &[1]]),
        Some(Property::Serializable)
    );
    let torn = completed_operation(0, 4, [Some(&[0]), empty], &[]);
    assert_eq!(
        violated_property(&[both.clone(), torn], [&[0], &[0]]),
        Some(Property::Serializable)
    );
    assert_eq!(
        violated_property(
            &[both.clone(), completed_operation(3, 4, [empty, empty], &[])],
            [&[0], &[0]]
        ),
        Some(Property::Fresh)
    );
    let at_zero = |list| {
        let mut view = completed_operation(0, 4, [list, None], &[]);
        view.responses[0].timestamp = Some(HybridTime::ZERO);
        view
    };
    assert_eq!(
        violated_property(&[both, at_zero(empty), at_zero(Some(&[0]))], [&[0], &[0]]),
        Some(Property::Moments)
    );
    let reversed = [
        completed_operation(1, 2, none, &[0]),
        completed_operation(3, 4, none, &[1]),
        completed_operation(0, 5, [empty, Some(&[1])], &[]),
    ];
    assert_eq!(
        violated_property(&reversed, [&[0], &[1]]),
        Some(Property::RealTime)
    );
}
