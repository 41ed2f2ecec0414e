//! [`VersionTree`]: a persistent B+ tree that counts the keys of a range at any revision without
//! visiting them.
//!
//! Every range response has that count. The maps of `imbl` keep nothing about their subtrees, so
//! each page of a list would visit all further keys.

use std::mem;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::ControlFlow::{self, Continue};
use std::sync::Arc;

use bytes::Bytes;

use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::revision::Revision;

/// Maximum number of items in a node. A write copies the nodes that it shares with a clone.
const NODE_LEN_MAX: usize = if cfg!(test) { 4 } else { 16 };
/// Minimum number of items in a node other than the root.
const NODE_LEN_MIN: usize = NODE_LEN_MAX / 2;
/// Number of items by which a full node grows. Doubling would waste a third of the memory.
const NODE_GROWTH: usize = 3;

/// The end of a current version.
pub(super) const NEVER: Revision = Revision(u64::MAX);

/// The key and the end of a version, by which versions are ordered.
pub(super) type Position<'a> = (&'a [u8], Revision);
/// The lower and the upper bound of keys.
type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// A pair, with the revisions at which it counts as a key: from `counts_from` until before `end`.
#[derive(Clone, Debug)]
pub(super) struct Version {
    /// The key of `pair`. The copy spares each comparison a cache miss.
    pub(super) key: Bytes,
    pub(super) counts_from: Revision,
    /// The revision that has replaced or deleted `pair`, or [`NEVER`].
    pub(super) end: Revision,
    pub(super) pair: Arc<KeyValue>,
}

/// An ordered set of versions. Cloning is cheap, because clones share their nodes.
#[derive(Clone, Debug)]
pub(super) struct VersionTree {
    root: Arc<Node>,
    len: usize,
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Vec<Version>),
    Branch(Vec<Child>),
}

/// A subtree of a branch.
#[derive(Clone, Debug)]
struct Child {
    /// A position above all versions of the earlier children, and not above any version of this
    /// child. A search ignores that of the first child.
    separator: (Bytes, Revision),
    summary: Summary,
    node: Arc<Node>,
}

/// The number of versions that count at any revision, with bounds of their revisions. A removal
/// keeps the bounds, so they may be wider than necessary.
#[derive(Clone, Copy, Debug)]
struct Summary {
    count: u64,
    counts_from_min: Revision,
    counts_from_max: Revision,
    end_min: Revision,
    end_max: Revision,
}

impl Summary {
    const EMPTY: Self = Self {
        count: 0,
        counts_from_min: NEVER,
        counts_from_max: Revision::ZERO,
        end_min: NEVER,
        end_max: Revision::ZERO,
    };

    fn of(version: &Version) -> Self {
        if version.counts_from >= version.end {
            return Self::EMPTY;
        }
        Self {
            count: 1,
            counts_from_min: version.counts_from,
            counts_from_max: version.counts_from,
            end_min: version.end,
            end_max: version.end,
        }
    }

    fn join(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            counts_from_min: self.counts_from_min.min(other.counts_from_min),
            counts_from_max: self.counts_from_max.max(other.counts_from_max),
            end_min: self.end_min.min(other.end_min),
            end_max: self.end_max.max(other.end_max),
        }
    }

    /// Returns the count at `revision`, if the bounds show that all versions count, or none.
    fn count_at(&self, revision: Revision) -> Option<u64> {
        if self.count == 0 || revision < self.counts_from_min || self.end_max <= revision {
            Some(0)
        } else if self.counts_from_max <= revision && revision < self.end_min {
            Some(self.count)
        } else {
            None
        }
    }
}

impl Default for VersionTree {
    fn default() -> Self {
        Self {
            root: Arc::new(Node::Leaf(Vec::new())),
            len: 0,
        }
    }
}

impl VersionTree {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the first version at or after `position`.
    pub(super) fn first_from(&self, position: Position<'_>) -> Option<&Version> {
        self.root.first_from(position)
    }

