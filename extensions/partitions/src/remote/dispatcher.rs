//! [`Dispatcher`]: sends a remote client's requests to hosts, retries them, and keeps the client's [`Directory`] current.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use consensus_api::{Clock, ClusterId, GroupId, Payload, Time};
use futures::StreamExt;
use futures::future::{join, join_all};
use futures::stream::FuturesUnordered;

use crate::error::Error;
use crate::map::Map;
use crate::mutation::mutated;
use crate::remote::clock::ClusterClock;
use crate::remote::config::RemoteConfig;
use crate::remote::directory::{Directory, Target};
use crate::remote::protocol::{Addresses, Description, Operation, Request, Response};
use crate::timer::{sleep, sleep_until, unless};

/// The backoff after the second failed attempt. It doubles, up to [`BACKOFF_MAX`]. The first retry is immediate.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The state of a request across its attempts.
pub(crate) struct Attempts {
    pub(crate) deadline: Time,
    timeout: Duration,
    /// The address of each attempt.
    tried: Vec<Arc<str>>,
    /// True if an attempt may have been executed, although its response has not arrived.
    pub(crate) may_have_happened: bool,
}

/// The failure of an attempt before a host's response arrived.
struct Undelivered {
    error: Error,
    /// True if a process has accepted the connection, but has not admitted this client.
    is_handshake_failure: bool,
}

/// The part of a remote client that does not depend on the state machine.
pub(crate) struct Dispatcher {
    pub(crate) config: RemoteConfig,
    pub(crate) clock: Arc<ClusterClock>,
    directory: Mutex<Directory>,
    /// Locked while a request fetches a newer map, so that concurrent requests cause 1 fetch.
    fetching: tokio::sync::Mutex<()>,
}

impl Dispatcher {
    pub(crate) fn new(directory: Directory, clock: Arc<dyn Clock>, config: RemoteConfig) -> Self {
        let clock = Arc::new(ClusterClock::new(clock));
        Self { config, clock, directory: Mutex::new(directory), fetching: tokio::sync::Mutex::default() }
    }

    pub(crate) fn directory(&self) -> MutexGuard<'_, Directory> {
        self.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the generation of the client's map.
    fn generation(&self) -> u32 {
        self.directory().map.generation()
    }

    /// Starts the timeout of a request.
    pub(crate) fn attempts(&self) -> Attempts {
        let RemoteConfig { request_timeout, attempt_timeout, .. } = self.config;
        let deadline = self.clock.now() + request_timeout;
        Attempts { deadline, timeout: attempt_timeout, tried: Vec::new(), may_have_happened: false }
    }

    /// Probes all configured addresses concurrently, until a host responds. Fails at once if all of them reject this client.
    pub(crate) async fn connect(&self) -> Result<(), Error> {
        let deadline = self.clock.now() + self.config.request_timeout;
        loop {
            let seeds = self.directory().unhealthy();
            let probe = |seed| self.probe(seed, deadline.min(self.clock.now() + self.config.attempt_timeout));
            let mut probes: FuturesUnordered<_> = seeds.iter().map(probe).collect();
            let (mut reasons, mut is_rejected) = (Vec::new(), true);
            while let Some(outcome) = probes.next().await {
                let Err(Undelivered { error, is_handshake_failure }) = outcome else { return Ok(()) };
                is_rejected &= is_handshake_failure;
                reasons.push(reason_of(error));
            }
            if is_rejected {
                return Err(Error::refused(reasons.join("; ")));
            }
            sleep_until(&*self.clock, deadline.min(self.clock.now() + BACKOFF_MAX / 2)).await;
            if self.clock.now() >= deadline {
                return Err(Error::unavailable(reasons.join("; ")));
            }
        }
    }

