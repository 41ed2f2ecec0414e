//! [`Router`]: finds the partition of a request, and a replica that serves it.
//!
//! The router tolerates stale maps: a group that does not serve the keys rejects the request
//! without effect. The router retries only requests that certainly had no effect.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join};
use quorate_consensus_api::{DecodeBudget, GroupId, NodeId, Payload, Time};
use quorate_lock::lock;
use quorate_node::internal::{INTERNAL_COMMAND, NodeInternals};
use quorate_retry::{Backoff, FailureKind, Retry, RetrySafety};

use crate::context::HostContext;
use crate::erased::RequestKind;
use crate::error::Error;
use crate::gossip::fetch_map;
use crate::map::Map;
use crate::map::placement::{Placement, Stage};
use crate::mutation::mutated;
use crate::retry::FailedAttempt;
use crate::routed::{EncodedStep, Request};
use crate::rpc::Order;
use crate::rpc::message::Kind;
use crate::shard::once::RequestId;
use crate::shard::request::{Reply, once_bytes, step_bytes};
use crate::shard::transfer::{Progress, ShardStep};
use crate::slow_replicas::{SlowReplicas, Target};
use crate::timer::{cancel_on, sleep};
use crate::type_check::TypeCheck;

/// The first backoff between two attempts. It doubles, up to a quarter of `probe_timeout`.
const BACKOFF_MIN: Duration = Duration::from_millis(2);

/// The result of sending a request to a group once.
type Attempt<T> = Result<Reply<T>, FailedAttempt>;

/// The sender of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    /// The service in this process, which may send internal commands.
    Service,
    RemoteClient,
}

/// The client side of a host: routes requests to local or remote replicas.
pub(crate) struct Router {
    pub(crate) context: Arc<HostContext>,
    /// Leader hints from other hosts, for groups without a local replica.
    leaders: Mutex<BTreeMap<GroupId, NodeId>>,
    slow: SlowReplicas,
    pub(crate) types: TypeCheck,
    /// Locked while a map is fetched, so that concurrent requests cause one fetch. The value counts
    /// the fetches.
    fetching: tokio::sync::Mutex<usize>,
}

impl Router {
    pub(crate) fn new(context: Arc<HostContext>) -> Self {
        Self {
            types: TypeCheck::new(context.partition_type.client_schema()),
            context,
            leaders: Mutex::default(),
            slow: SlowReplicas::default(),
            fetching: tokio::sync::Mutex::default(),
        }
    }

    /// Executes the encoded request in the partition of its keys, with retries until the request
    /// timeout, or until `deadline_max` if that is earlier.
    pub(crate) async fn route<R: Request>(
        &self,
        sender: Sender,
        bytes: Bytes,
        deadline_max: Time,
    ) -> Result<R::Output, Error> {
        let context = &*self.context;
        let deadline = deadline_max.min(context.after(context.config.request_deadline));
        let backoff = Backoff::new(BACKOFF_MIN, context.config.probe_timeout / 4);
        // A remote client must learn of each attempt that may have taken effect.
        let is_repeatable = R::IS_KEYED && sender == Sender::Service;
        let mut retry = Retry::new(retry_safety(is_repeatable), deadline, backoff);
        loop {
            let map = context.known_map(deadline).await;
            let map = map.map_err(|error| retry.failures.final_error(error))?;
            let failed = match self.attempt::<R>(sender, &map, &bytes, deadline).await {
                Ok(Reply::Done(output)) => return Ok(output),
                Ok(_) => FailedAttempt::without_response(Error::unavailable(
                    "the partition is being bootstrapped, split or restored",
                )),
                Err(failed) => failed,
            };
            // A remote client retries by itself. While this host retried, the client's attempt would
            // time out without the cause.
            if sender == Sender::RemoteClient && failed.kind == FailureKind::Unavailable {
                return Err(failed.error);
            }
            let delay = retry.record(failed.kind, failed.error, context.clock.now())?;
            let waited = self.wait_for_newer(&map, delay, deadline).await;
            waited.map_err(|error| retry.failures.final_error(error))?;
            retry.check_deadline(context.clock.now())?;
        }
    }

