//! [`Steward`]: carries out what the map says is under way. Each step is taken by the host that leads the group it concerns.
//!
//! It remembers nothing that matters: what is to do follows from the map and from the groups' own logs. So the next leader continues after
//! any crash, and a former leader that goes on for a while repeats steps that change nothing.

mod founding;
mod members;
mod split;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use consensus_api::{GroupId, Payload, Time};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use crate::error::Error;
use crate::map::Map;
use crate::map::placement::Stage;
use crate::partition::Partition;
use crate::router::Router;
use crate::shard::handover::{Progress, Step};
use crate::shard::request::{Order, Reply, step_bytes};
use crate::site::Site;
use crate::timer::unless;

/// How often the members of all groups that are led here are compared with the map. A former leader may have changed them late, or one
/// may have lost its log.
const AUDIT_EVERY: Duration = Duration::from_secs(30);
/// Duties under way at once, beside moves and splits.
const SMALL_DUTIES_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Duty {
    /// To report that this group is founded.
    Found(GroupId),
    /// For the leader of the map: to replace this group if a founder is silent.
    Refound(GroupId),
    /// To open one of the first partitions.
    Open(GroupId),
    /// To hand the upper half of this group over.
    Split(GroupId),
    /// To make the members of this group those of the map.
    Members(GroupId),
}

/// Each has a limit of its own: the keys of a sealed half are not served, so it must not wait behind moves.
#[derive(Clone, Copy)]
enum Queue {
    Splits,
    Moves,
    Small,
}

impl Duty {
    /// The group whose leader has it.
    const fn led_by(self) -> GroupId {
        match self {
            Self::Refound(_) => GroupId::ZERO,
            Self::Found(group) | Self::Open(group) | Self::Split(group) | Self::Members(group) => group,
        }
    }

    const fn queue(self) -> Queue {
        match self {
            Self::Split(_) => Queue::Splits,
            Self::Members(group) if group.0 != GroupId::ZERO.0 => Queue::Moves,
            _ => Queue::Small,
        }
    }

    /// All that the map has for the leaders of its groups.
    fn all_in(map: &Map) -> BTreeSet<Self> {
        let mut duties = BTreeSet::new();
        for (group, placement) in map.groups() {
            if placement.stage == Stage::Founding {
                duties.extend([Self::Found(group), Self::Refound(group)]);
            } else if !placement.is_settled() {
                duties.insert(Self::Members(group));
            }
        }
        let is_opening = |group| map.stage(group) == Some(Stage::Opening);
        for partition in map.partitions() {
            duties.extend(is_opening(partition.group).then_some(Self::Open(partition.group)));
            let splits = partition.split.as_ref().is_some_and(|split| is_opening(split.group));
            duties.extend(splits.then_some(Self::Split(partition.group)));
        }
        duties
    }

    async fn carry_out<S: Partition>(self, router: Arc<Router<S>>) -> Result<(), Error> {
        let site = &*router.site;
        match self {
            Self::Found(group) => founding::report(site, group).await,
            Self::Refound(group) => founding::replace(site, group).await,
            Self::Open(group) => founding::open(site, group).await,
            Self::Split(group) => split::hand_over(&router, group).await,
            Self::Members(GroupId::ZERO) => members::align(site, GroupId::ZERO, &site.core).await,
            Self::Members(group) => {
                let replica = site.replica(group).ok_or_else(|| Error::unavailable("the replica is gone"))?;
                members::align(site, group, &replica).await
            }
        }
    }
}

impl fmt::Display for Duty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Found(group) | Self::Refound(group) => write!(f, "found group {group}"),
            Self::Open(group) => write!(f, "open group {group}"),
            Self::Split(group) => write!(f, "split group {group}"),
            Self::Members(group) => write!(f, "change the members of group {group}"),
        }
    }
}

pub(crate) struct Steward<S: Partition> {
    router: Arc<Router<S>>,
    /// The duties that are open, and when each may be tried next.
    open: BTreeMap<Duty, Time>,
    running: BTreeSet<Duty>,
    work: FuturesUnordered<BoxFuture<'static, (Duty, Result<(), Error>)>>,
    /// What was last logged about a duty that fails.
    obstacles: BTreeMap<Duty, Error>,
}

impl<S: Partition> Steward<S> {
    pub(crate) fn new(router: Arc<Router<S>>) -> Self {
        let (open, running, obstacles) = Default::default();
        Self { router, open, running, work: FuturesUnordered::new(), obstacles }
    }

