//! [`Dialer`]: the task that maintains an outbound connection to a peer and writes the queued
//! frames.

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_consensus_api::{Frame, Lane, NodeId, TransportEvent};
use quorate_lock::lock;
use quorate_net::{ByteStream, Dialer as _, SharedDialer, Socket, printable};
use quorate_retry::Backoff;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{debug, info, warn};

use crate::backoff::JitteredBackoff;
use crate::batch::Batch;
use crate::close_reason::CloseReason;
use crate::decoder::Decoder;
use crate::dialled_process::DialledProcess;
use crate::frame::{FrameError, Kind};
use crate::handshake::Handshake;
use crate::hello::{Purpose, SecretUse};
use crate::idle_timer::IdleTimer;
use crate::outbox::Outbox;
use crate::peer_addresses::{PeerAddresses, Sources};
use crate::rate_limit::RateLimit;
use crate::registry::Registry;
use crate::security::{Protection, refusal_from_tls_alert};

/// Maintains an outbound connection to a peer: connects, runs the handshake, writes frames, and
/// reconnects with backoff.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) registry: Arc<Registry>,
    pub(crate) peer: NodeId,
    /// The peer's addresses, which may change. They are resolved again for each connection.
    pub(crate) addresses: Arc<PeerAddresses>,
    /// Resolves the addresses, and opens the byte streams.
    pub(crate) streams: SharedDialer,
    pub(crate) purpose: Purpose,
    /// The frames to send on this connection.
    pub(crate) outbox: Arc<Outbox>,
    /// The peer's outbox for large frames. The consensus connection opens and closes it, because
    /// that connection shows whether the peer is reachable.
    pub(crate) large_outbox: Arc<Outbox>,
    /// Whether an attempt has recorded a refusal since this dialer last found no listener.
    pub(crate) has_recorded_refusal: AtomicBool,
    /// The credentials of the peer's consensus connection.
    pub(crate) protection: Arc<Mutex<Protection>>,
}

/// An outbound connection whose handshake succeeded.
struct Dialled {
    /// The peer's address as it is configured, before name resolution.
    address: Arc<str>,
    socket: Socket<ByteStream>,
    handshake: Handshake,
}

/// Initial timeout per resolved address; doubles after every failed attempt. A dead address thus
/// costs little time while the peer restarts at another address, and a slow address is still
/// reached eventually.
const ADDRESS_TIMEOUT_MIN: Duration = Duration::from_millis(250);
/// Growth of the timeout per resolved address. Only `connect_timeout` limits an attempt.
const ADDRESS_TIMEOUTS: Backoff = Backoff::new(ADDRESS_TIMEOUT_MIN, Duration::MAX);

impl Dialer {
    /// Runs the reconnect loop until the task is aborted.
    pub(crate) async fn run(self) {
        let config = &self.registry.config;
        let mut backoff =
            JitteredBackoff::new(config.backoff_min, config.backoff_max, self.jitter_seed());
        let mut address_changes = self.addresses.watch();
        let mut peer_starts = self.registry.watch_incarnations(self.peer);
        let mut address_timeout = ADDRESS_TIMEOUT_MIN;
        let mut was_connected = false;
        loop {
            peer_starts.mark_unchanged();
            let sources = address_changes.borrow_and_update().clone();
            tokio::select! {
                lifetime = self.attempt(&sources, address_timeout, &mut was_connected) => {
                    address_timeout = if lifetime.is_zero() { ADDRESS_TIMEOUTS.after(address_timeout) } else { ADDRESS_TIMEOUT_MIN };
                    // A connection that breaks at once does not count as a success.
                    if lifetime > config.backoff_max {
                        backoff.reset();
                    }
                    tokio::select! {
                        () = sleep(backoff.next_delay()) => continue,
                        Ok(()) = address_changes.changed() => {}
                        // The peer has just started and can do little until this node connects, so
                        // skip the backoff.
                        Ok(()) = peer_starts.changed() => {}
                    }
                }
                Ok(()) = address_changes.changed() => self.on_disconnected(&CloseReason::Moved),
            }
            backoff.reset();
        }
    }