    /// Returns the pair at `position`.
    pub(super) fn pair_mut(&mut self, position: Position<'_>) -> Option<&mut Arc<KeyValue>> {
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Leaf(versions) => {
                    let at = search(versions, position).ok()?;
                    return Some(&mut versions[at].pair);
                }
                Node::Branch(children) => {
                    let at = child_with(children, position);
                    node = &mut children[at].node;
                }
            }
        }
    }

    /// Inserts `version`, and returns the version that had its position.
    pub(super) fn insert(&mut self, version: Version) -> Option<Version> {
        let root = Arc::make_mut(&mut self.root);
        let previous = root.insert(version);
        if root.len() > NODE_LEN_MAX {
            let mut children = vec![Child::new(mem::replace(root, Node::Leaf(Vec::new())))];
            split_if_overfull(&mut children, 0);
            *root = Node::Branch(children);
        }
        self.len += usize::from(previous.is_none());
        previous
    }

    /// Removes and returns the version at `position`.
    pub(super) fn remove(&mut self, position: Position<'_>) -> Option<Version> {
        let removed = Arc::make_mut(&mut self.root).remove(position)?;
        if let Node::Branch(children) = &*self.root
            && let [only] = &children[..]
        {
            self.root = only.node.clone();
        }
        self.len -= 1;
        Some(removed)
    }

    /// Calls `each` for the versions in `range`, in order, until `each` breaks.
    pub(super) fn visit_while(
        &self,
        range: &KeyRange,
        mut each: impl FnMut(&Version) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if range.is_empty() {
            return Continue(());
        }
        self.root.visit_while(range.bounds(), &mut each)
    }

    /// Returns the number of versions in `range` that count at `revision`. Subtracts the visited
    /// versions and subtrees from `visits_left`, and returns `None` if it does not suffice.
    ///
    /// The search enters only the subtrees at the bounds of `range`, and those that have both
    /// versions that count and versions that do not.
    pub(super) fn count(
        &self,
        range: &KeyRange,
        revision: Revision,
        visits_left: &mut u64,
    ) -> Option<u64> {
        if range.is_empty() {
            return Some(0);
        }
        self.root.count(range.bounds(), revision, visits_left)
    }
}

impl Child {
    /// Creates the child for `node`, which must not be empty.
    fn new(node: Node) -> Self {
        let separator = match &node {
            Node::Leaf(versions) => (versions[0].key.clone(), versions[0].end),
            Node::Branch(children) => children[0].separator.clone(),
        };
        Self {
            separator,
            summary: node.summary(),
            node: Arc::new(node),
        }
    }
}

impl Node {
    const fn len(&self) -> usize {
        match self {
            Self::Leaf(versions) => versions.len(),
            Self::Branch(children) => children.len(),
        }
    }

    fn summary(&self) -> Summary {
        match self {
            Self::Leaf(versions) => {
                let summaries = versions.iter().map(Summary::of);
                summaries.fold(Summary::EMPTY, Summary::join)
            }
            Self::Branch(children) => {
                let summaries = children.iter().map(|child| child.summary);
                summaries.fold(Summary::EMPTY, Summary::join)
            }
        }
    }

    fn first_from(&self, position: Position<'_>) -> Option<&Version> {
        match self {
            Self::Leaf(versions) => {
                let (Ok(at) | Err(at)) = search(versions, position);
                versions.get(at)
            }
            Self::Branch(children) => children[child_with(children, position)..]
                .iter()
                .find_map(|child| child.node.first_from(position)),
        }
    }

    /// Inserts `version`. The caller splits this node if it becomes overfull.
    fn insert(&mut self, version: Version) -> Option<Version> {
        let position = (&version.key[..], version.end);
        match self {
            Self::Leaf(versions) => match search(versions, position) {
                Ok(at) => Some(mem::replace(&mut versions[at], version)),
                Err(at) => {
                    insert_item(versions, at, version);
                    None
                }
            },
            Self::Branch(children) => {
                let at = child_with(children, position);
                let child = &mut children[at];
                child.summary = child.summary.join(Summary::of(&version));
                let previous = Arc::make_mut(&mut child.node).insert(version);
                if let Some(previous) = &previous {
                    child.summary.count -= Summary::of(previous).count;
                }
                split_if_overfull(children, at);
                previous
            }
        }
    }

