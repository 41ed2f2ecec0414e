//! Coverage marks: named counters of events. A kind of event that never occurred was not tested.

use std::collections::BTreeMap;

/// The number of hits of each coverage mark. Marks without a hit are absent.
pub(crate) type Counts = BTreeMap<&'static str, u64>;

/// Counts one hit of `mark`.
pub(crate) fn hit(counts: &mut Counts, mark: &'static str) {
    *counts.entry(mark).or_default() += 1;
}

/// Returns the expected marks that have no hit. Each list of marks comes with a flag that says
/// whether the list is expected.
pub(crate) fn missing(counts: &Counts, lists: &[(bool, &[&'static str])]) -> Vec<&'static str> {
    let expected = lists
        .iter()
        .filter(|(is_expected, _)| *is_expected)
        .flat_map(|(_, marks)| *marks);
    expected
        .filter(|mark| counts.get(*mark).is_none_or(|count| *count == 0))
        .copied()
        .collect()
}