    /// Makes an attempt at an exactly-once command. `command` is the encoding of the user's
    /// command.
    ///
    /// [`Error::Apart`] is final: no attempt was or will be applied. Any other error describes only
    /// this attempt. Returns the encoded [`OnceOutcome`](crate::shard::once::OnceOutcome).
    pub(crate) async fn propose_once(&self, id: RequestId, command: &[u8]) -> Result<Bytes, Error> {
        self.route_encoded(
            RequestKind::OnceCommand,
            once_bytes(id, command).map_err(Error::unreadable)?,
        )
        .await
    }

    /// Routes the request of a remote client like [`route`](Self::route), and encodes its output.
    pub(crate) async fn route_encoded(
        &self,
        kind: RequestKind,
        request: Bytes,
    ) -> Result<Bytes, Error> {
        self.context.partition_type.route(self, kind, request).await
    }

    /// Proposes a step to `group` through a local or remote replica.
    pub(crate) async fn send_step(
        &self,
        group: GroupId,
        step: &ShardStep,
    ) -> Result<Progress, Error> {
        let context = &*self.context;
        let bytes = step_bytes(step).map_err(Error::unreadable)?;
        let map = context.latest.get();
        let deadline = context.after(context.config.request_deadline);
        self.send_to_group(&map, group, EncodedStep(bytes.clone()), &bytes, deadline)
            .await?
            .into_progress()
    }

    /// Sends the encoded request to the group that `map` names for its keys, and then to the new
    /// group of a split in progress if necessary.
    async fn attempt<R: Request>(
        &self,
        sender: Sender,
        map: &Map,
        bytes: &Bytes,
        deadline: Time,
    ) -> Attempt<R::Output> {
        if R::IS_KEYED && !self.context.latest.can_inherit() {
            let reason = "idempotency keys need quorate 0.1.4 or later on every host; upgrade and restart all hosts";
            return Err(Error::unavailable(reason).into());
        }
        let budget = DecodeBudget::new(bytes.len());
        let request = R::decode_limited(bytes.clone(), &budget).map_err(Error::unreadable)?;
        let _permit = match sender {
            Sender::Service => None,
            Sender::RemoteClient if request.is_internal_command() => {
                return Err(Error::refused(INTERNAL_COMMAND).into());
            }
            Sender::RemoteClient => {
                // Every host has one replica of the map, so its limit covers all partitions.
                let replica = self.context.map_replica();
                let reserved = replica.reserve_decoded(budget.decoded_bytes());
                Some(reserved.map_err(Error::from)?)
            }
        };
        let partition = request
            .partition(map)
            .ok_or_else(|| Error::refused("the request names no key"))?;
        if !request.is_within(&partition.span) {
            return Err(Error::Apart.into());
        }
        let reply = self
            .send_to_group(map, partition.group, request, bytes, deadline)
            .await?;
        if !matches!(reply, Reply::NotServed) {
            return Ok(reply);
        }
        // The group may have given up the keys in a split that the map shows as in progress.
        let Some(split) = &partition.split else {
            return Ok(reply);
        };
        let Some((lower, upper)) = partition.span.cut(&split.at) else {
            return Ok(reply);
        };
        let request = R::decode(bytes.clone()).map_err(Error::unreadable)?;
        if request.is_within(&upper) {
            // The new group of a split serves as soon as it has the upper half of the range, before
            // the map records that.
            return Box::pin(self.send_to_group(map, split.group, request, bytes, deadline)).await;
        }
        // The old group has stopped serving the upper half, so no group accepts a command for both
        // halves any more.
        if R::IS_COMMAND && !request.is_within(&lower) {
            Err(Error::Apart.into())
        } else {
            Ok(reply)
        }
    }

