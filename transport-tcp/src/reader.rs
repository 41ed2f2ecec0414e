//! [`Reader`]: the task that reads an inbound connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Frame, NodeId};
use quorate_net::{ByteStream, Socket};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::close_reason::CloseReason;
use crate::decoder::Decoder;
use crate::frame::{FrameEncoder, FrameError, Kind};
use crate::handshake::Handshake;
use crate::idle_timer::IdleTimer;
use crate::inbox::InboxSender;
use crate::peer_processes::PeerProcess;
use crate::registry::Registry;

/// Interval of the reports that bytes are arriving slowly.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

/// Reads the frames of an inbound connection into the inbox, and responds to pings.
#[derive(Debug)]
pub(crate) struct Reader {
    registry: Arc<Registry>,
    socket: Socket<ByteStream>,
    peer: NodeId,
    process: Arc<PeerProcess>,
    encoder: FrameEncoder,
    decoder: Decoder,
    inbox_sender: InboxSender,
    idle_timeout: Duration,
    /// Decoded frames, to be delivered together.
    frames: Vec<Frame>,
    /// The time of the next report, while each read ends within a frame.
    report_at: Option<Instant>,
}

impl Reader {
    /// Creates the reader, and revokes the peer's previous connection for the same purpose.
    pub(crate) fn new(
        socket: Socket<ByteStream>,
        handshake: Handshake,
        process: Arc<PeerProcess>,
        registry: &Arc<Registry>,
    ) -> Self {
        let Handshake {
            peer,
            purpose,
            encoder,
            decoder,
            ..
        } = handshake;
        let inbox_sender =
            registry
                .inbox
                .inbox_sender(peer, purpose, registry.config.inbox_bytes_max);
        let idle_timeout = registry.config.idle_timeout;
        let registry = Arc::clone(registry);
        Self {
            registry,
            socket,
            peer,
            process,
            encoder,
            decoder,
            inbox_sender,
            idle_timeout,
            frames: Vec::new(),
            report_at: None,
        }
    }

    pub(crate) async fn run(mut self) {
        match self.read().await {
            close_reason @ (CloseReason::Frame(_) | CloseReason::IdleTimeout { .. }) => {
                self.registry
                    .log_closed_connection(self.peer, close_reason.name(), &close_reason);
            }
            close_reason => {
                debug!(peer = %self.peer, reason = %close_reason, "closed a connection");
            }
        }
    }

    async fn read(&mut self) -> CloseReason {
        let idle = IdleTimer::default();
        let mut idle_timeout_expired = pin!(idle.wait_for_timeout(self.idle_timeout, || {}));
        loop {
            if let Err(close_reason) = self.deliver().await {
                return close_reason;
            }
            // The idle timeout runs only while this node reads, so that local backpressure does not
            // count against the peer.
            tokio::select! {
                biased;
                read = self.decoder.fill(&mut self.socket) => match read {
                    Ok(0) => return CloseReason::Closed,
                    Ok(_) => {
                        idle.reset();
                        self.process.record_frame();
                    }
                    Err(error) => return error.into(),
                },
                () = &mut idle_timeout_expired => return CloseReason::IdleTimeout { idle_timeout: self.idle_timeout },
            }
        }
    }

    /// Delivers all complete frames and responds to pings, and then waits until the inbox has
    /// capacity.
    async fn deliver(&mut self) -> Result<(), CloseReason> {
        let decoded = loop {
            match self.decoder.next() {
                Ok(Some((Kind::Message, frame))) => self.frames.push(frame),
                Ok(Some((Kind::Ping, _))) => self.send(Kind::Pong).await?,
                Ok(Some((kind, _))) => break Err(FrameError::Unexpected { kind }),
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        // The frames before a corrupt frame are valid.
        if !self.frames.is_empty() && !self.inbox_sender.deliver(&mut self.frames) {
            return Err(CloseReason::Superseded);
        }
        decoded?;
        self.report_transmission().await?;
        self.inbox_sender.wait_for_capacity().await;
        Ok(())
    }

    /// Tells both nodes if all reads of an interval have ended within a frame. The link is then
    /// saturated, by one frame or by many frames, and heartbeats may wait behind those bytes. Pings
    /// and heartbeats alone cause no report.
    async fn report_transmission(&mut self) -> Result<(), CloseReason> {
        if !self.decoder.has_partial_frame() {
            self.report_at = None;
            return Ok(());
        }
        let now = Instant::now();
        if now < *self.report_at.get_or_insert(now + REPORT_INTERVAL) {
            return Ok(());
        }
        self.report_at = Some(now + REPORT_INTERVAL);
        self.registry.inbox.push_transmitting(self.peer);
        self.send(Kind::Receiving).await
    }

    /// Sends a frame without a payload to the caller.
    async fn send(&mut self, kind: Kind) -> Result<(), CloseReason> {
        let frame = self.encoder.encode_frame(kind, Bytes::new());
        let idle_timeout = self.idle_timeout;
        let write = async {
            self.socket.write_all(&frame).await?;
            self.socket.flush().await
        };
        match timeout(idle_timeout, write).await {
            Ok(written) => Ok(written?),
            Err(_) => Err(CloseReason::IdleTimeout { idle_timeout }),
        }
    }
}
