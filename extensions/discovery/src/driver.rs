//! [`Driver`]: runs the [`Agent`] with a UDP socket, the state file and a clock.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::ClusterId;
use quorate_consensus_api::health::{Condition, ProblemKind};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};

use crate::agent::Agent;
use crate::assignment::Assignment;
use crate::datagram::{BYTES_MAX, Cipher, JoinOutcome, JoinRequest};
use crate::diagnosis::{self, Debounce, SeedName};
use crate::error::DiscoveryError;
use crate::machine::{Machine, MachineId};
use crate::presence::Presence;
use crate::profile::Departure;
use crate::state_file::{State, StateFile};

/// A message from another task to the driver.
#[derive(Debug)]
pub(crate) enum Command {
    /// Reports the resolved addresses of a seed.
    Seed {
        seed: usize,
        addresses: Vec<SocketAddr>,
    },
    /// Reports that a seed has only addresses of another IP version.
    OtherIpVersion { seed: usize },
    /// Reports what this machine's advertised address resolves to.
    Endpoint(SocketAddr),
    /// Reports the local node's label `zone`.
    Zone(String),
    /// Announces that the process is about to exit.
    Depart(Departure),
    /// Registers the channel on which the local node's autopilot receives join requests.
    Follow(mpsc::Sender<(SocketAddr, JoinRequest)>),
    /// Sends the autopilot's response to a join request.
    Respond {
        to: SocketAddr,
        machine: MachineId,
        outcome: JoinOutcome,
    },
    /// Reports the node's membership state, whether the node is connected to a quorum of voters,
    /// and its cluster ID.
    Presence {
        presence: Presence,
        reaches_quorum: bool,
        cluster_id: Option<ClusterId>,
    },
    /// Reports that the node has removed itself. The driver replies after notifying the other
    /// machines.
    Leave(oneshot::Sender<()>),
    /// Requests this machine's assignment, with the currently known addresses.
    Assignment(oneshot::Sender<Option<Assignment>>),
    /// Ends the driver, which frees its port and its file.
    Close,
}

/// Whether the machine has an assignment, or the error that stopped discovery.
pub(crate) type AssignmentState = Result<bool, DiscoveryError>;

/// Interval at which warnings are repeated and a failed save is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time after the start at which the first warnings are logged.
const FIRST_WARNING: Duration = Duration::from_secs(5);
/// Minimum interval between updates of the published machine list.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);

/// The task that performs all I/O for the [`Agent`].
pub(crate) struct Driver {
    agent: Agent,
    socket: UdpSocket,
    cipher: Cipher,
    file: Arc<StateFile>,
    /// The state that `file` holds.
    saved: State,
    /// The time and the error of the last save, if it failed.
    save_failure: Option<(Instant, DiscoveryError)>,
    seeds: Vec<SeedName>,
    /// Holds back each fault until the fault has lasted for some seconds.
    debounce: Debounce,
    /// The lasting faults, for the node's health checks.
    pub(crate) conditions: watch::Sender<Vec<Condition>>,
    /// The reason why the machine is not a member yet, with the remedy.
    pub(crate) waiting_for: watch::Sender<Option<String>>,
    pub(crate) assigned: watch::Sender<AssignmentState>,
    /// Follows `socket` and `file`, because `Discovery::close` waits until this sender is dropped.
    pub(crate) machines: watch::Sender<Vec<Machine>>,
    /// The channel for join requests to the local node's autopilot.
    join_requests: Option<mpsc::Sender<(SocketAddr, JoinRequest)>>,
    /// Whether the node has removed itself. Later reports of its presence are ignored.
    has_left: bool,
    is_closed: bool,
    /// The source and the time of the last datagram that could not be decrypted.
    rejected: Option<(SocketAddr, Instant)>,
    /// The start of the driver. The agent's times count from it.
    began: Instant,
}

