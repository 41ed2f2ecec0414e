//! [`Dispatcher`]: sends a remote client's requests to hosts, retries them, and keeps the client's
//! [`Directory`] current.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{join, join_all};
use futures::stream::FuturesUnordered;
use quorate_client::ClientSchema;
use quorate_consensus_api::{Clock, ClusterId, GroupId, Payload, Time};
use quorate_lock::lock;
use quorate_retry::{Backoff, FailureKind, Retry, RetrySafety};

use crate::error::Error;
use crate::map::Map;
use crate::mutation::mutated;
use crate::remote::clock::ClusterClock;
use crate::remote::config::RemoteConfig;
use crate::remote::directory::{Directory, Target};
use crate::remote::protocol::{Addresses, Description, Operation, Request, Response};
use crate::retry::{FailedAttempt, reason_of};
use crate::timer::{cancel_on, sleep, sleep_until};

/// The backoff of a request, from its second failed attempt on. The first retry is immediate.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));
/// The backoff while the client connects, after all configured addresses have failed.
const CONNECT_BACKOFF: Backoff = Backoff::constant(Duration::from_millis(250));

/// The state of a request across its attempts.
pub(crate) struct Attempts {
    pub(crate) retry: Retry<Error>,
    /// The timeout of the next attempt.
    timeout: Duration,
    /// The address of each attempt.
    tried: Vec<Arc<str>>,
}

/// The part of a remote client that does not depend on the state machine.
pub(crate) struct Dispatcher {
    pub(crate) config: RemoteConfig,
    pub(crate) clock: Arc<ClusterClock>,
    directory: Mutex<Directory>,
    /// Locked while a request fetches a newer map, so that concurrent requests cause one fetch.
    fetching: tokio::sync::Mutex<()>,
}

