//! [`MailCluster`]: simulated hosts that deliver their events to a [`Receiver`], and clients that
//! send commands with idempotency keys.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use quorate::Raft;
use quorate_consensus_api::health::ProblemKind;
use quorate_consensus_api::{GroupId, NodeId};
use quorate_node::{Delivery, Host, IdempotencyKey, Node};
use quorate_testkit::hosts::{Process, Scenario};
use tempfile::TempDir;

use super::mailbox::{Command, Event, Storage};
use crate::backup::{self, Summary};
use crate::tests::actors::{Actor, all_keys};
use crate::tests::properties::{EVENT_KEYS, EVENTS_DELIVERED, ONCE, Property};
use crate::tests::table::Rows;
use crate::tests::world::{SECOND, Violations, World, short_logs};
use crate::{Error, Key, PartitionsConfig};

/// The time for which a delivery takes.
const DELIVERY: Duration = Duration::from_millis(10);
/// The time in which a cluster must deliver its events. It exceeds two backoffs of a deliverer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A command with an idempotency key, and its first response.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) key: Key,
    pub(super) value: u64,
    pub(super) response: Option<usize>,
}

impl Request {
    pub(super) fn idempotency_key(&self) -> IdempotencyKey {
        IdempotencyKey::new(self.value.to_le_bytes()).unwrap()
    }

    pub(super) fn command(&self) -> Command {
        Command::Append(self.key.clone(), self.value)
    }
}

/// The other systems: the receiver of the events, and the memory of the clients. They outlive a
/// cluster that is restored.
#[derive(Default)]
pub(super) struct Receiver {
    /// Whether each delivery fails after the receiver has seen it.
    pub(super) is_down: bool,
    /// The value whose next delivery does not arrive while `is_holding` is set.
    pub(super) hold_value: Option<u64>,
    pub(super) is_holding: bool,
    /// Number of deliveries that were rejected for their fencing token.
    pub(super) fenced: usize,
    pub(super) requests: Vec<Request>,
    last_value: u64,
    /// The hosts that have started with [`Load::NoDeliverers`].
    booted: BTreeSet<NodeId>,
    accepted: BTreeSet<Event>,
    /// The highest token, and the number of accepted positions, of each key.
    keys: BTreeMap<Key, (u64, usize)>,
    events_by_name: BTreeMap<String, Event>,
    names_by_event: BTreeMap<Event, String>,
    violations: Violations,
}

impl Receiver {
    fn violate(&mut self, property: Property, details: String) {
        self.violations.entry(property).or_insert(details);
    }

    fn receive(&mut self, delivery: Delivery<Event>) -> Result<(), &'static str> {
        let (event, name) = (delivery.event, delivery.idempotency_key);
        let other_event = self.events_by_name.insert(name.clone(), event.clone());
        let other_name = self.names_by_event.insert(event.clone(), name.clone());
        if other_event.as_ref().is_some_and(|it| *it != event)
            || other_name.as_ref().is_some_and(|it| *it != name)
        {
            let details = format!("{event:?} has {name}; before: {other_event:?}, {other_name:?}");
            self.violate(EVENT_KEYS, details);
        }
        let (token, count) = self.keys.entry(event.key.clone()).or_default();
        if delivery.fencing_token < *token {
            self.fenced += 1;
            return Err("the token is old");
        }
        *token = delivery.fencing_token;
        if self.is_down {
            return Err("the receiver is down");
        }
        let is_early = event.position > *count;
        *count = (*count).max(event.position + 1);
        if is_early {
            self.violate(EVENTS_DELIVERED, format!("{event:?} overtakes an event"));
        }
        self.accepted.insert(event);
        Ok(())
    }

    /// Records a new request, and returns its number.
    pub(super) fn request(&mut self, key: Key) -> usize {
        self.last_value += 1;
        self.requests.push(Request {
            key,
            value: self.last_value,
            response: None,
        });
        self.requests.len() - 1
    }

    /// Returns an event of `rows` that has not arrived.
    fn missing(&self, rows: &Rows) -> Option<Event> {
        let mut events = rows.iter().flat_map(|(key, values)| {
            values.iter().enumerate().map(|(position, &value)| Event {
                key: key.clone(),
                position,
                value,
            })
        });
        events.find(|event| !self.accepted.contains(event))
    }
}

/// A [`Receiver`] that the hosts share.
#[derive(Clone, Default)]
pub(super) struct Outside(Arc<Mutex<Receiver>>);