impl Driver {
    /// Creates a driver. The agent's state must already be saved in `file`.
    pub(crate) fn new(
        agent: Agent,
        socket: UdpSocket,
        cipher: Cipher,
        file: StateFile,
        seeds: &[String],
    ) -> Self {
        let seed = |name: &String| SeedName {
            name: name.clone(),
            has_other_ip_version: false,
        };
        Self {
            saved: agent.state().clone(),
            assigned: watch::Sender::new(Ok(agent.is_assigned())),
            machines: watch::Sender::new(agent.gossip().machines()),
            agent,
            socket,
            cipher,
            file: Arc::new(file),
            save_failure: None,
            seeds: seeds.iter().map(seed).collect(),
            debounce: Debounce::default(),
            conditions: watch::Sender::default(),
            waiting_for: watch::Sender::default(),
            join_requests: None,
            has_left: false,
            is_closed: false,
            rejected: None,
            began: Instant::now(),
        }
    }

    pub(crate) async fn run(mut self, mut commands: mpsc::Receiver<Command>, cluster: String) {
        let mut buffer = vec![0; BYTES_MAX];
        let mut warn_at = self.began + FIRST_WARNING;
        let mut published = self.began;
        let mut published_version = self.agent.gossip().me().version;
        while !self.is_closed {
            if let Err(error) = self.save().await {
                self.assigned.send_modify(|assigned| *assigned = Err(error));
                return;
            }
            self.send().await;
            // A change of this machine is published before the next command, so `machines` never
            // contradicts `assignment`.
            let version = self.agent.gossip().me().version;
            if version != published_version || published.elapsed() >= PUBLISH_INTERVAL {
                published = Instant::now();
                published_version = version;
                self.publish();
                #[cfg(feature = "metrics")]
                crate::gauges::record(&cluster, &self.machines.borrow());
            }
            if Instant::now() >= warn_at {
                warn_at = Instant::now() + RETRY_INTERVAL;
                self.log_warnings(&cluster);
            }
            tokio::select! {
                received = self.socket.recv_from(&mut buffer) => match received {
                    Ok((len, from)) => self.receive(from, &buffer[..len]),
                    // The error reports that an earlier datagram was refused.
                    Err(_) => sleep(Duration::from_millis(1)).await,
                },
                () = sleep_until(self.began + self.agent.wakes_at()) => self.agent.advance(self.began.elapsed()),
                command = commands.recv() => match command {
                    Some(command) => self.execute(command).await,
                    None => return,
                },
            }
        }
    }

    /// Updates the machines, the wait reason and the health conditions that other tasks watch.
    fn publish(&mut self) {
        self.machines.send_replace(self.agent.gossip().machines());
        self.waiting_for.send_replace(diagnosis::waiting_for(
            &self.agent,
            &self.seeds,
            self.rejected_sender(),
        ));
        let mut conditions = diagnosis::conditions(&self.agent, &self.seeds);
        if let Some((_, error)) = &self.save_failure {
            let cause = format!("the addresses of the members are not saved: {error}");
            conditions
                .push(Condition::warning(ProblemKind::Discovery, cause, "").subject("state file"));
        }
        self.conditions
            .send_replace(self.debounce.lasting(self.began.elapsed(), conditions));
    }

    /// Returns the source of a recent datagram that could not be decrypted.
    fn rejected_sender(&self) -> Option<SocketAddr> {
        self.rejected
            .filter(|(_, at)| at.elapsed() < RETRY_INTERVAL)
            .map(|(from, _)| from)
    }

    fn receive(&mut self, from: SocketAddr, ciphertext: &[u8]) {
        // A socket bound to `[::]` reports IPv4 senders as IPv4-mapped IPv6 addresses.
        let from = if from.ip().to_canonical().is_ipv4() {
            (from.ip().to_canonical(), from.port()).into()
        } else {
            from
        };
        match self.cipher.decrypt(from, ciphertext) {
            Some(datagram) => self.agent.receive(self.began.elapsed(), from, datagram),
            None => self.rejected = Some((from, Instant::now())),
        }
    }

