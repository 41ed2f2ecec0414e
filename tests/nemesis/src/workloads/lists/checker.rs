//! Checks a history of transactions on lists.
//!
//! Each value is appended once, so the longest read of a list shows the order of its appends. That
//! order gives the dependencies between transactions (Adya 1999). The history is serializable if
//! the dependencies have no cycle.

use std::collections::{BTreeMap, BTreeSet};

use super::describe;
use crate::workloads::history::Operation;
use crate::workloads::store::Action;

/// The guarantee of a system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Consistency {
    /// Transactions are serializable. A transaction follows every append to its keys that was
    /// acknowledged or read before it began.
    Serializable,
    /// In addition, the serial order respects real time for transactions on unrelated keys.
    StrictlySerializable,
}

/// The accesses to a key. A transaction is its index in the history.
#[derive(Default)]
struct List<'a> {
    /// The transaction that has appended each value, unless it was refused.
    appends: BTreeMap<u64, usize>,
    /// Each successful read, with its transaction.
    reads: Vec<(usize, &'a [u64])>,
    /// The longest read.
    order: &'a [u64],
}

/// Returns the first anomaly of the history.
pub(super) fn check(operations: &[Operation], consistency: Consistency) -> Result<(), String> {
    let lists = lists(operations);
    lists.iter().try_for_each(|(key, list)| {
        check_reads(list).map_err(|anomaly| format!("{key}: {anomaly}"))
    })?;
    let commit_times = commit_times(operations, &lists);
    for (key, list) in &lists {
        check_freshness(operations, &commit_times, list)
            .map_err(|anomaly| format!("{key}: {anomaly}"))?;
    }
    let mut edges: Vec<_> = lists.values().flat_map(dependencies).collect();
    if consistency == Consistency::StrictlySerializable {
        edges.extend(real_time_order(operations));
    }
    let Some(cycle) = find_cycle(2 * operations.len(), &edges) else {
        return Ok(());
    };
    let names: Vec<_> = cycle
        .into_iter()
        .filter_map(|node| operations.get(node))
        .map(name)
        .collect();
    Err(format!(
        "each of these transactions precedes the next, in a cycle: {}",
        names.join(", ")
    ))
}

fn name(operation: &Operation) -> String {
    format!(
        "{} at :time {}",
        describe(&operation.steps, operation.outcome.as_ref().ok()),
        operation.invoked
    )
}

fn lists(operations: &[Operation]) -> BTreeMap<&str, List<'_>> {
    let mut lists = BTreeMap::<_, List<'_>>::new();
    for (transaction, operation) in operations
        .iter()
        .enumerate()
        .filter(|(_, it)| it.may_have_happened())
    {
        for (index, step) in operation.steps.iter().enumerate() {
            let list = lists.entry(step.key.as_str()).or_default();
            if let Action::Append(value) = step.action {
                list.appends.insert(value, transaction);
            } else if let Ok(reads) = &operation.outcome {
                list.reads.push((transaction, &reads[index]));
                list.order = std::cmp::max_by_key(list.order, &reads[index], |read| read.len());
            }
        }
    }
    lists
}

/// Checks that all reads are prefixes of one list, whose values are distinct and were appended.
fn check_reads(list: &List<'_>) -> Result<(), String> {
    let order = list.order;
    if let Some((_, read)) = list.reads.iter().find(|(_, read)| !order.starts_with(read)) {
        return Err(format!("the reads {read:?} and {order:?} diverge"));
    }
    if let Some(value) = order.iter().find(|value| !list.appends.contains_key(value)) {
        return Err(format!(
            "{value} was read, but its append was refused or never sent"
        ));
    }
    let mut seen = BTreeSet::new();
    let doubled = order.iter().find(|value| !seen.insert(**value));
    doubled.map_or(Ok(()), |value| {
        Err(format!("{value} was appended twice: {order:?}"))
    })
}

/// Returns for each transaction the earliest time at which a client knew of its commit, or
/// `u64::MAX`.
fn commit_times(operations: &[Operation], lists: &BTreeMap<&str, List<'_>>) -> Vec<u64> {
    let acknowledged = |it: &Operation| {
        if it.outcome.is_ok() {
            it.completed
        } else {
            u64::MAX
        }
    };
    let mut times: Vec<_> = operations.iter().map(acknowledged).collect();
    for list in lists.values() {
        for (reader, read) in &list.reads {
            for writer in read.iter().map(|value| list.appends[value]) {
                times[writer] = times[writer].min(operations[*reader].completed);
            }
        }
    }
    times
}