    /// Connects, and uses the connection until it ends. Returns the connection's lifetime; zero if
    /// connecting failed. `was_connected` says whether there was a connection since the peer was
    /// last reported as down.
    async fn attempt(
        &self,
        sources: &Sources,
        address_timeout: Duration,
        was_connected: &mut bool,
    ) -> Duration {
        if self.purpose != Purpose::Consensus {
            self.outbox.wait_until_nonempty().await; // dialled only when there are frames to send
        }
        match self.dial_candidates(sources, address_timeout).await {
            Ok(Dialled {
                address,
                socket,
                handshake,
            }) => {
                let (process, pongs) = DialledProcess::new(
                    handshake.incarnation,
                    handshake.store,
                    address,
                    Arc::clone(&self.outbox),
                );
                if self.purpose == Purpose::Consensus {
                    self.registry.set_dialled(self.peer, Arc::clone(&process));
                    *lock(&self.protection) = Protection {
                        has_tls: socket.uses_tls(),
                        has_secret: handshake.agreement.secret_use != SecretUse::None,
                    };
                }
                self.on_connected(&handshake);
                *was_connected = self.purpose == Purpose::Consensus;
                let since = Instant::now();
                let close_reason = self.serve(socket, handshake, &process, pongs).await;
                // The outbox stays open, and the next connection sends its frames.
                if !matches!(close_reason, CloseReason::Reloaded) {
                    self.on_disconnected(&close_reason);
                }
                since.elapsed()
            }
            Err(close_reason) => {
                self.on_disconnected(&close_reason);
                // A reset alone proves nothing: a live peer accepts the next connection.
                let is_refused = matches!(&close_reason, CloseReason::Io(error) if error.kind() == std::io::ErrorKind::ConnectionRefused);
                if matches!(
                    close_reason,
                    CloseReason::Refused(_) | CloseReason::RefusedByPeer { .. }
                ) {
                    self.has_recorded_refusal.store(true, Ordering::Relaxed);
                } else if is_refused && self.has_recorded_refusal.swap(false, Ordering::Relaxed) {
                    // The process of that handshake has ended. Its end during a TLS handshake also
                    // looks like a refusal.
                    self.registry.clear_refusal(self.peer);
                }
                if is_refused && std::mem::take(was_connected) {
                    self.registry
                        .inbox
                        .push_event(TransportEvent::Down(self.peer));
                }
                Duration::ZERO
            }
        }
    }