    /// Sends `operation` until a host returns its result or a permanent error, or the request times out. `group` selects the host.
    ///
    /// [`Operation::Command`] is not sent again after an unknown outcome. The error describes only the last attempt; see
    /// [`Attempts::may_have_happened`] for the earlier attempts.
    pub(crate) async fn send(
        &self,
        group: Option<GroupId>,
        operation: Operation,
        attempts: &mut Attempts,
    ) -> Result<Bytes, Error> {
        let mut request = self.request(group, operation)?;
        let mut is_repeatable = !matches!(request.operation, Operation::Command(_));
        is_repeatable |= mutated("remote/unknown-outcome-repeated");
        let mut backoff = Duration::ZERO;
        loop {
            let error = match self.attempt(&request, attempts).await {
                Ok(result) => return Ok(result),
                Err(error @ Error::OutcomeUnknown { .. }) if request.operation.is_command() => {
                    attempts.may_have_happened = true;
                    attempts.may_have_happened &= !mutated("remote/unknown-outcome-forgotten");
                    if !is_repeatable {
                        return Err(error);
                    }
                    error
                }
                Err(error @ (Error::Unavailable { .. } | Error::OutcomeUnknown { .. } | Error::Stopped)) => {
                    Error::unavailable(reason_of(error))
                }
                Err(error) => return Err(error),
            };
            sleep_until(&*self.clock, attempts.deadline.min(self.clock.now() + backoff)).await;
            if self.clock.now() >= attempts.deadline {
                return Err(error);
            }
            backoff = (backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
            request.cluster = self.directory().cluster;
        }
    }

    /// Returns the request for `operation`. Checks the size, because a host closes the connection at an oversized request.
    pub(super) fn request(&self, group: Option<GroupId>, operation: Operation) -> Result<Request, Error> {
        let directory = self.directory();
        if operation.payload_bytes() > directory.payload_bytes_max {
            return Err(Error::too_large(operation.payload_bytes(), directory.payload_bytes_max));
        }
        Ok(Request { cluster: directory.cluster, group, operation })
    }

    /// Sends `request` to the best host once.
    async fn attempt(&self, request: &Request, attempts: &mut Attempts) -> Result<Bytes, Error> {
        let target = self.directory().choose(request.group, &attempts.tried);
        let target =
            target.ok_or_else(|| Error::refused("the client knows no host; configure an address"))?;
        attempts.tried.push(target.address.clone());
        let deadline = attempts.deadline.min(self.clock.now() + attempts.timeout);
        let outcome = self.send_to(&target, request, deadline).await;
        if self.clock.now() >= deadline {
            attempts.timeout = attempts.timeout.saturating_mul(2);
        }
        outcome
    }

    /// Sends `request` to `target` once, and records what the response says about that host.
    pub(super) async fn send_to(
        &self,
        target: &Target,
        request: &Request,
        deadline: Time,
    ) -> Result<Bytes, Error> {
        let response = self.call(target, request, deadline).await;
        let Response { epoch, leader, outcome } = response.map_err(|undelivered| undelivered.error)?;
        if let Some(group) = request.group {
            self.directory().record_leader(group, leader);
        }
        match outcome {
            Err(Error::Apart) => self.fetch_map(target, epoch, deadline).await,
            // The probe also brings the cluster ID of a recovered map.
            Err(Error::Unavailable { .. }) if Map::generation_of(epoch) > self.generation() => {
                self.fetch_map(target, epoch, deadline).await;
            }
            Err(Error::Stopped) => self.directory().record_health(&target.address, false),
            // A timeout may have been the fault of an unavailable partition, and not of this host.
            Ok(_) => self.directory().record_health(&target.address, true),
            _ => {}
        }
        outcome
    }

    /// Fetches the map from `target` unless the client's map has reached `epoch`.
    async fn fetch_map(&self, target: &Target, epoch: u64, deadline: Time) {
        let fetch = async {
            let _fetching = self.fetching.lock().await;
            if self.directory().map.epoch() < epoch {
                // After a failure the caller gets `Apart` again, from another host.
                let _ = self.probe(target, self.clock.now() + self.config.attempt_timeout).await;
            }
        };
        unless(sleep_until(&*self.clock, deadline), fetch).await;
    }

    async fn call(
        &self,
        target: &Target,
        request: &Request,
        deadline: Time,
    ) -> Result<Response, Undelivered> {
        use consensus_api::Error as CallError;
        let response = unless(sleep_until(&*self.clock, deadline), target.connection.call(request)).await;
        let is_handshake_failure = matches!(&response, Some(Err(error)) if error.is_handshake_failure());
        let error = match response {
            Some(Ok(response)) => return Ok(response),
            Some(Err(CallError::Stopped { cause })) => Error::unavailable(&*cause),
            Some(Err(error)) => error.into(),
            None => Error::unknown(format!("{} does not respond", target.address)),
        };
        if !matches!(error, Error::Refused { .. }) {
            self.directory().record_health(&target.address, false);
        }
        Err(Undelivered { error, is_handshake_failure })
    }

    /// Sends a request that a host serves without any partition, and decodes the result.
    async fn ask<T: Payload>(
        &self,
        target: &Target,
        cluster: Option<ClusterId>,
        operation: Operation,
        deadline: Time,
    ) -> Result<T, Undelivered> {
        let request = Request { cluster, group: None, operation };
        let outcome = self.call(target, &request, deadline).await?.outcome;
        outcome.and_then(|result| decode(result, false)).map_err(|error| {
            self.directory().record_health(&target.address, false);
            Undelivered { error, is_handshake_failure: false }
        })
    }

    /// Fetches a host's description, with its map if that map is newer. Success marks the endpoint as healthy.
    async fn probe(&self, target: &Target, deadline: Time) -> Result<(), Undelivered> {
        let (cluster, known_epoch) = {
            let directory = self.directory();
            (directory.cluster, directory.map.epoch())
        };
        let description: Description =
            self.ask(target, cluster, Operation::Describe { known_epoch }, deadline).await?;
        let (host, wall, mut directory) = (description.host, description.wall, self.directory());
        directory.record_description(&target.address, cluster, description);
        self.clock.record(host, wall, &directory.map);
        Ok(())
    }

    /// Keeps the directory current. Never returns.
    pub(crate) async fn refresh(self: Arc<Self>) {
        for round in (0..usize::MAX).cycle() {
            let (known, healthy) = {
                let directory = self.directory();
                (directory.unhealthy(), directory.healthy_at(round))
            };
            let discover = async {
                let Some(healthy) = &healthy else { return };
                self.probe_all(std::slice::from_ref(healthy)).await;
                self.fetch_addresses(healthy).await;
                let mut added = self.directory().unhealthy();
                added.retain(|target| known.iter().all(|other| other.address != target.address));
                self.probe_all(&added).await;
            };
            join(self.probe_all(&known), discover).await;
            sleep(&*self.clock, self.config.refresh_interval).await;
        }
    }

    async fn probe_all(&self, targets: &[Target]) {
        let deadline = self.clock.now() + self.config.attempt_timeout;
        join_all(targets.iter().map(|target| self.probe(target, deadline))).await;
    }

    /// Asks `target` for the addresses of the hosts, if a host of the map has no healthy endpoint.
    async fn fetch_addresses(&self, target: &Target) {
        let (cluster, is_complete) = {
            let directory = self.directory();
            let reachable = directory.reachable_hosts();
            (directory.cluster, directory.map.hosts().all(|host| reachable.contains(&host)))
        };
        let deadline = self.clock.now() + self.config.attempt_timeout;
        if !is_complete
            && let Ok(addresses) =
                self.ask::<Addresses>(target, cluster, Operation::Addresses, deadline).await
        {
            self.directory().record_addresses(&addresses);
        }
    }
}

/// Decodes the result of an operation.
pub(crate) fn decode<T: Payload>(result: Bytes, is_command: bool) -> Result<T, Error> {
    T::decode(result).map_err(|error| {
        let remedy = "build the client and the hosts with the same types";
        Error::undeliverable(is_command, format!("the host's response does not decode ({error}); {remedy}"))
    })
}

/// Returns the cause of an error, without the statement about its effect.
pub(crate) fn reason_of(error: Error) -> String {
    match error {
        Error::Unavailable { reason } | Error::Refused { reason } | Error::OutcomeUnknown { reason } => {
            reason
        }
        Error::Stopped => "the partitions of the host have stopped".to_owned(),
        other => other.to_string(),
    }
}