    /// Tries the replicas of `group` in order, until a replica serves the request. `bytes` is the
    /// encoding of `request`.
    pub(crate) async fn send_to_group<R: Request>(
        &self,
        map: &Map,
        group: GroupId,
        request: R,
        bytes: &Bytes,
        deadline: Time,
    ) -> Attempt<R::Output> {
        let context = &*self.context;
        let placement = map
            .placement(group)
            .filter(|placement| placement.stage != Stage::Bootstrapping);
        let Some(placement) = placement else {
            return Ok(Reply::NotServed);
        };
        // A replica that serves a stale read may lag too far to know that its group has opened.
        let is_stale = !request.needs_leader();
        let should_try_next = move |outcome: &Attempt<R::Output>| match outcome {
            Ok(reply) => is_stale && matches!(reply, Reply::NotServed),
            Err(failed) => matches!(failed.error, Error::Unavailable { .. }),
        };
        let target = move |host| Target {
            group,
            host,
            needs_leader: !is_stale,
        };
        let mut outcome = Ok(Reply::NotServed);
        let began = context.clock.now();
        let is_local_first =
            placement.is_settled_on(context.id) && !self.slow.is_avoided(target(context.id), began);
        if is_local_first {
            outcome = context
                .execute(group, request)
                .await
                .map_err(FailedAttempt::from);
            self.record_attempt(target(context.id), began, outcome.as_ref().err());
            if !should_try_next(&outcome) {
                return outcome;
            }
        }
        let is_avoided = |host| self.slow.is_avoided(target(host), began);
        for host in self.candidate_hosts(group, placement, is_avoided) {
            if is_local_first && host == context.id {
                continue;
            }
            let began = context.clock.now();
            if began >= deadline {
                break;
            }
            let next = Box::pin(self.send_to_host::<R>(host, group, bytes, deadline)).await;
            self.record_attempt(target(host), began, next.as_ref().err());
            if !should_try_next(&next) {
                return next;
            }
            let is_less_informative =
                matches!((&outcome, &next), (Err(known), Err(new)) if new.kind < known.kind);
            if !is_less_informative {
                outcome = next;
            }
        }
        outcome
    }

    /// Records the end of an attempt that started at `began`.
    fn record_attempt(&self, target: Target, began: Time, failed: Option<&FailedAttempt>) {
        if let Some(FailedAttempt { error, .. }) = failed {
            self.slow
                .record_failure(target, error, began, self.context.clock.now());
        }
    }

    /// Returns the hosts to try, best first.
    fn candidate_hosts(
        &self,
        group: GroupId,
        placement: &Placement,
        is_avoided: impl Fn(NodeId) -> bool,
    ) -> Vec<NodeId> {
        let context = &*self.context;
        let leader = context
            .leader_of(group)
            .or_else(|| self.leaders().get(&group).copied());
        let mut hosts: Vec<NodeId> = placement.replicas().collect();
        hosts.sort_by_cached_key(|host| {
            let is_joining = placement.joining().contains(host);
            (
                context.rpc.is_suspected(*host),
                is_avoided(*host),
                is_joining,
                !placement.is_settled_on(*host),
                Some(*host) != leader,
            )
        });
        hosts
    }

    async fn send_to_host<R: Request>(
        &self,
        host: NodeId,
        group: GroupId,
        bytes: &Bytes,
        deadline: Time,
    ) -> Attempt<R::Output> {
        let context = &*self.context;
        if host == context.id {
            let request = R::decode(bytes.clone()).map_err(Error::unreadable)?;
            return Ok(context.execute(group, request).await?);
        }
        let reply = self
            .call_host(host, group, R::IS_COMMAND, R::ORDER, bytes, deadline)
            .await?;
        Reply::decode(reply).map_err(|error| {
            Error::undeliverable(
                R::IS_COMMAND,
                format!("the response of host {host} does not decode: {error}"),
            )
            .into()
        })
    }

