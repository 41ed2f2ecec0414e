//! [`SurvivingKeys`]: the keys that the surviving replicas hold, and the partitions that follow
//! from them. Pure functions of a map and an inventory.
//!
//! A map and the groups' logs may disagree in both directions. A surviving map may lack splits that
//! groups have completed, and the survivor of a group may lack splits that the map has recorded.
//! Two facts decide: a group's first key never changes, and of two groups with the same first key
//! the group with the higher id has replaced the other.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use quorate_consensus_api::{GroupId, NodeId};

use crate::error::Error;
use crate::key::Key;
use crate::map::change::Change;
use crate::map::placement::Stage;
use crate::map::recovery::{Piece, RecoveryStep};
use crate::map::{Map, MapEntry};
use crate::map_group::MAP_GROUP;
use crate::mutation::mutated;
use crate::recovery::plan::{MapRecovery, PartitionRecovery, RecoveryPlan, Survivor};
use crate::recovery::procedures::ReplicaState;
use crate::recovery::survey::ReplicaInventory;
use crate::span::Span;

/// Keys that the best replica of a group serves or has sealed.
pub(super) struct HeldSpan {
    pub(super) replica: Survivor,
    /// The keys. The end of sealed keys is unknown.
    pub(super) span: Span,
    /// The group for which the keys are sealed. `None` if they are served.
    pub(super) sealed_for: Option<GroupId>,
}

/// The surviving keys of all groups of a map.
pub(super) struct SurvivingKeys<'a> {
    map: &'a Map,
    /// The held spans, by their first key or their slot.
    by_start: BTreeMap<Start, Vec<HeldSpan>>,
    /// The keys at which the held spans begin or end.
    cuts: BTreeSet<Key>,
}

/// The beginning of a span.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Start {
    Key(Key),
    Slot(u32),
}

fn start_of(span: &Span) -> Start {
    match span {
        Span::Range(range) => Start::Key(range.start.clone()),
        Span::Slot { index, .. } => Start::Slot(*index),
    }
}

const fn survivor(host: NodeId, group: GroupId, state: &ReplicaState) -> Survivor {
    Survivor {
        host,
        group,
        last: state.last_index(),
        committed: state.committed,
    }
}

impl<'a> SurvivingKeys<'a> {
    pub(super) fn of(map: &'a Map, inventory: &ReplicaInventory) -> Self {
        let mut surviving = Self {
            map,
            by_start: BTreeMap::new(),
            cuts: BTreeSet::new(),
        };
        for (group, _) in map.groups() {
            let Some((host, state)) = inventory.best(group) else {
                continue;
            };
            let replica = survivor(host, group, state);
            let served = state.span.clone().map(|span| (None, span));
            for (sealed_for, span) in served
                .into_iter()
                .chain(state.sealed.clone().map(|(to, span)| (Some(to), span)))
            {
                let bounds = span
                    .range()
                    .into_iter()
                    .flat_map(|range| range.end.iter().chain([&range.start]));
                surviving.cuts.extend(bounds.cloned());
                surviving
                    .by_start
                    .entry(start_of(&span))
                    .or_default()
                    .push(HeldSpan {
                        replica,
                        span,
                        sealed_for,
                    });
            }
        }
        if mutated("recovery/stale-ranges-trusted") {
            surviving.cuts.clear();
        }
        surviving
    }

