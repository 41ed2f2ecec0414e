//! [`Change`]: the commands of the map. Each command is atomic.
//!
//! A progress report may arrive twice, or long after another host has sent the same report. Each
//! report therefore names its subject, and has no effect unless the map still waits for exactly
//! that report.

use std::collections::BTreeMap;

use quorate_consensus_api::{GroupId, Membership, NodeId};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::key::Key;
use crate::map::layout::Layout;
use crate::map::placement::{Placement, Stage};
use crate::map::plan::Move;
use crate::map::recovery::RecoveryStep;
use crate::map::zones::Zones;
use crate::map::{ALLOCATED_GROUPS_MAX, HostEntry, Map, MapEntry, Split};
use crate::map_group::MAP_GROUP;
use crate::mutation::mutated;

/// A command of the map. Add new variants at the end: logs store the variant indexes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    /// A host has started. Only the first layout that the map receives takes effect.
    Started(Option<Layout>),
    /// Adds a host, or stops draining a known host.
    AddHost {
        host: NodeId,
        address: String,
    },
    /// Marks a host as draining: it gets no new replicas, and plans move its replicas away.
    Drain(NodeId),
    RemoveHost(NodeId),
    /// Starts all of these moves, or none.
    Move(Vec<Move>),
    /// Starts to split the range that contains `at`. The `initial_members` bootstrap the new group.
    Split {
        at: Key,
        #[serde(rename = "founders")]
        initial_members: Vec<NodeId>,
    },
    /// Replaces a group that is still bootstrapping by a new group with other initial members.
    #[serde(rename = "Refound")]
    Rebootstrap {
        group: GroupId,
        #[serde(rename = "founders")]
        initial_members: Vec<NodeId>,
    },
    /// Report: every initial member has applied an entry.
    #[serde(rename = "Founded")]
    Bootstrapped(GroupId),
    /// Report: the group serves its keys. If they come from a split, the old group has dropped
    /// them.
    Opened(GroupId),
    /// Report: the group's voters are the hosts that the map assigned at `epoch`.
    Settled {
        group: GroupId,
        epoch: u64,
    },
    /// A step of the unsafe recovery of groups that have lost their quorums.
    Recovery(RecoveryStep),
    /// Report: a host that was leaving at `epoch` no longer has a part in the group, which still
    /// waits for a joining host.
    Left {
        group: GroupId,
        epoch: u64,
        host: NodeId,
    },
    /// Works like `Started` with a layout, and spreads the partitions and the map's voters over the
    /// zones.
    StartedInZones {
        layout: Layout,
        zones: Zones,
    },
    /// Report: the new group of a split never opens, and the old group serves all its keys again.
    Abandoned(GroupId),
    /// Sets the service's version of a new cluster. Has no effect once there is a map or a version.
    BeginAt(u32),
    /// Raises the service's version. No host can roll back afterwards.
    Finalize(u32),
    /// Changes the replication factor: gives every group these hosts, or changes nothing.
    SetCopies(BTreeMap<GroupId, Vec<NodeId>>),
}

impl Change {
    /// Returns the version of the map's state machine that every host needs in order to apply the
    /// change.
    pub(crate) const fn version_needed(&self) -> u32 {
        match self {
            Self::Started(_)
            | Self::AddHost { .. }
            | Self::Drain(_)
            | Self::RemoveHost(_)
            | Self::Move(_)
            | Self::Split { .. }
            | Self::Rebootstrap { .. }
            | Self::Bootstrapped(_)
            | Self::Opened(_)
            | Self::Settled { .. } => 0,
            Self::Recovery(_) | Self::Left { .. } | Self::StartedInZones { .. } => 1,
            Self::Abandoned(_) => 2,
            Self::BeginAt(_) | Self::Finalize(_) | Self::SetCopies(_) => 3,
        }
    }
}

/// The result of a change: true if the map was modified.
type ChangeResult = Result<bool, Error>;