    /// Sends a request to another host, and returns the encoded reply. The future is boxed, so that
    /// it is compiled here, and not for each kind of request.
    fn call_host<'a>(
        &'a self,
        host: NodeId,
        group: GroupId,
        is_command: bool,
        order: Order,
        bytes: &'a Bytes,
        deadline: Time,
    ) -> BoxFuture<'a, Result<Bytes, FailedAttempt>> {
        Box::pin(async move {
            let rpc = &self.context.rpc;
            // A command sent to a dead host has an unknown outcome, so probe the host first.
            let to = if let Some(incarnation) = rpc.recent_incarnation(host) {
                incarnation
            } else {
                let (incarnation, _) = rpc
                    .probe(host, group)
                    .await
                    .map_err(FailedAttempt::without_response)?;
                incarnation
            };
            // A check would upset the order of steps, which need none of the service's types.
            if order == Order::Any && !self.types.has_passed(host, to) {
                Box::pin(self.check_types(host, to, group, deadline)).await?;
            }
            let response = if is_command {
                let kind = Kind::Command { group, to };
                rpc.call_with(order, host, kind, bytes.clone(), deadline)
                    .await
            } else {
                let call = rpc.call(host, Kind::Query(group), bytes.clone(), deadline);
                let response = cancel_on(self.wait_until_unreachable(host, group), call).await;
                response.unwrap_or_else(|| {
                    Err(Error::unavailable(format!(
                        "host {host} no longer responds"
                    )))
                })
            };
            let response = response.map_err(FailedAttempt::without_response)?;
            if let Some(leader) = response.leader {
                self.leaders().insert(group, leader);
            }
            Ok(response.outcome?)
        })
    }

    /// Probes `host` at an interval, and returns once a probe fails.
    pub(crate) async fn wait_until_unreachable(&self, host: NodeId, group: GroupId) {
        loop {
            sleep(&*self.context.clock, self.context.config.probe_timeout).await;
            if self.context.rpc.probe(host, group).await.is_err() {
                return;
            }
        }
    }

    /// Backs off until a newer map arrives or `backoff` has passed. This host may be partitioned
    /// from the map's leader, so it also fetches the map from another host.
    fn wait_for_newer<'a>(
        &'a self,
        map: &'a Map,
        backoff: Duration,
        deadline: Time,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let backed_off = join(self.fetch_newer(map), sleep(&*self.context.clock, backoff));
            let newer = self
                .context
                .map_where(deadline, |newer| newer.epoch() > map.epoch());
            cancel_on(backed_off, newer).await.transpose().map(drop)
        })
    }

    /// Asks one other host, in rotation, for a map newer than `map`. Returns at once if a fetch is
    /// in progress.
    async fn fetch_newer(&self, map: &Map) {
        let context = &*self.context;
        let Ok(mut fetches) = self.fetching.try_lock() else {
            return;
        };
        let others: Vec<NodeId> = map
            .hosts()
            .filter(|host| *host != context.id && !context.rpc.is_suspected(*host))
            .collect();
        *fetches = fetches.wrapping_add(1);
        let Some(host) = fetches.checked_rem(others.len()).map(|index| others[index]) else {
            return;
        };
        fetch_map(context, host, map.epoch()).await;
    }

    fn leaders(&self) -> MutexGuard<'_, BTreeMap<GroupId, NodeId>> {
        lock(&self.leaders)
    }
}

/// Groups items by the partitions of their keys, in the order of each group's first item. The
/// halves of a split count as two partitions.
pub(crate) fn group_by_partition<T>(
    map: &Map,
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> &[u8],
) -> Vec<Vec<T>> {
    let mut groups = Vec::<Vec<T>>::new();
    let mut positions = BTreeMap::new();
    for item in items {
        let key = key(&item);
        let group = map
            .partition_of(key)
            .map(|partition| partition.group_after_split(key));
        let position = *positions.entry(group).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

/// Returns the retry safety of a routed request. A partition executes each attempt that reaches it,
/// unless the request `is_repeatable`.
fn retry_safety(is_repeatable: bool) -> RetrySafety {
    if mutated("router/unknown-outcome-repeated") {
        return RetrySafety::Idempotent;
    }
    if is_repeatable {
        return RetrySafety::Idempotent;
    }
    RetrySafety::AtMostOnce
}
