//! [`Model`]: a reference model of a log. It shares no code with the storages or with
//! [`LogSummary`], which are compared with it.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use quorate_consensus_api::{Entry, EntryKind, Generation, Index, LogSummary, Op, SnapshotMark};

/// The contents of a log, as a map and a few fields. Compare your own storage with it.
///
/// ```
/// use quorate::NodeId;
/// use quorate::engine::{Entry, Generation, Op};
/// use quorate::machine::Index;
/// use quorate_testkit::conformance::Model;
///
/// let put = |index| Op::Put(Entry::noop(Generation::new(1, NodeId(1)), Index(index)));
/// let model = Model::of(&[put(1), put(2), Op::TruncateFrom(Index(2))]);
/// assert_eq!(model.last(), Index(1));
/// ```
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Model {
    /// The entries, by their index.
    pub entries: BTreeMap<Index, Entry>,
    /// The last hard state written.
    pub hard_state: Option<Bytes>,
    /// The last snapshot mark written.
    pub snapshot: Option<SnapshotMark>,
    /// The index up to which entries were compacted.
    pub compacted: Index,
    /// The generation of the last compacted entry.
    pub compacted_generation: Generation,
    /// The highest watermark written.
    pub watermark: Index,
}

impl Model {
    /// Returns the contents of a log after these operations.
    pub fn of<'a>(ops: impl IntoIterator<Item = &'a Op>) -> Self {
        let mut model = Self::default();
        ops.into_iter().for_each(|op| model.write(op));
        model
    }

    /// Applies an operation.
    pub fn write(&mut self, op: &Op) {
        match op {
            Op::HardState(bytes) => self.hard_state = Some(bytes.clone()),
            Op::TruncateFrom(from) => drop(self.entries.split_off(from)),
            Op::Put(entry) if entry.index <= self.compacted => {}
            Op::Put(entry) => drop(self.entries.insert(entry.index, entry.clone())),
            Op::Compact { upto, .. } if *upto <= self.compacted => {}
            Op::Compact { upto, generation } => {
                self.entries = self.entries.split_off(&upto.next());
                self.compacted = *upto;
                self.compacted_generation = *generation;
            }
            Op::SnapshotMark(mark) => self.snapshot = Some(mark.clone()),
            Op::Watermark(index) => self.watermark = self.watermark.max(*index),
        }
    }

    /// Returns the index of the last entry, or the compacted index if there is no entry.
    pub fn last(&self) -> Index {
        self.entries
            .keys()
            .next_back()
            .copied()
            .unwrap_or(self.compacted)
    }

    /// Describes the first difference between the model and the summary and entries of a storage.
    /// Returns `None` if they agree.
    pub fn difference(&self, summary: &LogSummary, entries: &[Entry]) -> Option<String> {
        self.difference_of_summary(summary)
            .or_else(|| self.difference_of_entries(entries))
    }

    /// Describes the first difference between the model and the entries of a storage.
    pub(crate) fn difference_of_entries(&self, entries: &[Entry]) -> Option<String> {
        let expected: Vec<&Entry> = self.entries.values().collect();
        for (at, entry) in expected.iter().enumerate() {
            match entries.get(at) {
                None => return Some(format!("{entry:?} is not read")),
                Some(found) if found == *entry => {}
                Some(found)
                    if found.index == entry.index && found.generation == entry.generation =>
                {
                    return Some(format!("{entry:?} is read with other contents"));
                }
                Some(found) => return Some(format!("{found:?} is read in place of {entry:?}")),
            }
        }
        entries
            .get(expected.len())
            .map(|found| format!("{found:?} is read and should not be there"))
    }

    fn difference_of_summary(&self, summary: &LogSummary) -> Option<String> {
        let runs = summary
            .runs()
            .iter()
            .flat_map(|run| (run.first.0..=run.last.0).map(|index| (Index(index), run.generation)));
        // Takes one more than expected, so that a corrupt run with a huge range is detected without
        // iterating it.
        let runs: Vec<_> = runs.take(self.entries.len() + 1).collect();
        let expected: Vec<_> = self
            .entries
            .iter()
            .map(|(index, entry)| (*index, entry.generation))
            .collect();
        let is_membership = |entry: &&Entry| entry.kind == EntryKind::Membership;
        let memberships: Vec<_> = self.entries.values().filter(is_membership).collect();
        let reported: Vec<_> = summary.memberships().iter().collect();
        None.or_else(|| differs("hard state", &summary.hard_state, &self.hard_state))
            .or_else(|| differs("snapshot mark", &summary.snapshot, &self.snapshot))
            .or_else(|| differs("compaction mark", &summary.compacted, &self.compacted))
            .or_else(|| {
                let found = &summary.compacted_generation;
                let expected = &self.compacted_generation;
                differs("generation of the compaction mark", found, expected)
            })
            .or_else(|| differs("watermark", &summary.watermark, &self.watermark))
            .or_else(|| differs("list of memberships", &reported, &memberships))
            .or_else(|| differs("list of entries", &runs, &expected))
    }
}

fn differs<V: PartialEq + Debug>(what: &str, found: &V, expected: &V) -> Option<String> {
    (found != expected).then(|| format!("the {what} is {found:?} and should be {expected:?}"))
}