/// Checks that each read and each append follows all appends that were known to be committed before
/// it began.
fn check_freshness(
    operations: &[Operation],
    commit_times: &[u64],
    list: &List<'_>,
) -> Result<(), String> {
    let appends = list
        .order
        .iter()
        .enumerate()
        .map(|(at, value)| (list.appends[value], &list.order[..at]));
    for (transaction, prefix) in list.reads.iter().copied().chain(appends) {
        let operation = &operations[transaction];
        let is_missed = |(value, writer): &(&u64, &usize)| {
            commit_times[**writer] < operation.invoked && !prefix.contains(value)
        };
        if let Some((value, _)) = list.appends.iter().find(is_missed) {
            return Err(format!(
                "{} misses {value}, which was committed before it began",
                name(operation)
            ));
        }
    }
    Ok(())
}

/// Returns the write-write, write-read and read-write dependencies on a key, as pairs of an earlier
/// and a later transaction.
fn dependencies(list: &List<'_>) -> Vec<(usize, usize)> {
    let writers: Vec<_> = list.order.iter().map(|value| list.appends[value]).collect();
    let mut edges: Vec<_> = writers.windows(2).map(|pair| (pair[0], pair[1])).collect();
    for (reader, read) in &list.reads {
        edges.extend(
            writers[..read.len()]
                .last()
                .map(|writer| (*writer, *reader)),
        );
        edges.extend(writers.get(read.len()).map(|writer| (*reader, *writer)));
    }
    edges
}

/// Returns a path from each successful transaction to each transaction that began later. The paths
/// lead through a chain of further nodes, one for each response, so the number of edges is linear.
fn real_time_order(operations: &[Operation]) -> Vec<(usize, usize)> {
    let successful = operations
        .iter()
        .enumerate()
        .filter(|(_, operation)| operation.outcome.is_ok());
    let mut responses: Vec<_> = successful
        .map(|(transaction, it)| (it.completed, transaction))
        .collect();
    responses.sort_unstable();
    let node = |rank| operations.len() + rank;
    let mut edges: Vec<_> = (1..responses.len())
        .map(|rank| (node(rank - 1), node(rank)))
        .collect();
    edges.extend(
        responses
            .iter()
            .enumerate()
            .map(|(rank, (_, transaction))| (*transaction, node(rank))),
    );
    for (transaction, operation) in operations.iter().enumerate() {
        let earlier = responses.partition_point(|(completed, _)| *completed < operation.invoked);
        edges.extend(earlier.checked_sub(1).map(|rank| (node(rank), transaction)));
    }
    edges
}

/// Returns the nodes of a cycle in their order, if the graph has a cycle.
fn find_cycle(nodes: usize, edges: &[(usize, usize)]) -> Option<Vec<usize>> {
    let mut successors = vec![Vec::new(); nodes];
    let mut in_degrees = vec![0_usize; nodes];
    for (from, to) in edges {
        successors[*from].push(*to);
        in_degrees[*to] += 1;
    }
    let mut sources: Vec<_> = (0..nodes).filter(|node| in_degrees[*node] == 0).collect();
    while let Some(source) = sources.pop() {
        for successor in &successors[source] {
            in_degrees[*successor] -= 1;
            sources.extend((in_degrees[*successor] == 0).then_some(*successor));
        }
    }
    // Each remaining node has a remaining predecessor, so a walk backwards ends in a cycle.
    let remaining = edges.iter().filter(|(from, _)| in_degrees[*from] > 0);
    let predecessors: BTreeMap<_, _> = remaining.map(|(from, to)| (*to, *from)).collect();
    let on_cycle = (0..nodes).fold(*predecessors.keys().next()?, |node, _| predecessors[&node]);
    let mut cycle = vec![on_cycle];
    while let Some(node) = cycle
        .last()
        .map(|node| predecessors[node])
        .filter(|node| *node != on_cycle)
    {
        cycle.push(node);
    }
    cycle.reverse();
    Some(cycle)
}
