//! [`Reconciler`]: executes the bootstraps, splits and moves that the map records. The leader of
//! the affected group executes each step.
//!
//! The reconciler has no essential state: its work follows from the map and the groups' logs. The
//! next leader therefore continues after any crash, and the steps that a deposed leader repeats
//! have no effect. So a leaderless engine needs no election either: its first reachable voter
//! counts as the leader, and two such voters may execute a job at the same time.

mod bootstrap;
mod members;
pub(crate) mod readmission;
pub(crate) mod split;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quorate_consensus_api::{GroupId, Time};
use quorate_node::internal::NodeInternals;

use crate::context::HostContext;
use crate::error::Error;
use crate::map::Map;
use crate::map::placement::Stage;
use crate::map_group::MAP_GROUP;
use crate::routed::EncodedStep;
use crate::router::Router;
use crate::shard::request::step_bytes;
use crate::shard::transfer::{Progress, ShardStep};
use crate::timer::cancel_on;

/// Interval at which the membership of each locally led group is compared with the map. A deposed
/// leader may have made a stale change, or a member may have lost its log.
const AUDIT_EVERY: Duration = Duration::from_secs(30);
/// Maximum number of concurrent jobs other than moves and splits.
const SMALL_JOBS_MAX: usize = 64;

/// A unit of work that the map requires of a group's leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Job {
    /// Report that the group is bootstrapped.
    Bootstrap(GroupId),
    /// Replace the group if an initial member is unreachable. Run by the leader of the map.
    Rebootstrap(GroupId),
    /// Open an initial partition.
    Open(GroupId),
    /// Transfer the keys from the split key on to the split's new group.
    Split(GroupId),
    /// Change the group's membership to match the map.
    Members(GroupId),
}

/// A class of jobs with its own concurrency limit. The keys that a split transfers are unavailable,
/// so a split must not wait behind moves.
#[derive(Clone, Copy)]
enum Queue {
    Splits,
    Moves,
    /// All other jobs: bootstraps, openings, and membership changes of the map's group.
    Small,
}

impl Job {
    /// Returns the group whose leader runs the job.
    const fn led_by(self) -> GroupId {
        match self {
            Self::Rebootstrap(_) => MAP_GROUP,
            Self::Bootstrap(group)
            | Self::Open(group)
            | Self::Split(group)
            | Self::Members(group) => group,
        }
    }

    const fn queue(self) -> Queue {
        match self {
            Self::Split(_) => Queue::Splits,
            Self::Members(group) if group.0 != MAP_GROUP.0 => Queue::Moves,
            _ => Queue::Small,
        }
    }

    /// Returns the jobs that `map` requires, for all groups.
    fn all_in(map: &Map) -> BTreeSet<Self> {
        let mut jobs = BTreeSet::new();
        for (group, placement) in map.groups() {
            if placement.stage == Stage::Bootstrapping {
                jobs.extend([Self::Bootstrap(group), Self::Rebootstrap(group)]);
            } else if placement.stage != Stage::Frozen && !placement.is_settled() {
                jobs.insert(Self::Members(group));
            }
        }
        let is_opening = |group| map.stage(group) == Some(Stage::Opening);
        for partition in map.partitions() {
            // During a recovery, the partition may have to open with the keys of a survivor.
            if is_opening(partition.group) && !map.is_recovering() {
                jobs.insert(Self::Open(partition.group));
            }
            if let Some(split) = &partition.split
                && is_opening(split.group)
            {
                jobs.insert(Self::Split(partition.group));
            }
        }
        jobs
    }

    async fn execute(self, router: Arc<Router>) -> Result<(), Error> {
        let context = &*router.context;
        match self {
            Self::Bootstrap(group) => bootstrap::report_bootstrapped(context, group).await,
            Self::Rebootstrap(group) => bootstrap::replace(context, group).await,
            Self::Open(group) => bootstrap::open(context, group).await,
            Self::Split(group) => split::run(&router, group).await,
            Self::Members(MAP_GROUP) => {
                members::reconcile(context, MAP_GROUP, &context.map_replica().erased()).await
            }
            Self::Members(group) => {
                let replica = context
                    .replica(group)
                    .ok_or_else(|| Error::unavailable("the replica is gone"))?;
                members::reconcile(context, group, &replica).await
            }
        }
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bootstrap(group) | Self::Rebootstrap(group) => {
                write!(f, "bootstrap group {group}")
            }
            Self::Open(group) => write!(f, "open group {group}"),
            Self::Split(group) => write!(f, "split group {group}"),
            Self::Members(group) => write!(f, "change the members of group {group}"),
        }
    }
}

/// The task that runs the jobs of the groups that this host leads.
pub(crate) struct Reconciler {
    router: Arc<Router>,
    /// The pending jobs, each with the earliest time of its next attempt.
    pending_jobs: BTreeMap<Job, Time>,
    running: BTreeSet<Job>,
    /// The futures of the `running` jobs.
    work: FuturesUnordered<BoxFuture<'static, (Job, Result<(), Error>)>>,
    /// The last logged error of each failing job.
    last_errors: BTreeMap<Job, Error>,
}

impl Reconciler {
    pub(crate) fn new(router: Arc<Router>) -> Self {
        Self {
            router,
            pending_jobs: BTreeMap::new(),
            running: BTreeSet::new(),
            work: FuturesUnordered::new(),
            last_errors: BTreeMap::new(),
        }
    }