    async fn execute(&mut self, command: Command) {
        match command {
            Command::Seed { seed, addresses } => self.agent.resolve_seed(seed, addresses),
            Command::OtherIpVersion { seed } => {
                if let Some(seed) = self.seeds.get_mut(seed) {
                    seed.has_other_ip_version = true;
                }
            }
            Command::Endpoint(endpoint) => self.agent.set_endpoint(endpoint),
            Command::Zone(zone) => self.agent.set_default_zone(zone),
            Command::Depart(departure) => self.agent.announce_departure(departure),
            Command::Follow(join_requests) => self.join_requests = Some(join_requests),
            Command::Respond {
                to,
                machine,
                outcome,
            } => self.agent.respond(to, machine, outcome),
            Command::Presence { .. } if self.has_left => {}
            Command::Presence {
                presence,
                reaches_quorum,
                cluster_id,
            } => {
                if let Some(id) = cluster_id {
                    self.agent.set_cluster_id(self.began.elapsed(), id);
                }
                self.agent.set_presence(presence);
                if reaches_quorum {
                    self.agent.supersede_clone();
                }
            }
            Command::Leave(done) => {
                self.has_left = true;
                self.agent.set_presence(Presence::Left);
                self.send().await;
                self.publish();
                let _ = done.send(());
            }
            Command::Assignment(reply) => drop(reply.send(self.agent.assignment())),
            Command::Close => self.is_closed = true,
        }
    }

    fn log_warnings(&self, cluster: &str) {
        if let Some(reason) = &*self.waiting_for.borrow() {
            tracing::warn!("this machine is waiting to join cluster {cluster}: {reason}");
        }
        if let Some(from) = self.rejected_sender() {
            tracing::warn!(
                "gossip from {from} is refused: give that machine the cluster name {cluster} and the same secret, or other seeds"
            );
        }
    }

    /// Saves the state if it has changed. Votes and the assignment must be durable before they are
    /// used. Later changes affect only addresses, so an assigned machine continues if saving fails,
    /// for example on a full disk.
    async fn save(&mut self) -> Result<(), DiscoveryError> {
        if *self.agent.state() == self.saved {
            self.save_failure = None;
            return Ok(());
        }
        if self
            .save_failure
            .as_ref()
            .is_some_and(|(at, _)| at.elapsed() < RETRY_INTERVAL)
        {
            return Ok(());
        }
        let file = self.file.clone();
        let state = self.agent.state().clone();
        let saved = spawn_blocking(move || file.save(&state)).await;
        match saved.map_err(std::io::Error::other).and_then(|saved| saved) {
            Ok(()) => {
                self.saved = self.agent.state().clone();
                self.save_failure = None;
                self.assigned
                    .send_modify(|assigned| *assigned = Ok(self.agent.is_assigned()));
            }
            Err(error) => {
                let error = DiscoveryError::of_file(self.file.path(), &error);
                if *self.assigned.borrow() != Ok(true) {
                    return Err(error);
                }
                self.save_failure = Some((Instant::now(), error));
            }
        }
        Ok(())
    }

    /// Passes the received join requests to the autopilot, and sends the agent's datagrams.
    async fn send(&mut self) {
        for (from, request) in self.agent.take_requests() {
            let machine = request.machine;
            let is_queued = match &self.join_requests {
                Some(join_requests) => join_requests.try_send((from, request)).is_ok(),
                None => false,
            };
            if !is_queued {
                let reason = "the contacted member is not ready".to_owned();
                self.agent
                    .respond(from, machine, JoinOutcome::NotYet(reason));
            }
        }
        for (to, datagram) in self.agent.take_outbox() {
            for ciphertext in self.cipher.encrypt(to, &datagram) {
                // Errors are ignored, because the protocols retransmit.
                let _ = self.socket.send_to(&ciphertext, to).await;
            }
        }
    }
}