impl Outside {
    pub(super) fn get(&self) -> MutexGuard<'_, Receiver> {
        self.0.lock().unwrap()
    }

    pub(super) async fn deliver(
        self,
        process: Process,
        delivery: Delivery<Event>,
    ) -> Result<(), &'static str> {
        let value = delivery.event.value;
        let is_held = self.get().hold_value.take_if(|it| *it == value).is_some();
        process.sleep(DELIVERY).await;
        while is_held && self.get().is_holding {
            process.sleep(DELIVERY).await;
        }
        self.get().receive(delivery)
    }

    /// Makes an attempt at the request `number`. All its responses must be equal.
    async fn attempt<S: Storage>(&self, actor: &Actor<S>, number: usize) -> Result<(), Error> {
        let request = self.get().requests[number].clone();
        let key = request.idempotency_key();
        let reply = actor.partitions.propose_with_key(&key, request.command());
        let reply = reply.await?;
        let mut receiver = self.get();
        let first = *receiver.requests[number]
            .response
            .get_or_insert(reply.response);
        if first != reply.response || request.response.is_some() && !reply.is_replayed {
            receiver.violate(ONCE, format!("{first}, and then {reply:?}"));
        }
        Ok(())
    }

    /// Sends new requests, retries the requests of all hosts, splits and moves.
    async fn run_client<S: Storage>(self, actor: Actor<S>, hosts: u64) {
        let mut random = actor.process.random("client");
        let keys: Vec<Key> = all_keys().collect();
        while !actor.history().is_over {
            let pause = Duration::from_millis(random.between(1, 600));
            actor.process.sleep(pause).await;
            let key = random.pick(&keys).unwrap().clone();
            let map = actor.partitions.map();
            let group = map.group_of(key.as_ref()).unwrap_or_default();
            let from = map.placement(group).and_then(|it| random.pick(it.hosts()));
            let known = self.get().requests.len() as u64;
            match (random.below(32), from.copied()) {
                _ if actor.fault_state.are_clients_paused() || actor.history().is_over => {}
                (0, _) => {
                    _ = actor
                        .process
                        .timeout(SECOND, actor.partitions.split(key))
                        .await;
                }
                (1, Some(from)) => {
                    let moved =
                        actor
                            .partitions
                            .move_replica(group, from, random.between(1, hosts));
                    actor.process.timeout(SECOND, moved).await;
                }
                (2..4, _) => self.get().is_down = random.below(2) == 0,
                (4..14, _) if known > 0 => {
                    _ = self.attempt(&actor, random.below(known) as usize).await;
                }
                _ => {
                    let number = self.get().request(key);
                    _ = self.attempt(&actor, number).await;
                }
            }
        }
    }
}

/// What runs on the hosts besides their partitions and deliverers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    Nothing,
    Clients,
    /// No load, and each host allows as many idempotency keys as its ID says.
    FewKeys,
    /// Not even the deliverers run, until the hosts restart.
    NoDeliverers,
    /// Host 1 runs the mailbox as a single group, until it restarts.
    SingleGroup,
}

/// A simulated cluster that starts with one range on the hosts 1 to 3.
pub(super) struct MailCluster<S: Storage> {
    pub(super) world: World<S>,
    pub(super) outside: Outside,
    /// The group of [`Load::SingleGroup`].
    pub(super) single: Arc<Mutex<Option<Node<S>>>>,
    _directory: TempDir,
}