    /// Ends when the site stops.
    pub(crate) async fn run(mut self) -> Result<(), Error> {
        let site = self.router.site.clone();
        let mut map = site.known_map(Time::MAX).await?;
        let (mut audit_at, mut is_outdated) = (site.after(AUDIT_EVERY), true);
        loop {
            let is_audit = site.clock.now() >= audit_at;
            if is_audit {
                audit_at = site.after(AUDIT_EVERY);
            }
            if is_outdated || is_audit {
                self.review(&map, is_audit);
            }
            self.begin_due();
            // Leaders change without notice, so open duties are looked at again and again.
            let look_at =
                if self.open.is_empty() { audit_at } else { site.after(site.config.probe_timeout / 8) };
            let newer = site.map_where(look_at, |newer| newer.epoch() > map.epoch());
            let ended = unless(self.next_ends(), newer).await.transpose()?.is_none();
            let latest = site.latest.get();
            is_outdated = ended
                || latest.epoch() > map.epoch()
                || self.open.contains_key(&Duty::Members(GroupId::ZERO));
            map = latest;
        }
    }

    fn review(&mut self, map: &Map, is_audit: bool) {
        let site = &*self.router.site;
        let mut duties = Duty::all_in(map);
        let is_suspect = |group: GroupId| is_audit || self.open.contains_key(&Duty::Members(group));
        for (group, placement) in map.groups().filter(|(_, placement)| placement.stage != Stage::Founding) {
            let status = match group {
                GroupId::ZERO => Some(site.core.status()),
                _ if placement.is_settled() && is_suspect(group) && site.leads(group) => {
                    site.replica(group).map(|replica| replica.status())
                }
                _ => None,
            };
            let Some(status) = status else { continue };
            let may_lack_a_log = is_audit && !status.refused_stores.is_empty();
            if may_lack_a_log || !members::steps(map, group, &status.membership).is_empty() {
                duties.insert(Duty::Members(group));
            }
        }
        duties.retain(|duty| map.placement(duty.led_by()).is_some_and(|led| led.has_replica_on(site.id)));
        let due = |duty: Duty| match (self.open.get(&duty), duty) {
            (Some(due), _) => *due,
            (None, Duty::Refound(_)) => site.after(site.config.founding_timeout),
            (None, _) => Time::ZERO,
        };
        self.open = duties.into_iter().map(|duty| (duty, due(duty))).collect();
        self.obstacles.retain(|duty, _| self.open.contains_key(duty));
    }

    /// Those that have waited longest come first, so that duties that cannot succeed keep no others out.
    fn begin_due(&mut self) {
        let site = &*self.router.site;
        let now = site.clock.now();
        let due = self.open.iter().filter(|(duty, due)| **due <= now && !self.running.contains(duty));
        let mut due: Vec<(Time, Duty)> = due.map(|(duty, due)| (*due, *duty)).collect();
        // A split that was tried may have sealed its half already.
        due.sort_unstable_by_key(|&(due, duty)| {
            (!matches!(duty, Duty::Split(_)) || due == Time::ZERO, due, duty)
        });
        let mut rooms = [site.config.changes_max, site.config.changes_max, SMALL_DUTIES_MAX];
        for duty in &self.running {
            rooms[duty.queue() as usize] -= 1;
        }
        for (_, duty) in due {
            let room = &mut rooms[duty.queue() as usize];
            if *room > 0 && site.leads(duty.led_by()) {
                *room -= 1;
                self.running.insert(duty);
                self.work
                    .push(duty.carry_out(self.router.clone()).map(move |outcome| (duty, outcome)).boxed());
            }
        }
    }

    /// Waits for a duty to end, and takes all that have, so that one review serves them.
    async fn next_ends(&mut self) {
        let Some(first) = self.work.next().await else { return pending().await };
        self.ended(first);
        while let Some(Some(next)) = self.work.next().now_or_never() {
            self.ended(next);
        }
    }

    fn ended(&mut self, (duty, outcome): (Duty, Result<(), Error>)) {
        let site = &*self.router.site;
        self.running.remove(&duty);
        self.open.entry(duty).and_modify(|due| *due = site.after(site.config.probe_timeout / 8));
        if let Err(obstacle) = outcome
            && self.obstacles.insert(duty, obstacle.clone()).as_ref() != Some(&obstacle)
        {
            tracing::info!(host = site.id.0, "the attempt to {duty} is repeated: {obstacle}");
        }
    }
}

/// Has this host's replica of a group take a step.
async fn take_step<S: Partition>(site: &Site<S>, group: GroupId, step: Step) -> Result<Progress, Error> {
    let order = step_bytes(&step).and_then(Order::<S::Command>::decode).map_err(Error::unreadable)?;
    progress_of(site.execute(group, order).await?)
}

fn progress_of<T>(reply: Reply<T>) -> Result<Progress, Error> {
    match reply {
        Reply::Step(Progress::Refused(reason)) => Err(Error::Refused { reason }),
        Reply::Step(progress) => Ok(progress),
        Reply::Done(_) | Reply::Elsewhere => Err(Error::unavailable("the group was not reached")),
    }
}