impl Dispatcher {
    pub(crate) fn new(directory: Directory, clock: Arc<dyn Clock>, config: RemoteConfig) -> Self {
        let clock = Arc::new(ClusterClock::new(clock));
        Self {
            config,
            clock,
            directory: Mutex::new(directory),
            fetching: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn directory(&self) -> MutexGuard<'_, Directory> {
        lock(&self.directory)
    }

    /// Returns the generation of the client's map.
    fn generation(&self) -> u32 {
        self.directory().map.generation()
    }

    /// Starts the timeout of a request for `operation`, which ends by `deadline_max`.
    pub(crate) fn attempts(&self, operation: &Operation, deadline_max: Time) -> Attempts {
        let deadline = deadline_max.min(self.clock.now() + self.config.request_timeout);
        let retry = Retry::new(retry_safety(operation), deadline, BACKOFF).first_retry_immediate();
        Attempts {
            retry,
            timeout: self.config.attempt_timeout,
            tried: Vec::new(),
        }
    }

    /// Probes all configured addresses concurrently, until a host responds. Fails at once if all of
    /// them reject this client.
    pub(crate) async fn connect(&self) -> Result<(), Error> {
        let deadline = self.clock.now() + self.config.request_timeout;
        let mut retry = Retry::new(RetrySafety::ReadOnly, deadline, CONNECT_BACKOFF);
        loop {
            let seeds = self.directory().unhealthy();
            let probe = |seed| {
                self.probe(
                    seed,
                    deadline.min(self.clock.now() + self.config.attempt_timeout),
                )
            };
            let mut probes: FuturesUnordered<_> = seeds.iter().map(probe).collect();
            let mut reasons = Vec::new();
            let mut is_rejected = true;
            while let Some(outcome) = probes.next().await {
                let Err(FailedAttempt { kind, error }) = outcome else {
                    return Ok(());
                };
                is_rejected &= kind == FailureKind::HandshakeFailed;
                reasons.push(reason_of(error));
            }
            let reason = reasons.join("; ");
            if is_rejected {
                return Err(Error::refused(reason));
            }
            self.back_off(
                &mut retry,
                FailureKind::Unavailable,
                Error::unavailable(reason),
            )
            .await?;
        }
    }

    /// Checks the types of this client against those of a host.
    pub(crate) async fn check_schema(&self, schema: &ClientSchema) -> Result<(), Error> {
        let mut attempts = self.attempts(&Operation::Schema, Time::MAX);
        match self.send(None, Operation::Schema, &mut attempts).await {
            Ok(of_host) => Ok(schema.check(&of_host)?),
            Err(Error::Refused { .. }) => Ok(()), // a host of release 0.1.3
            Err(error) => Err(error),
        }
    }

    /// Sends `operation` until a host returns its result or a permanent error, or the request times
    /// out. `group` selects the host. The error accounts for all of `attempts`.
    pub(crate) async fn send(
        &self,
        group: Option<GroupId>,
        operation: Operation,
        attempts: &mut Attempts,
    ) -> Result<Bytes, Error> {
        let mut request = self.request(group, operation)?;
        let is_read_only = attempts.retry.failures.safety() == RetrySafety::ReadOnly;
        loop {
            let FailedAttempt { kind, error } = match self.attempt(&request, attempts).await {
                Ok(result) => return Ok(result),
                Err(failed) => failed,
            };
            let error = match error {
                // This holds for all attempts: the partition of the first key has no record of the
                // command, and no partition accepts the command any more.
                Error::Apart => return Err(error),
                Error::Stopped => Error::unavailable(reason_of(error)),
                Error::OutcomeUnknown { reason } if is_read_only => Error::unavailable(reason),
                error => error,
            };
            self.back_off(&mut attempts.retry, kind, error).await?;
            request.cluster = self.directory().cluster;
        }
    }

    /// Records a failed attempt, and waits until the next attempt is due. Returns the error of the
    /// request if there is no next attempt.
    async fn back_off(
        &self,
        retry: &mut Retry<Error>,
        kind: FailureKind,
        error: Error,
    ) -> Result<(), Error> {
        let delay = retry.record(kind, error, self.clock.now())?;
        sleep(&*self.clock, delay).await;
        retry.check_deadline(self.clock.now())
    }

    /// Returns the request for `operation`. Checks the size, because a host of release 0.1.3 closes
    /// the connection at an oversized request.
    pub(super) fn request(
        &self,
        group: Option<GroupId>,
        operation: Operation,
    ) -> Result<Request, Error> {
        let directory = self.directory();
        if operation.payload_bytes() > directory.payload_bytes_max {
            return Err(Error::too_large(
                operation.payload_bytes(),
                directory.payload_bytes_max,
            ));
        }
        Ok(Request {
            cluster: directory.cluster,
            group,
            operation,
        })
    }

    /// Sends `request` to the best host once.
    async fn attempt(
        &self,
        request: &Request,
        attempts: &mut Attempts,
    ) -> Result<Bytes, FailedAttempt> {
        let target = self.directory().choose(request.group, &attempts.tried);
        let target = target
            .ok_or_else(|| Error::refused("the client knows no host; configure an address"))?;
        attempts.tried.push(target.address.clone());
        let deadline = attempts
            .retry
            .deadline()
            .min(self.clock.now() + attempts.timeout);
        let outcome = self.send_to(&target, request, deadline).await;
        if self.clock.now() >= deadline {
            let timeouts = Backoff::new(self.config.attempt_timeout, Duration::MAX);
            attempts.timeout = timeouts.after(attempts.timeout);
        }
        outcome
    }

    /// Sends `request` to `target` once, and records what the response says about that host.
    pub(super) async fn send_to(
        &self,
        target: &Target,
        request: &Request,
        deadline: Time,
    ) -> Result<Bytes, FailedAttempt> {
        let Response {
            epoch,
            leader,
            outcome,
        } = self.call(target, request, deadline).await?;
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
        outcome.map_err(FailedAttempt::of_remote_host)
    }

    /// Fetches the map from `target` unless the client's map has reached `epoch`.
    async fn fetch_map(&self, target: &Target, epoch: u64, deadline: Time) {
        let fetch = async {
            let _fetching = self.fetching.lock().await;
            if self.directory().map.epoch() < epoch {
                // After a failure the caller gets `Apart` again, from another host.
                let _ = self
                    .probe(target, self.clock.now() + self.config.attempt_timeout)
                    .await;
            }
        };
        cancel_on(sleep_until(&*self.clock, deadline), fetch).await;
    }

    /// Sends `request` to `target`, and waits for the response until `deadline`.
    async fn call(
        &self,
        target: &Target,
        request: &Request,
        deadline: Time,
    ) -> Result<Response, FailedAttempt> {
        use quorate_consensus_api::Error as CallError;
        let response = cancel_on(
            sleep_until(&*self.clock, deadline),
            target.connection.call(request),
        )
        .await;
        let failed = match response {
            Some(Ok(response)) => return Ok(response),
            Some(Err(error)) => {
                let kind = FailureKind::of(&error);
                let error = match error {
                    CallError::Stopped { cause } => Error::unavailable(cause.to_string()),
                    other => other.into(),
                };
                FailedAttempt { kind, error }
            }
            None => Error::unknown(format!("{} does not respond", target.address)).into(),
        };
        if failed.kind != FailureKind::Permanent {
            self.directory().record_health(&target.address, false);
        }
        Err(failed)
    }

    /// Sends a request that a host serves without any partition, and decodes the result.
    async fn ask<T: Payload>(
        &self,
        target: &Target,
        cluster: Option<ClusterId>,
        operation: Operation,
        deadline: Time,
    ) -> Result<T, FailedAttempt> {
        let request = Request {
            cluster,
            group: None,
            operation,
        };
        let outcome = self.call(target, &request, deadline).await?.outcome;
        outcome
            .and_then(|result| decode(result, false))
            .map_err(|error| {
                self.directory().record_health(&target.address, false);
                FailedAttempt::of_remote_host(error)
            })
    }

    /// Fetches a host's description, with its map if that map is newer. Success marks the endpoint
    /// as healthy.
    async fn probe(&self, target: &Target, deadline: Time) -> Result<(), FailedAttempt> {
        let (cluster, known_epoch) = {
            let directory = self.directory();
            (directory.cluster, directory.map.epoch())
        };
        let description: Description = self
            .ask(
                target,
                cluster,
                Operation::Describe { known_epoch },
                deadline,
            )
            .await?;
        let host = description.host;
        let wall = description.wall;
        let mut directory = self.directory();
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
            (
                directory.cluster,
                directory.map.hosts().all(|host| reachable.contains(&host)),
            )
        };
        let deadline = self.clock.now() + self.config.attempt_timeout;
        if !is_complete
            && let Ok(addresses) = self
                .ask::<Addresses>(target, cluster, Operation::Addresses, deadline)
                .await
        {
            self.directory().record_addresses(&addresses);
        }
    }
}

/// Decodes the result of an operation. `is_command` selects the error: a command has taken effect
/// even if its response does not decode.
pub(crate) fn decode<T: Payload>(result: Bytes, is_command: bool) -> Result<T, Error> {
    T::decode(result).map_err(|error| {
        let remedy = "build the client and the hosts with the same types";
        Error::undeliverable(
            is_command,
            format!("the host's response does not decode ({error}); {remedy}"),
        )
    })
}

/// Returns the consequence of sending `operation` again after an attempt without a response.
fn retry_safety(operation: &Operation) -> RetrySafety {
    let mut is_repeatable = !matches!(operation, Operation::Command(_) | Operation::Call(_));
    is_repeatable |= mutated("remote/unknown-outcome-repeated");
    if !is_repeatable {
        return RetrySafety::AtMostOnce;
    }
    let mut has_effect = operation.is_command();
    has_effect &= !mutated("remote/unknown-outcome-forgotten");
    if has_effect {
        RetrySafety::Idempotent
    } else {
        RetrySafety::ReadOnly
    }
}