    /// Runs jobs until the partitions stop.
    pub(crate) async fn run(mut self) -> Result<(), Error> {
        let context = self.router.context.clone();
        let mut map = context.known_map(Time::MAX).await?;
        let mut audit_at = context.after(AUDIT_EVERY);
        let mut is_outdated = true;
        loop {
            let is_audit = context.clock.now() >= audit_at;
            if is_audit {
                audit_at = context.after(AUDIT_EVERY);
            }
            if is_outdated || is_audit {
                self.refresh_jobs(&map, is_audit);
            }
            self.start_due_jobs();
            // There is no notification of leader changes, so pending jobs are polled.
            let poll_at = if self.pending_jobs.is_empty() {
                audit_at
            } else {
                context.after(context.config.probe_timeout / 8)
            };
            let newer = context.map_where(poll_at, |newer| {
                newer.epoch() > map.epoch() || context.has_new_lost_logs()
            });
            let ended = cancel_on(self.collect_finished_jobs(), newer)
                .await
                .transpose()?
                .is_none();
            let latest = context.latest.get();
            is_outdated = ended
                || context.has_new_lost_logs()
                || latest.epoch() > map.epoch()
                || self.pending_jobs.contains_key(&Job::Members(MAP_GROUP));
            map = latest;
        }
    }

    /// Recomputes the pending jobs. An audit also checks the membership of groups that the map
    /// shows as settled.
    fn refresh_jobs(&mut self, map: &Map, is_audit: bool) {
        let context = &*self.router.context;
        let mut jobs = Job::all_in(map);
        let is_bootstrapped = |group: &GroupId| map.stage(*group) != Some(Stage::Bootstrapping);
        jobs.extend(
            context
                .groups_with_lost_logs()
                .into_iter()
                .filter(is_bootstrapped)
                .map(Job::Members),
        );
        let is_suspect =
            |group: GroupId| is_audit || self.pending_jobs.contains_key(&Job::Members(group));
        for (group, placement) in map
            .groups()
            .filter(|(_, placement)| placement.stage != Stage::Bootstrapping)
        {
            let status = match group {
                MAP_GROUP => Some(context.map_replica().status()),
                _ if placement.is_settled() && is_suspect(group) && context.leads(group) => {
                    context.replica(group).map(|replica| replica.status())
                }
                _ => None,
            };
            let Some(status) = status else { continue };
            let may_lack_a_log = is_audit && !status.refused_stores.is_empty();
            if may_lack_a_log || !members::steps(map, group, &status.membership).is_empty() {
                jobs.insert(Job::Members(group));
            }
        }
        jobs.retain(|job| {
            map.placement(job.led_by())
                .is_some_and(|led| led.has_replica_on(context.id))
        });
        let due = |job: Job| match (self.pending_jobs.get(&job), job) {
            (Some(due), _) => *due,
            (None, Job::Rebootstrap(_)) => context.after(context.config.founding_timeout),
            (None, _) => Time::ZERO,
        };
        self.pending_jobs = jobs.into_iter().map(|job| (job, due(job))).collect();
        self.last_errors
            .retain(|job, _| self.pending_jobs.contains_key(job));
    }

    /// Starts the due jobs, longest waiting first, so that failing jobs do not starve others.
    fn start_due_jobs(&mut self) {
        let context = &*self.router.context;
        let now = context.clock.now();
        let due = self
            .pending_jobs
            .iter()
            .filter(|(job, due)| **due <= now && !self.running.contains(job));
        let mut due: Vec<(Time, Job)> = due.map(|(job, due)| (*due, *job)).collect();
        // A split that was attempted before has priority: the old group may already have stopped
        // serving the keys to transfer.
        due.sort_unstable_by_key(|&(due, job)| {
            (!matches!(job, Job::Split(_)) || due == Time::ZERO, due, job)
        });
        // The number of jobs that may still start, indexed by `Queue`.
        let mut capacities = [
            context.config.changes_max,
            context.config.changes_max,
            SMALL_JOBS_MAX,
        ];
        for job in &self.running {
            capacities[job.queue() as usize] -= 1;
        }
        for (_, job) in due {
            let capacity = &mut capacities[job.queue() as usize];
            if *capacity > 0 && context.leads(job.led_by()) {
                *capacity -= 1;
                self.running.insert(job);
                self.work.push(
                    job.execute(self.router.clone())
                        .map(move |outcome| (job, outcome))
                        .boxed(),
                );
            }
        }
    }

    /// Waits for a job to end, and then collects all ended jobs, so that one call of `refresh_jobs`
    /// covers them.
    async fn collect_finished_jobs(&mut self) {
        let Some((job, outcome)) = self.work.next().await else {
            return pending().await;
        };
        self.record_outcome(job, outcome);
        while let Some(Some((job, outcome))) = self.work.next().now_or_never() {
            self.record_outcome(job, outcome);
        }
    }

    fn record_outcome(&mut self, job: Job, outcome: Result<(), Error>) {
        let context = &*self.router.context;
        self.running.remove(&job);
        self.pending_jobs
            .entry(job)
            .and_modify(|due| *due = context.after(context.config.probe_timeout / 8));
        if let Err(error) = outcome
            && self.last_errors.insert(job, error.clone()).as_ref() != Some(&error)
        {
            tracing::info!(
                host = context.id.0,
                "the attempt to {job} is repeated: {error}"
            );
        }
    }
}

/// Proposes a step through the local replica of `group`.
async fn take_step(
    context: &HostContext,
    group: GroupId,
    step: ShardStep,
) -> Result<Progress, Error> {
    let step = step_bytes(&step).map_err(Error::unreadable)?;
    context
        .execute(group, EncodedStep(step))
        .await?
        .into_progress()
}