    /// Removes the version at `position`. The caller merges this node if it becomes underfull.
    fn remove(&mut self, position: Position<'_>) -> Option<Version> {
        match self {
            Self::Leaf(versions) => {
                let at = search(versions, position).ok()?;
                Some(versions.remove(at))
            }
            Self::Branch(children) => {
                let at = child_with(children, position);
                let child = &mut children[at];
                let removed = Arc::make_mut(&mut child.node).remove(position)?;
                child.summary.count -= Summary::of(&removed).count;
                if child.node.len() < NODE_LEN_MIN {
                    merge_with_next(children, at.saturating_sub(1));
                }
                Some(removed)
            }
        }
    }

    fn visit_while(
        &self,
        bounds: Bounds<'_>,
        each: &mut impl FnMut(&Version) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Self::Leaf(versions) => versions_within(versions, bounds).iter().try_for_each(each),
            Self::Branch(children) => children_within(children, bounds)
                .try_for_each(|(child, bounds)| child.node.visit_while(bounds, each)),
        }
    }

    fn count(&self, bounds: Bounds<'_>, revision: Revision, visits_left: &mut u64) -> Option<u64> {
        let mut count = 0;
        match self {
            Self::Leaf(versions) => {
                for version in versions_within(versions, bounds) {
                    *visits_left = visits_left.checked_sub(1)?;
                    count += u64::from((version.counts_from..version.end).contains(&revision));
                }
            }
            Self::Branch(children) => {
                for (child, bounds) in children_within(children, bounds) {
                    *visits_left = visits_left.checked_sub(1)?;
                    count += match (child.summary.count_at(revision), bounds) {
                        (Some(0), _) => 0,
                        (Some(all), (Unbounded, Unbounded)) => all,
                        _ => child.node.count(bounds, revision, visits_left)?,
                    };
                }
            }
        }
        Some(count)
    }
}

fn search(versions: &[Version], position: Position<'_>) -> Result<usize, usize> {
    versions.binary_search_by(|version| (&version.key[..], version.end).cmp(&position))
}

/// Returns the index of the child to which `position` belongs.
fn child_with(children: &[Child], position: Position<'_>) -> usize {
    children[1..].partition_point(|child| (&child.separator.0[..], child.separator.1) <= position)
}

/// Returns the numbers of `items` that are below the lower bound, and not above the upper bound.
fn ranks<T>(items: &[T], bounds: Bounds<'_>, key: impl Fn(&T) -> &[u8]) -> (usize, usize) {
    let below = |bound| items.partition_point(|item| key(item) < bound);
    let not_above = |bound| items.partition_point(|item| key(item) <= bound);
    let start = match bounds.0 {
        Included(start) => below(start),
        Excluded(start) => not_above(start),
        Unbounded => 0,
    };
    let end = match bounds.1 {
        Included(end) => not_above(end),
        Excluded(end) => below(end),
        Unbounded => items.len(),
    };
    (start, end.max(start))
}

fn versions_within<'a>(versions: &'a [Version], bounds: Bounds<'_>) -> &'a [Version] {
    let (start, end) = ranks(versions, bounds, |version| &version.key);
    &versions[start..end]
}

/// Returns the children that may have keys within `bounds`, with the bounds that cut each child.
fn children_within<'a, 'b>(
    children: &'a [Child],
    bounds: Bounds<'b>,
) -> impl Iterator<Item = (&'a Child, Bounds<'b>)> {
    let (first, last) = ranks(&children[1..], bounds, |child| &child.separator.0);
    (first..=last).map(move |at| {
        let start = if at == first { bounds.0 } else { Unbounded };
        let end = if at == last { bounds.1 } else { Unbounded };
        (&children[at], (start, end))
    })
}

fn insert_item<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(NODE_GROWTH);
    }
    items.insert(at, item);
}

/// Removes and returns the upper half of `items`.
fn split_off_half<T>(items: &mut Vec<T>) -> Vec<T> {
    let upper = items.split_off(items.len() / 2);
    items.shrink_to_fit();
    upper
}

fn append_items<T>(items: &mut Vec<T>, further: Vec<T>) {
    items.reserve_exact(further.len());
    items.extend(further);
}

/// Splits the child at the index `at` if it has too many items.
fn split_if_overfull(children: &mut Vec<Child>, at: usize) {
    let child = &mut children[at];
    if child.node.len() <= NODE_LEN_MAX {
        return;
    }
    let upper = match Arc::make_mut(&mut child.node) {
        Node::Leaf(versions) => Node::Leaf(split_off_half(versions)),
        Node::Branch(children) => Node::Branch(split_off_half(children)),
    };
    child.summary = child.node.summary();
    insert_item(children, at + 1, Child::new(upper));
}

