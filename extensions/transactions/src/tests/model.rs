//! [`Model`]: fake partitions without consensus. Like real partitions they lag, split, stall, and
//! leave routers with stale maps. Runs on the model are fast, so tests can try many seeds.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, pending};
use quorate_consensus_api::{
    ApplyContext, GroupId, Index, LogTime, NodeId, Queryable, StateMachine, Time,
};
use quorate_partitions::{Error, KeyRange, Partition, Span, stable_hash};
use quorate_testkit::Random;
use quorate_testkit::hosts::{Process, WALL_START};

use crate::Tablet;
use crate::protocol::{Answer, Command, Query, Reply};
use crate::route::{Freshness, Route};

/// Maximum number of earlier states that a stale read may see. `LAG_TIME_MAX` limits their age.
const LAG_MAX: usize = 6;
const LAG_TIME_MAX: Duration = Duration::from_millis(60);

#[derive(Default)]
struct Group {
    tablet: Tablet,
    /// Earlier states, each with the time at which it was replaced.
    earlier: VecDeque<(Duration, Tablet)>,
    stalled_until: Duration,
    /// If true, commands never get a response.
    is_silent: bool,
    /// Lead of the group's log time over the true time.
    ahead_ms: u64,
    /// The key at which routers already treat the group as split.
    announced_split: Option<Bytes>,
}

/// The groups, by the first key of each.
#[derive(Clone)]
pub(super) struct Model(Arc<Mutex<BTreeMap<Bytes, Group>>>);

impl Model {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(
            [(Bytes::new(), Group::default())].into(),
        )))
    }

    pub(super) fn split(&self, at: &[u8]) {
        let start = self.start_of(at);
        let mut groups = self.0.lock().unwrap();
        if *start != *at {
            let lower = groups.get_mut(&start).unwrap();
            let tablet = lower.tablet.split_off(at);
            let earlier = lower.earlier.clone();
            let upper = Group {
                tablet,
                earlier,
                announced_split: None,
                ..*lower
            };
            groups.insert(Bytes::copy_from_slice(at), upper);
        }
    }

    /// Announces a split to the routers without ever performing it.
    pub(super) fn begin_split(&self, at: &[u8]) {
        let start = self.start_of(at);
        self.0
            .lock()
            .unwrap()
            .get_mut(&start)
            .unwrap()
            .announced_split = Some(Bytes::copy_from_slice(at));
    }

    /// Makes the group of `key` leaderless until `until`.
    pub(super) fn stall(&self, key: &[u8], until: Duration) {
        let start = self.start_of(key);
        self.0
            .lock()
            .unwrap()
            .get_mut(&start)
            .unwrap()
            .stalled_until = until;
    }

    pub(super) fn set_silent(&self, key: &[u8], is_silent: bool) {
        let start = self.start_of(key);
        self.0.lock().unwrap().get_mut(&start).unwrap().is_silent = is_silent;
    }

    pub(super) fn set_log_ahead(&self, key: &[u8], ahead_ms: u64) {
        let start = self.start_of(key);
        self.0.lock().unwrap().get_mut(&start).unwrap().ahead_ms = ahead_ms;
    }

    /// Returns the current state of each group.
    pub(super) fn tablets(&self) -> Vec<Tablet> {
        self.0
            .lock()
            .unwrap()
            .values()
            .map(|group| group.tablet.clone())
            .collect()
    }

    fn starts(&self) -> Vec<Bytes> {
        self.0.lock().unwrap().keys().cloned().collect()
    }

    fn start_of(&self, key: &[u8]) -> Bytes {
        self.0
            .lock()
            .unwrap()
            .keys()
            .rfind(|start| ***start <= *key)
            .unwrap()
            .clone()
    }

    pub(super) fn route(&self, process: &Process) -> ModelRoute {
        let map = Mutex::new(self.starts());
        let random = Mutex::new(process.random("route"));
        ModelRoute {
            model: self.clone(),
            host: process.id(),
            process: process.clone(),
            map,
            random,
        }
    }
}

pub(super) struct ModelRoute {
    model: Model,
    host: NodeId,
    process: Process,
    /// The first keys of the groups. Refreshed only after a routing error.
    map: Mutex<Vec<Bytes>>,
    random: Mutex<Random>,
}