impl Map {
    pub(crate) fn apply(&mut self, change: Change) -> Result<(), Error> {
        let has_changed = match change {
            Change::Started(Some(layout)) if self.partitions.is_empty() => {
                self.initialize(&layout, (0..).map(|position| layout.hosts_of(position)))?
            }
            Change::StartedInZones { layout, zones } if self.partitions.is_empty() => {
                self.initialize_in_zones(&layout, &zones)?
            }
            // The map's state machine keeps the service's version beside the map.
            Change::Started(_)
            | Change::StartedInZones { .. }
            | Change::BeginAt(_)
            | Change::Finalize(_) => false,
            _ if self.partitions.is_empty() => {
                return Err(Error::unavailable("there is no map yet"));
            }
            Change::Move(_) | Change::Split { .. } | Change::SetCopies(_)
                if self.is_recovering() =>
            {
                return Err(Error::unavailable(
                    "a recovery is in progress; if it was interrupted, run it again",
                ));
            }
            Change::AddHost { host, address } => self.add_host(host, address)?,
            Change::Drain(host) => self.drain(host)?,
            Change::RemoveHost(host) => self.remove_host(host)?,
            Change::Move(moves) => self.begin_moves(&moves)?,
            Change::SetCopies(hosts) => self.set_copies(&hosts)?,
            Change::Split {
                at,
                initial_members,
            } => self.begin_split(at, &initial_members)?,
            Change::Rebootstrap {
                group,
                initial_members,
            } => self.rebootstrap(group, &initial_members)?,
            Change::Bootstrapped(group) => {
                self.advance(group, Stage::Bootstrapping, Stage::Opening)
            }
            Change::Opened(group) => self.mark_opened(group),
            Change::Abandoned(group) => self.abandon_split(group),
            Change::Settled { group, epoch } => self.mark_settled(group, epoch),
            Change::Recovery(step) => self.apply_recovery(step)?,
            Change::Left { group, epoch, host } => self.mark_left(group, epoch, host),
        };
        self.epoch += u64::from(has_changed);
        Ok(())
    }

    /// Creates the initial partitions. `assignments` gives the hosts of each.
    fn initialize(
        &mut self,
        layout: &Layout,
        assignments: impl Iterator<Item = Vec<NodeId>>,
    ) -> ChangeResult {
        layout
            .check()
            .map_err(|error| Error::refused(error.to_string()))?;
        self.hosts = layout
            .hosts
            .iter()
            .map(|host| (*host, HostEntry::default()))
            .collect();
        let mut voters = Placement::new(layout.map_voters(), layout.map_voters(), self.epoch + 1);
        voters.stage = Stage::Serving;
        self.groups.insert(MAP_GROUP, voters);
        for (span, hosts) in layout.spans().into_iter().zip(assignments) {
            let group = self.allocate_group(&hosts, &hosts)?;
            self.partitions.push(MapEntry {
                span,
                group,
                split: None,
            });
        }
        Ok(true)
    }

    /// The hosts with the lowest ids have bootstrapped the map's group, so its votes reach their
    /// zones by moves.
    fn initialize_in_zones(&mut self, layout: &Layout, zones: &Zones) -> ChangeResult {
        zones
            .check(layout)
            .map_err(|error| Error::refused(error.to_string()))?;
        self.initialize(layout, zones.assignments(layout.copies))?;
        let voters = layout.map_voters();
        let spread = zones.assignments(voters.len()).next().unwrap_or_default();
        let leaving = voters.iter().filter(|host| !spread.contains(host));
        let joining = spread.iter().filter(|host| !voters.contains(host));
        let moves: Vec<Move> = leaving
            .zip(joining)
            .map(|(from, to)| Move {
                group: MAP_GROUP,
                from: *from,
                to: *to,
            })
            .collect();
        self.begin_moves(&moves).map(|_| true)
    }

    /// Adds a group on `hosts` under a new ID. Fails unless `initial_members` are a majority.
    fn allocate_group(
        &mut self,
        hosts: &[NodeId],
        initial_members: &[NodeId],
    ) -> Result<GroupId, Error> {
        let placement = Placement::new(hosts, initial_members, self.epoch + 1);
        if !placement.is_majority(initial_members) {
            return Err(Error::unavailable(
                "no majority of the partition's hosts responds",
            ));
        }
        self.check_group_ids(1)?;
        Ok(self.insert_group(placement))
    }

    /// Checks that `count` more group ids are available.
    pub(super) fn check_group_ids(&self, count: usize) -> Result<(), Error> {
        if count > ALLOCATED_GROUPS_MAX.saturating_sub(self.numbered) as usize {
            return Err(Error::refused("all group numbers are used up"));
        }
        Ok(())
    }