    /// Returns the held spans that begin where `span` begins.
    fn starting_with(&self, span: &Span) -> impl Iterator<Item = &HeldSpan> + use<'_> {
        self.by_start.get(&start_of(span)).into_iter().flatten()
    }

    pub(super) fn is_frozen(&self, group: GroupId) -> bool {
        self.map.stage(group) == Some(Stage::Frozen)
    }

    /// Returns the partitions that must replace `old`, or `None` if `old` agrees with the surviving
    /// keys and has no frozen group.
    pub(super) fn pieces_of(&self, old: &MapEntry) -> Option<Vec<Piece>> {
        let mut cuts: BTreeSet<&Key> = old.split.iter().map(|split| &split.at).collect();
        if let Some(range) = old.span.range() {
            let above_start = self
                .cuts
                .range::<Key, _>((Bound::Excluded(&range.start), Bound::Unbounded));
            cuts.extend(above_start.take_while(|cut| range.contains(cut.as_ref())));
        }
        let mut spans = Vec::new();
        let mut rest = old.span.clone();
        for cut in cuts {
            let Some((lower, upper)) = rest.cut(cut) else {
                continue;
            };
            spans.push(lower);
            rest = upper;
        }
        spans.push(rest);
        let pieces: Vec<Piece> = spans
            .into_iter()
            .map(|span| Piece {
                group: self.owner(old, &span),
                span,
            })
            .collect();
        let named = [old.group]
            .into_iter()
            .chain(old.split.as_ref().map(|split| split.group));
        if pieces.iter().map(|piece| piece.group).eq(named.map(Some)) {
            return None;
        }
        Some(pieces)
    }

    /// Returns the newest group that begins with `span`, a part of `old`. Returns `None` if there
    /// is none, or if that group is frozen.
    fn owner(&self, old: &MapEntry, span: &Span) -> Option<GroupId> {
        let start = start_of(span);
        let lower = (start_of(&old.span) == start).then_some(old.group);
        let upper = old
            .split
            .as_ref()
            .filter(|split| Start::Key(split.at.clone()) == start)
            .map(|split| split.group);
        let holders = self
            .starting_with(span)
            .map(|held| held.sealed_for.unwrap_or(held.replica.group));
        let groups = holders
            .chain(lower)
            .chain(upper)
            .filter(|group| self.map.placement(*group).is_some());
        groups.max().filter(|group| !self.is_frozen(*group))
    }

    /// Returns true if the group of `partition` has received its keys.
    pub(super) fn has_opened(&self, partition: &MapEntry) -> bool {
        self.starting_with(&partition.span)
            .any(|held| held.replica.group == partition.group && held.sealed_for.is_none())
    }

    /// Returns the newest copy of the keys `span`: in the group that begins with them, else in a
    /// sealed half, else in the group that they were last split from.
    pub(super) fn source(&self, span: &Span) -> Option<&HeldSpan> {
        let own = self
            .starting_with(span)
            .max_by_key(|held| (held.sealed_for.is_none(), held.replica.group));
        own.or_else(|| {
            self.by_start
                .range(..start_of(span))
                .rev()
                .find_map(|(_, spans)| {
                    let parents = spans
                        .iter()
                        .filter(|held| held.sealed_for.is_none() && held.span.covers(span));
                    parents.max_by_key(|held| held.replica.group)
                })
        })
    }

    /// Returns each group that keeps a sealed half outside a split although the half's partition
    /// serves, with the group that the half was sealed for.
    pub(super) fn unreleased(&self) -> impl Iterator<Item = (GroupId, GroupId)> + '_ {
        self.by_start.values().flatten().filter_map(
            |HeldSpan {
                 replica,
                 span,
                 sealed_for,
             }| {
                let to = (*sealed_for)?;
                let is_done = self
                    .map
                    .partition_in(replica.group)?
                    .split
                    .as_ref()
                    .is_none_or(|split| split.group != to);
                let serves =
                    self.map.stage(self.map.partition_at(span)?.group) == Some(Stage::Serving);
                (is_done && serves && !self.is_frozen(replica.group)).then_some((replica.group, to))
            },
        )
    }
}

/// Returns the steps that freeze the lost groups of `map`.
pub(super) fn freezes(map: &Map, inventory: &ReplicaInventory) -> Result<Vec<RecoveryStep>, Error> {
    let mut steps = Vec::new();
    for (group, _) in map
        .groups()
        .filter(|(group, placement)| *group != MAP_GROUP && inventory.is_lost(*group, placement))
    {
        inventory.check_readable(group)?;
        steps.push(RecoveryStep::Freeze {
            group,
            survivors: inventory.holders(group),
        });
    }
    Ok(steps)
}

/// Returns the steps that make the partitions of the map agree with the surviving keys.
pub(super) fn replacements(surviving: &SurvivingKeys<'_>, live: &[NodeId]) -> Vec<RecoveryStep> {
    let replace = |old: &MapEntry| {
        Some(RecoveryStep::Replace {
            pieces: surviving.pieces_of(old)?,
            old: old.clone(),
            live: live.to_vec(),
        })
    };
    surviving
        .map
        .partitions()
        .iter()
        .filter_map(replace)
        .collect()
}

/// Returns the plan, by taking the steps of the recovery on a copy of the map. `first_map` is set
/// if the map is rebuilt.
pub(super) fn plan(
    map: &Map,
    first_map: Option<&Map>,
    inventory: &ReplicaInventory,
    lost: &[NodeId],
) -> Result<RecoveryPlan, Error> {
    let is_unfinished = map.is_recovering();
    let mut draft = first_map.unwrap_or(map).clone();
    let recovery = first_map.map(|_| MapRecovery { epoch: map.epoch() });
    let mut plan = RecoveryPlan {
        lost: lost.to_vec(),
        map: recovery,
        partitions: Vec::new(),
        is_unfinished,
    };
    let freezes = freezes(&draft, inventory)?;
    if plan.is_empty() && freezes.is_empty() {
        return Ok(plan);
    }
    draft.apply(Change::Recovery(RecoveryStep::Begin))?;
    for step in freezes {
        draft.apply(Change::Recovery(step))?;
    }
    let replacements = replacements(&SurvivingKeys::of(&draft, inventory), &inventory.live);
    for step in replacements {
        draft.apply(Change::Recovery(step))?;
    }
    let surviving = SurvivingKeys::of(&draft, inventory);
    let is_closed = |partition: &&MapEntry| {
        draft.stage(partition.group) != Some(Stage::Serving) && !surviving.has_opened(partition)
    };
    for MapEntry { span, group, .. } in draft.partitions().iter().filter(is_closed) {
        let old = map.partition_at(span).map_or(*group, |partition| {
            partition.group_after_split(span.bounds().start.as_ref())
        });
        // A survivor may have received its keys in entries that it has not applied yet.
        let unapplied = inventory
            .best(old)
            .filter(|(_, state)| state.span.is_none() && state.committed < state.last_index());
        let unapplied = unapplied.map(|(host, state)| survivor(host, old, state));
        let source = surviving
            .source(span)
            .map(|held| held.replica)
            .or(unapplied);
        plan.partitions.push(PartitionRecovery {
            span: span.clone(),
            group: old,
            source,
        });
    }
    Ok(plan)
}