impl ModelRoute {
    /// Makes the route report `host` as its host.
    pub(super) fn on_host(self, host: NodeId) -> Self {
        Self { host, ..self }
    }

    fn below(&self, end: u64) -> u64 {
        self.random.lock().unwrap().below(end)
    }

    async fn simulate_latency(&self) {
        let delay_max_us = if self.below(10) == 0 { 20_000 } else { 2_000 };
        self.process
            .sleep(Duration::from_micros(self.below(delay_max_us)))
            .await;
    }

    fn with_group<T>(
        &self,
        keys: &[Bytes],
        needs_leader: bool,
        work: impl FnOnce(&mut Group) -> T,
    ) -> Result<T, Error> {
        let start = self.model.start_of(&keys[0]);
        if keys.iter().any(|key| self.model.start_of(key) != start) {
            *self.map.lock().unwrap() = self.model.starts();
            return Err(Error::Apart);
        }
        let mut groups = self.model.0.lock().unwrap();
        let group = groups.get_mut(&start).unwrap();
        if needs_leader && self.process.now() < group.stalled_until {
            return Err(Error::Unavailable {
                reason: "no leader".into(),
            });
        }
        Ok(work(group))
    }
}

impl Route for ModelRoute {
    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        Some(GroupId(
            stable_hash(&self.span_of(key)?.range()?.start.0) as u32
        ))
    }

    fn span_of(&self, key: &[u8]) -> Option<Span> {
        let mut cuts = self.map.lock().unwrap().clone();
        cuts.extend(
            self.model
                .0
                .lock()
                .unwrap()
                .values()
                .filter_map(|group| group.announced_split.clone()),
        );
        let start = cuts
            .iter()
            .filter(|cut| ***cut <= *key)
            .max()?
            .clone()
            .into();
        let end = cuts
            .into_iter()
            .filter(|cut| **cut > *key)
            .min()
            .map(Into::into);
        Some(Span::Range(KeyRange { start, end }))
    }

    fn hosted(&self) -> Option<(NodeId, Vec<Bytes>)> {
        Some((self.host, self.model.starts()))
    }

    fn led(&self) -> Vec<Bytes> {
        let groups = self.model.0.lock().unwrap();
        let assigned = groups
            .iter()
            .skip(self.process.id().0 as usize - 1)
            .step_by(4);
        assigned
            .filter(|(_, group)| group.stalled_until <= self.process.now())
            .map(|(start, _)| start.clone())
            .collect()
    }

    fn propose(&self, command: Command, _: Time) -> BoxFuture<'_, Result<Reply, Error>> {
        async move {
            self.simulate_latency().await;
            let keys = command.keys().cloned().collect::<Vec<_>>();
            let now = self.process.now();
            if self.with_group(&keys, false, |group| group.is_silent) == Ok(true) {
                return pending().await;
            }
            let time_ms = WALL_START.0 + now.as_millis() as u64 - self.below(5);
            let reply = self.with_group(&keys, true, |group| {
                group.earlier.truncate(LAG_MAX - 1);
                group.earlier.push_front((now, group.tablet.clone()));
                let time = LogTime(time_ms + group.ahead_ms);
                group.tablet.apply(
                    ApplyContext {
                        index: Index(1),
                        offset: 0,
                        time,
                    },
                    command,
                )
            });
            self.simulate_latency().await;
            reply
        }
        .boxed()
    }

    fn query(
        &self,
        query: Query,
        freshness: Freshness,
        _: Time,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        async move {
            let is_linearizable = freshness == Freshness::Linearizable;
            if is_linearizable || self.below(4) == 0 {
                self.simulate_latency().await;
            }
            let lag = if is_linearizable {
                LAG_MAX
            } else {
                self.below(3 * LAG_MAX as u64) as usize
            };
            self.with_group(
                &query.keys().cloned().collect::<Vec<_>>(),
                is_linearizable,
                |group| {
                    let earlier = group
                        .earlier
                        .get(lag)
                        .filter(|(until, _)| self.process.now() < *until + LAG_TIME_MAX);
                    earlier
                        .map_or(&group.tablet, |(_, tablet)| tablet)
                        .query(query.clone())
                },
            )
        }
        .boxed()
    }
}