    pub(super) fn insert_group(&mut self, placement: Placement) -> GroupId {
        let group = GroupId(Self::FIRST_GROUP.0 + self.numbered);
        self.numbered += 1;
        self.groups.insert(group, placement);
        group
    }

    fn add_host(&mut self, host: NodeId, address: String) -> ChangeResult {
        if let Some(known) = self.hosts.get_mut(&host) {
            if !known.address.is_empty() && !address.is_empty() && known.address != address {
                let at = &known.address;
                return Err(Error::refused(format!(
                    "host {host} is at {at}; give a new host a new ID"
                )));
            }
            return Ok(std::mem::take(&mut known.is_draining));
        }
        if self.hosts.len() >= Membership::MEMBERS_MAX
            || address.len() > Membership::ADDRESS_BYTES_MAX
        {
            let hosts = Membership::MEMBERS_MAX;
            let bytes = Membership::ADDRESS_BYTES_MAX;
            return Err(Error::refused(format!(
                "the limits are {hosts} hosts and addresses of {bytes} bytes"
            )));
        }
        if let Some(other) = self
            .hosts()
            .find(|other| !address.is_empty() && self.address(*other) == address)
        {
            return Err(Error::refused(format!(
                "host {other} is at {address}; if it is lost, use `replace_host`"
            )));
        }
        self.hosts.insert(
            host,
            HostEntry {
                address,
                is_draining: false,
            },
        );
        Ok(true)
    }

    fn drain(&mut self, host: NodeId) -> ChangeResult {
        self.check_enough_hosts_without(host)?;
        let entry = self.hosts.get_mut(&host).ok_or_else(|| no_host(host))?;
        Ok(!std::mem::replace(&mut entry.is_draining, true))
    }

    fn remove_host(&mut self, host: NodeId) -> ChangeResult {
        if let Some((group, _)) = self
            .groups()
            .find(|(_, placement)| placement.has_replica_on(host))
        {
            let reason = format!(
                "host {host} has a replica of group {group}; drain it, and run the plan first"
            );
            return Err(Error::refused(reason));
        }
        self.check_enough_hosts_without(host)?;
        Ok(self.hosts.remove(&host).is_some())
    }

    /// Checks that every replica has enough hosts left without `host`.
    fn check_enough_hosts_without(&self, host: NodeId) -> Result<(), Error> {
        let needed = self
            .groups
            .values()
            .map(|group| group.hosts().len())
            .max()
            .unwrap_or_default();
        let left = self.active_hosts().filter(|other| *other != host).count();
        if left < needed {
            return Err(Error::refused(format!(
                "without host {host}, {left} hosts are left for {needed} replicas; add a host first, or use `replace_host`"
            )));
        }
        Ok(())
    }

    fn begin_moves(&mut self, moves: &[Move]) -> ChangeResult {
        // Change a copy, so that a refused move also discards the moves before it.
        let mut groups = self.groups.clone();
        for &Move { group, from, to } in moves {
            let reject = |problem: &str| {
                let reason =
                    format!("group {group} cannot move from host {from} to host {to}: {problem}");
                Err(Error::refused(reason))
            };
            let Some(placement) = groups.get_mut(&group) else {
                return reject("there is no such group");
            };
            if !self.hosts.contains_key(&to) {
                return Err(no_host(to));
            }
            if self.is_draining(to) {
                return reject("that host is being drained; choose another");
            }
            if !placement.hosts().contains(&from) || placement.hosts().contains(&to) {
                return reject(&format!("it is {placement}; plan again"));
            }
            if placement.stage == Stage::Bootstrapping {
                return Err(Error::unavailable(format!(
                    "group {group} is being bootstrapped"
                )));
            }
            placement.replace(from, to, self.epoch + 1);
        }
        self.groups = groups;
        Ok(!moves.is_empty())
    }