/// Merges the child at the index `at` with the next child, and splits the result if it is overfull.
fn merge_with_next(children: &mut Vec<Child>, at: usize) {
    let next = Arc::unwrap_or_clone(children.remove(at + 1).node);
    let child = &mut children[at];
    match (Arc::make_mut(&mut child.node), next) {
        (Node::Leaf(versions), Node::Leaf(further)) => append_items(versions, further),
        // The first child of `next` has the separator of `next`, which now comes into effect.
        (Node::Branch(children), Node::Branch(further)) => append_items(children, further),
        _ => unreachable!("all leaves have the same depth"),
    }
    child.summary = child.node.summary();
    split_if_overfull(children, at);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// The value of `counts_from` at each position.
    type Model = BTreeMap<(Bytes, Revision), Revision>;

    fn key(number: u8) -> Bytes {
        vec![number].into()
    }

    /// Checks the sizes of the nodes, and returns the height.
    fn height(node: &Node) -> usize {
        assert!(node.len() <= NODE_LEN_MAX);
        let Node::Branch(children) = node else {
            return 1;
        };
        let heights: Vec<_> = children.iter().map(|child| height(&child.node)).collect();
        assert!(heights.len() > 1 && heights.iter().all(|it| *it == heights[0]));
        assert!(children.iter().all(|it| it.node.len() >= NODE_LEN_MIN));
        heights[0] + 1
    }

    fn check(tree: &VersionTree, model: &Model, range: &KeyRange) {
        height(&tree.root);
        assert_eq!(tree.len(), model.len());
        let mut visited = Vec::new();
        let _ = tree.visit_while(range, |version| {
            visited.push(((version.key.clone(), version.end), version.counts_from));
            Continue(())
        });
        let mut within = model.clone();
        within.retain(|(key, _), _| range.contains(key));
        assert_eq!(visited, Vec::from_iter(within.clone()));
        for revision in (0..6).map(Revision) {
            let counting = within
                .iter()
                .filter(|((_, end), from)| **from <= revision && revision < *end);
            let count = tree.count(range, revision, &mut 1000);
            assert_eq!(count, Some(counting.count() as u64));
            let first = tree.first_from((&range.start, revision));
            let expected = model.range((range.start.clone(), revision)..).next();
            assert_eq!(
                first.map(|version| (&version.key, version.end)),
                expected.map(|((key, end), _)| (key, *end))
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn tree_and_its_clones_match_model(
            changes in vec((0..40_u8, 2..6_u64, 0..5_u64, 0..100_usize), 400),
            (start, end) in (0..30_u8, 10..41_u8),
        ) {
            let mut tree = VersionTree::default();
            let mut model = Model::new();
            let mut clones = Vec::new();
            for (step, (number, end, counts_from, chance)) in changes.into_iter().enumerate() {
                let position = (key(number), Revision(end));
                // The tree first grows, and then shrinks.
                if chance >= step / 3 {
                    let previous = tree.insert(Version {
                        key: key(number),
                        counts_from: Revision(counts_from),
                        end: Revision(end),
                        pair: Arc::default(),
                    });
                    let expected = model.insert(position, Revision(counts_from));
                    prop_assert_eq!(previous.map(|it| it.counts_from), expected);
                } else {
                    let next = model.range(&position..).next();
                    let position = next.map_or(&position, |(next, _)| next).clone();
                    let is_found = tree.pair_mut((&position.0, position.1)).is_some();
                    prop_assert_eq!(is_found, model.contains_key(&position));
                    let removed = tree.remove((&position.0, position.1));
                    prop_assert_eq!(removed.map(|it| it.counts_from), model.remove(&position));
                }
                if step % 25 == 24 {
                    clones.push((tree.clone(), model.clone()));
                }
            }
            for (tree, model) in &clones {
                check(tree, model, &KeyRange::all());
                check(tree, model, &KeyRange::key(key(start)));
                check(tree, model, &KeyRange::between(key(start), key(end)));
            }
        }
    }
}