impl<S: Storage> MailCluster<S> {
    pub(super) fn new(seed: u64, hosts: u64, load: Load, outside: Outside) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let single = Arc::<Mutex<Option<Node<S>>>>::default();
        let shared = (directory.path().to_owned(), outside.clone(), single.clone());
        let mut world = World::with_program(seed, hosts, move |boot, history, fault_state| {
            let (root, outside, single) = shared.clone();
            async move {
                let open = |host: &Host<(), Raft>| {
                    let path = root.join("single");
                    if load == Load::SingleGroup
                        && host.id() == 1.into()
                        && host.groups().is_empty()
                    {
                        let group = host.group(GroupId(7), [1], S::single(&path));
                        *single.lock().unwrap() = Some(group.start().unwrap());
                    }
                    // Small chunks make a split take many steps.
                    let config = PartitionsConfig::default().piece_bytes_max(120);
                    let builder = S::open(host, &root.join(host.id().to_string()));
                    builder.config(config).hosts(1..=hosts).by_range([""])
                };
                let mut config = short_logs();
                if load == Load::FewKeys {
                    config.idempotency_keys_max = boot.process.id().0 as u32;
                }
                let actor = Actor::start(boot, history, fault_state, config, open).await?;
                if load == Load::NoDeliverers && outside.get().booted.insert(actor.process.id()) {
                    return Ok(actor);
                }
                let (own, receiver) = (actor.clone(), outside.clone());
                tokio::spawn(async move {
                    let deliver = |it| receiver.clone().deliver(own.process.clone(), it);
                    if load != Load::Clients || seed.is_multiple_of(2) {
                        return own.partitions.deliver_outbox(deliver).await;
                    }
                    let deliver_all = |batch: Vec<_>| {
                        assert!((1..=3).contains(&batch.len()));
                        stream::iter(batch).map(Ok).try_for_each(&deliver)
                    };
                    own.partitions.deliver_outbox_batches(3, deliver_all).await
                });
                if load == Load::Clients {
                    tokio::spawn(outside.run_client(actor.clone(), hosts));
                }
                Ok(actor)
            }
        });
        world.run_ok_on(1, async |actor| actor.partitions.ready().await);
        Self {
            world,
            outside,
            single,
            _directory: directory,
        }
    }

    pub(super) fn quiet(seed: u64, hosts: u64) -> Self {
        Self::new(seed, hosts, Load::Nothing, Outside::default())
    }

    /// Appends a new value to each of `keys`, which are letters.
    pub(super) fn write(&mut self, keys: &str) {
        let request = |key| self.outside.get().request(vec![key].into());
        let numbers = keys.bytes().map(request).collect();
        self.attempt(numbers);
    }

    /// Repeats all requests.
    pub(super) fn retry_all(&mut self) {
        let count = self.outside.get().requests.len();
        self.attempt((0..count).collect());
    }

    fn attempt(&mut self, numbers: Vec<usize>) {
        let outside = self.outside.clone();
        self.on_last_host(async move |actor| {
            for number in numbers {
                outside.attempt(&actor, number).await?;
            }
            Ok(())
        });
    }

    /// Runs `work` on the host with the highest ID, which has no replica at first if there are four.
    pub(super) fn on_last_host<T, F>(
        &mut self,
        work: impl FnOnce(Actor<S>) -> F + Send + 'static,
    ) -> T
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let host = self.world.sim.nodes().len() as u64;
        self.world.run_ok_on(host, work)
    }

    pub(super) fn split(&mut self, at: &'static str) {
        self.on_last_host(async move |actor| actor.partitions.split(at).await);
    }

    /// Returns whether the split at `at` is abandoned.
    pub(super) fn is_abandoned(&mut self, at: &'static str) -> bool {
        self.on_last_host(async move |actor| match actor.partitions.split(at).await {
            Err(Error::Refused { reason }) if reason.contains("abandoned") => Ok(true),
            other => other.map(|()| false),
        })
    }

    /// Returns the text of the health problem of a stuck outbox, if there is one.
    pub(super) fn stuck_outbox(&mut self) -> Option<String> {
        self.on_last_host(async |actor| {
            let health = actor.partitions.context().map_replica().health().await;
            let mut problems = health.problems.into_iter();
            let stuck = problems.find(|problem| problem.kind == ProblemKind::OutboxStuck);
            Ok(stuck.map(|problem| format!("{problem:?}")))
        })
    }

    /// Cuts the power of all hosts, and starts them again.
    pub(super) fn restart_all(&mut self) {
        let sim = &mut self.world.sim;
        sim.crash_all();
        sim.nodes().into_iter().for_each(|host| sim.start(host));
        sim.run_for(4 * SECOND);
    }

    pub(super) fn back_up(&mut self) -> Vec<u8> {
        self.on_last_host(async |actor| {
            let mut bytes = Vec::new();
            actor.partitions.backup(&mut bytes).await.unwrap();
            Ok(bytes)
        })
    }

    pub(super) fn restore(&mut self, backup: &[u8]) -> Result<Summary, backup::Error> {
        let backup = Cursor::new(backup.to_vec());
        self.on_last_host(async |actor| Ok(actor.partitions.restore(backup).await))
    }

    pub(super) fn rows(&mut self) -> Rows {
        self.on_last_host(async |actor| actor.scan().await)
    }

    /// Lets the receiver work, and waits until it has the events of all values.
    pub(super) fn drain(&mut self) {
        self.outside.get().is_down = false;
        let rows = self.rows();
        let outside = self.outside.clone();
        let missing = || outside.get().missing(&rows);
        self.world.run_until(DRAIN_TIMEOUT, |_| missing().is_none());
        if let Some(event) = missing() {
            let details = format!("{event:?} does not arrive");
            outside.get().violate(EVENTS_DELIVERED, details);
        }
        // Lets the acknowledgements commit.
        self.world.sim.run_for(SECOND);
    }

    /// Returns the violations that the receiver has seen so far.
    pub(super) fn violations(&self) -> Violations {
        self.outside.get().violations.clone()
    }

    /// Repeats all requests, delivers all events, and returns the violations.
    pub(super) fn finish(&mut self) -> Violations {
        self.retry_all();
        self.drain();
        let rows = self.rows();
        let mut receiver = self.outside.get();
        for request in receiver.requests.clone() {
            let values = rows.get(&request.key).into_iter().flatten();
            let count = values.filter(|value| **value == request.value).count();
            if count != 1 {
                let details = format!("value {} is applied {count} times", request.value);
                receiver.violate(ONCE, details);
            }
        }
        let mut violations = self.world.history().violations();
        violations.extend(receiver.violations.clone());
        violations
    }
}