    fn begin_split(&mut self, at: Key, initial_members: &[NodeId]) -> ChangeResult {
        let position = self.position_of(at.as_ref()).unwrap_or_default();
        let Some(MapEntry { span, group, split }) = self.partitions.get(position) else {
            return Ok(false);
        };
        if span.range().is_none() {
            return Err(Error::refused("fixed partitions do not split; move them"));
        }
        if span.cut(&at).is_none() || split.as_ref().is_some_and(|split| split.at == at) {
            return Ok(false);
        }
        if at.0.len() > Self::CUT_BYTES_MAX || self.groups.len() > Self::PARTITIONS_MAX {
            let partitions = Self::PARTITIONS_MAX;
            let bytes = Self::CUT_BYTES_MAX;
            let reason = format!(
                "the limits are {partitions} partitions and boundary keys of {bytes} bytes"
            );
            return Err(Error::refused(reason));
        }
        let serving = self
            .placement(*group)
            .filter(|old| old.stage == Stage::Serving && split.is_none());
        let busy = || {
            Error::unavailable(format!(
                "the partition {span} is being bootstrapped or split"
            ))
        };
        let hosts = serving.ok_or_else(busy)?.hosts().to_vec();
        let group = self.allocate_group(&hosts, initial_members)?;
        self.partitions[position].split = Some(Split { at, group });
        Ok(true)
    }

    /// Applies `Change::Rebootstrap`. Does nothing once `old` has bootstrapped.
    fn rebootstrap(&mut self, old: GroupId, initial_members: &[NodeId]) -> ChangeResult {
        let Some(placement) = self.placement(old) else {
            return Ok(false);
        };
        let mut holds_nothing = placement.stage == Stage::Bootstrapping;
        holds_nothing |= mutated("map/open-group-given-up");
        if !holds_nothing {
            return Ok(false);
        }
        let hosts = placement.hosts().to_vec();
        let new = self.allocate_group(&hosts, initial_members)?;
        self.groups.remove(&old);
        for MapEntry { group, split, .. } in &mut self.partitions {
            if *group == old {
                *group = new;
            }
            if let Some(split) = split
                && split.group == old
            {
                split.group = new;
            }
        }
        Ok(true)
    }

    /// Moves `group` from the stage `from` to the stage `to`. Returns false if it is not in `from`.
    pub(super) fn advance(&mut self, group: GroupId, from: Stage, to: Stage) -> bool {
        match self.groups.get_mut(&group) {
            Some(placement) if placement.stage == from => {
                placement.stage = to;
                true
            }
            _ => false,
        }
    }

    /// Records that `group` serves. If it is the new group of a split, the partition becomes two
    /// partitions. Returns true if the map has changed.
    fn mark_opened(&mut self, group: GroupId) -> bool {
        if !self.advance(group, Stage::Opening, Stage::Serving) {
            return false;
        }
        let halves = self
            .partitions
            .iter()
            .enumerate()
            .find_map(|(position, old)| {
                let split = old.split.as_ref().filter(|split| split.group == group)?;
                Some((position, old.span.cut(&split.at)?))
            });
        if let Some((position, (lower, upper))) = halves {
            self.partitions.insert(
                position + 1,
                MapEntry {
                    span: upper,
                    group,
                    split: None,
                },
            );
            self.partitions[position].split = None;
            if mutated("map/old-range-kept") {
                return true;
            }
            self.partitions[position].span = lower;
        }
        true
    }

    /// Drops the split whose new group is `group`, unless that group serves. Returns true if the
    /// map has changed.
    fn abandon_split(&mut self, group: GroupId) -> bool {
        if self.stage(group) != Some(Stage::Opening) {
            return false;
        }
        for old in &mut self.partitions {
            if old.split.take_if(|split| split.group == group).is_some() {
                return self.groups.remove(&group).is_some();
            }
        }
        false
    }

    /// Applies [`Change::Settled`]. Returns true if the map has changed.
    fn mark_settled(&mut self, group: GroupId, epoch: u64) -> bool {
        let Some(placement) = self.groups.get_mut(&group) else {
            return false;
        };
        let awaits_report = placement.epoch == epoch
            && !matches!(placement.stage, Stage::Bootstrapping | Stage::Frozen)
            && !placement.is_settled();
        if awaits_report {
            placement.settle();
        }
        awaits_report
    }

    /// Applies [`Change::Left`]. Returns true if the map has changed.
    fn mark_left(&mut self, group: GroupId, epoch: u64, host: NodeId) -> bool {
        let Some(placement) = self.groups.get_mut(&group) else {
            return false;
        };
        let is_current = placement.epoch == epoch && placement.stage != Stage::Frozen;
        is_current && placement.drop_leaving(host)
    }
}

fn no_host(host: NodeId) -> Error {
    Error::refused(format!("there is no host {host}; add it first"))
}