    /// Returns a backoff seed that differs between nodes, incarnations, peers and purposes.
    fn jitter_seed(&self) -> u64 {
        let me = &self.registry.identity;
        [
            me.incarnation.0,
            me.node.0,
            self.peer.0,
            self.purpose as u64,
        ]
        .into_iter()
        .fold(0, |seed: u64, part| {
            (seed ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        })
    }

    /// Dials the peer's addresses in order until a handshake with the peer succeeds.
    async fn dial_candidates(
        &self,
        sources: &Sources,
        address_timeout: Duration,
    ) -> Result<Dialled, CloseReason> {
        let deadline = Instant::now() + self.registry.config.connect_timeout;
        let candidates = self.addresses.candidates(sources);
        let mut close_reason = CloseReason::NoAddress {
            address: String::new(),
        };
        for (tried, address) in candidates.iter().enumerate() {
            let untried_count = (candidates.len() - tried) as u32;
            let time_share = deadline.saturating_duration_since(Instant::now()) / untried_count;
            match self
                .dial(address, address_timeout, Instant::now() + time_share)
                .await
            {
                Ok(found) if self.purpose == Purpose::Consensus => {
                    return Ok(self
                        .redial_earlier_candidates(found, &candidates[..tried])
                        .await);
                }
                Ok(found) => return Ok(found),
                Err(error) => close_reason = close_reason.or(error),
            }
        }
        Err(close_reason)
    }

    /// Redials the addresses that failed before `found` succeeded, because the peer may merely have
    /// been restarting. Only if they fail again does the peer count as moved, which is then
    /// reported to all members.
    async fn redial_earlier_candidates(&self, mut found: Dialled, before: &[Arc<str>]) -> Dialled {
        for address in before {
            if let Ok(redialled) = self
                .dial(
                    address,
                    ADDRESS_TIMEOUT_MIN,
                    Instant::now() + ADDRESS_TIMEOUT_MIN,
                )
                .await
            {
                found = redialled;
                break;
            }
        }
        self.addresses.record_working_address(&found.address);
        found
    }

    /// Resolves `name` and dials the resolved addresses in order. With several addresses, each gets
    /// at most `address_timeout` and at most an equal share of the remaining time.
    async fn dial(
        &self,
        name: &Arc<str>,
        address_timeout: Duration,
        deadline: Instant,
    ) -> Result<Dialled, CloseReason> {
        let timed_out = || CloseReason::HandshakeTimeout {
            wait_max: self.registry.config.connect_timeout,
        };
        let resolved = timeout_at(deadline, self.streams.resolve(name))
            .await
            .map_err(|_| timed_out())?;
        let address = || name.to_string();
        let addresses = resolved.map_err(|source| CloseReason::Unresolved {
            address: address(),
            source,
        })?;
        let mut close_reason = CloseReason::NoAddress { address: address() };
        for (tried, address) in addresses.iter().enumerate() {
            let untried_count = (addresses.len() - tried) as u32;
            let time_share = deadline.saturating_duration_since(Instant::now()) / untried_count;
            let wait_max = if addresses.len() == 1 {
                time_share
            } else {
                time_share.min(address_timeout)
            };
            match timeout(wait_max, self.connect_and_handshake(name, address))
                .await
                .unwrap_or(Err(CloseReason::HandshakeTimeout { wait_max }))
            {
                Ok((socket, handshake)) => {
                    return Ok(Dialled {
                        address: Arc::clone(name),
                        socket,
                        handshake,
                    });
                }
                Err(error) => close_reason = close_reason.or(error),
            }
        }
        Err(close_reason)
    }

    /// Connects to a resolved address, and runs the TLS and protocol handshakes.
    async fn connect_and_handshake(
        &self,
        name: &str,
        address: &str,
    ) -> Result<(Socket<ByteStream>, Handshake), CloseReason> {
        let stream = self.streams.dial(address).await?;
        let security = &self.registry.security;
        let identity = &self.registry.identity;
        let socket = security
            .connect(stream, identity, self.peer, self.streams.server_name(name))
            .await?;
        let socket = match socket {
            Some(socket) => socket,
            None => Socket::Plain(self.streams.dial(address).await?),
        };
        Handshake::connect(socket, &self.registry, self.peer, self.purpose)
            .await
            .map_err(|close_reason| refusal_from_tls_alert(close_reason, identity.node, self.peer))
    }

    /// Opens the outbox, and reports a new consensus connection to the node.
    fn on_connected(&self, handshake: &Handshake) {
        self.registry.clear_refusal(self.peer);
        let frame_bytes_max = handshake.agreement.frame_bytes_max;
        if self.purpose != Purpose::Large {
            self.outbox.open(frame_bytes_max);
        }
        if self.purpose == Purpose::Consensus {
            self.large_outbox.open(frame_bytes_max);
            let peer = self.peer;
            let address = printable(&self.addresses.address());
            if let Some(away) = self.addresses.end_outage() {
                info!(%peer, %address, ?away, "reconnected");
            } else {
                info!(%peer, %address, "connected");
            }
            self.registry
                .inbox
                .push_event(TransportEvent::Connected(peer));
        }
    }

    /// Drops the queued frames, and reports a failed or lost connection.
    fn on_disconnected(&self, close_reason: &CloseReason) {
        let peer = self.peer;
        match close_reason {
            CloseReason::Refused(refusal) => {
                self.registry
                    .record_refusal(peer, refusal.code(), &refusal.to_string());
            }
            CloseReason::RefusedByPeer { code, reason } => {
                self.registry.record_refusal(peer, *code, reason);
            }
            _ => {}
        }
        let address = printable(&self.addresses.all());
        if self.purpose != Purpose::Consensus {
            // The peer itself may be up. The engines send the lost frames again.
            let purpose = self.purpose;
            debug!(%peer, address, ?purpose, reason = %close_reason, "connection lost");
            return self.outbox.clear();
        }
        *lock(&self.protection) = Protection::default();
        self.large_outbox.close();
        if self.outbox.close() {
            info!(%peer, address, reason = %close_reason, "unreachable");
            self.registry
                .inbox
                .push_event(TransportEvent::Unreachable(peer));
        } else {
            debug!(%peer, address, reason = %close_reason, "still unreachable");
        }
        // A refusal was reported already, and an address change is no fault. `record_outage`
        // filters out short outages, such as restarts.
        let is_problem = !matches!(
            close_reason,
            CloseReason::Refused(_) | CloseReason::RefusedByPeer { .. } | CloseReason::Moved
        );
        let reason = || {
            format!(
                "node {peer} does not answer at {address}: {close_reason}; start it there, or correct its address"
            )
        };
        if is_problem
            && self
                .addresses
                .record_outage(reason(), self.registry.config.idle_timeout)
        {
            warn!(%peer, address, reason = %close_reason, "peer is unreachable; start it there, or correct its address");
        }
    }

    /// Splits the socket, and serves the connection until it fails.
    async fn serve(
        &self,
        socket: Socket<ByteStream>,
        handshake: Handshake,
        process: &DialledProcess,
        pongs: watch::Sender<u64>,
    ) -> CloseReason {
        let socket = if let Socket::Plain(stream) = socket {
            stream.into_tcp().map_err(Socket::Plain)
        } else {
            Err(socket)
        };
        match socket {
            // The halves of a TCP stream need no lock.
            Ok(mut stream) => {
                let (incoming, outgoing) = stream.split();
                self.exchange(incoming, outgoing, handshake, process, pongs)
                    .await
            }
            Err(socket) => {
                let (incoming, outgoing) = tokio::io::split(socket);
                self.exchange(incoming, outgoing, handshake, process, pongs)
                    .await
            }
        }
    }

    /// Writes frames, reads pongs and watches the idle timeout, until the connection fails or
    /// a reload outdates its credentials.
    async fn exchange(
        &self,
        mut incoming: impl AsyncRead + Unpin,
        mut outgoing: impl AsyncWrite + Unpin,
        handshake: Handshake,
        process: &DialledProcess,
        pongs: watch::Sender<u64>,
    ) -> CloseReason {
        let idle_timeout = self.registry.config.idle_timeout;
        let idle = IdleTimer::default();
        let Handshake {
            encoder,
            mut decoder,
            grant,
            ..
        } = handshake;
        let mut rate = match self.purpose {
            Purpose::Consensus | Purpose::Large => None,
            Purpose::Bulk => self
                .registry
                .config
                .bulk_bytes_per_second_max
                .map(RateLimit::new),
        };
        let mut has_sent_all = false;
        let write = async {
            let mut outdated = pin!(grant.clone().revoked());
            let mut batch = Batch::new(encoder);
            let mut frames: Vec<(Lane, Frame)> = Vec::new();
            loop {
                let bytes_max = self.registry.config.write_bytes_max;
                let is_ping_due = tokio::select! {
                    biased;
                    () = &mut outdated => break,
                    is_ping_due = self.outbox.take(&mut frames, bytes_max) => is_ping_due,
                };
                if is_ping_due {
                    process.count_ping();
                    batch.push(Kind::Ping, Lane::Control, &Frame::default());
                }
                for (lane, frame) in frames.drain(..) {
                    batch.push(Kind::Message, lane, &frame);
                }
                batch.write_to(&mut outgoing, &idle, rate.as_mut()).await?;
            }
            // The pong shows that the peer has read all frames, and its end of the connection shows
            // that it has delivered them.
            process.count_ping();
            batch.push(Kind::Ping, Lane::Control, &Frame::default());
            batch.write_to(&mut outgoing, &idle, None).await?;
            has_sent_all = true;
            outgoing.shutdown().await?;
            pending::<std::io::Result<Infallible>>().await
        };
        let overdue = async {
            grant.clone().revoked().await;
            sleep(self.registry.config.connect_timeout).await;
        };
        let close_reason = tokio::select! {
            Err(error) = write => error.into(),
            () = overdue => CloseReason::Revoked,
            close_reason = self.read_responses(&mut decoder, &mut incoming, &idle, &pongs) => close_reason,
            () = idle.wait_for_timeout(idle_timeout, || self.outbox.request_ping()) => CloseReason::IdleTimeout { idle_timeout },
        };
        match close_reason {
            CloseReason::Closed if has_sent_all && process.has_all_pongs() => CloseReason::Reloaded,
            close_reason => close_reason,
        }
    }

    /// Reads the few frames that an outbound connection receives, until the connection ends.
    async fn read_responses(
        &self,
        decoder: &mut Decoder,
        incoming: &mut (impl AsyncRead + Unpin),
        idle: &IdleTimer,
        pongs: &watch::Sender<u64>,
    ) -> CloseReason {
        loop {
            match decoder.next() {
                Ok(Some((Kind::Pong, _))) => {
                    idle.reset();
                    pongs.send_modify(|pongs| *pongs += 1);
                }
                Ok(Some((Kind::Receiving, _))) => {
                    idle.reset();
                    self.registry.inbox.push_transmitting(self.peer);
                }
                Ok(Some((kind, _))) => return FrameError::Unexpected { kind }.into(),
                Ok(None) => match decoder.fill(incoming).await {
                    Ok(0) => return CloseReason::Closed,
                    Ok(_) => {}
                    Err(error) => return error.into(),
                },
                Err(error) => return error.into(),
            }
        }
    }
}
