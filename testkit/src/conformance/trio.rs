//! [`Trio`]: three transports under test, with a record of all frames sent and received.

use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_consensus_api::{Frame, Identity, Lane, NodeId, SendError, Transport, TransportEvent};

use super::waiting::{TIMEOUT, Ticker};
use super::{Broken, require};

/// Interval at which a frame is resent until it arrives. A transport may lose frames.
const RESEND_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum time that counts towards a timeout between two polls. [`Ticker`] causes a poll every few
/// milliseconds.
const POLL_GAP_MAX: Duration = Duration::from_millis(50);

const INTEGRITY: &str = "Transport promise 1 (Integrity)";

/// Returns a frame with a short head and a short body.
pub(crate) fn frame(head: &str, body: &str) -> Frame {
    Frame {
        head: Bytes::copy_from_slice(head.as_bytes()),
        body: Bytes::copy_from_slice(body.as_bytes()),
    }
}

/// One node's transport, and the events that it has reported.
struct End<T> {
    transport: T,
    arrived: Vec<(NodeId, Frame)>,
    refused: Vec<String>,
    unreachable: usize,
}

/// The transports of nodes 1, 2 and 3.
pub(crate) struct Trio<T> {
    ends: [End<T>; 3],
    /// Sender, receiver and contents of every accepted frame.
    sent: Vec<(u64, u64, Frame)>,
    /// Number of probe frames so far, which makes each probe unique.
    probes: usize,
    ticker: Ticker,
    promise: &'static str,
}

impl<T: Transport> Trio<T> {
    /// Attaches the transports under these identities.
    pub(crate) fn attach(
        ends: [T; 3],
        identities: &[Identity; 3],
        promise: &'static str,
    ) -> Result<Self, Broken> {
        let mut ends = ends.map(|transport| End {
            transport,
            arrived: Vec::new(),
            refused: Vec::new(),
            unreachable: 0,
        });
        for (end, identity) in ends.iter_mut().zip(identities) {
            let attached = end.transport.attach(identity);
            attached.map_err(|error| {
                Broken::new(
                    promise,
                    format!(
                        "node {} cannot attach its transport: {error}",
                        identity.node
                    ),
                )
            })?;
        }
        Ok(Self {
            ends,
            sent: Vec::new(),
            probes: 0,
            ticker: Ticker::new(),
            promise,
        })
    }

    fn end(&self, node: u64) -> &End<T> {
        &self.ends[node as usize - 1]
    }

    /// Returns the maximum frame size of a node's transport.
    pub(crate) fn frame_bytes_max(&self, node: u64) -> usize {
        self.end(node).transport.frame_bytes_max()
    }

    /// Sends a frame, and records it if the transport accepts it.
    pub(crate) fn send(
        &mut self,
        from: u64,
        to: u64,
        lane: Lane,
        frame: Frame,
    ) -> Result<(), SendError> {
        let result = self.ends[from as usize - 1]
            .transport
            .send(NodeId(to), lane, frame.clone());
        if result.is_ok() && !self.sent.contains(&(from, to, frame.clone())) {
            self.sent.push((from, to, frame));
        }
        result
    }

    /// Sends a frame that the transport has no reason to reject. `Unreachable` is tolerated: the
    /// link may have broken, and the frame is then lost like a frame in flight.
    pub(crate) fn must_send(
        &mut self,
        from: u64,
        to: u64,
        lane: Lane,
        frame: Frame,
    ) -> Result<(), Broken> {
        let bytes = frame.len();
        match self.send(from, to, lane, frame) {
            Ok(()) | Err(SendError::Unreachable) => Ok(()),
            Err(error) => Err(Broken::new(
                self.promise,
                format!("node {from} sent {bytes} bytes to node {to}, and got the error: {error}"),
            )),
        }
    }

    /// Returns the frames that `to` has received from `from`.
    pub(crate) fn arrived(&self, from: u64, to: u64) -> impl Iterator<Item = &Frame> {
        self.end(to)
            .arrived
            .iter()
            .filter(move |(sender, _)| sender.0 == from)
            .map(|(_, frame)| frame)
    }

    /// Returns the number of frames that `to` has received.
    pub(crate) fn arrivals(&self, to: u64) -> usize {
        self.end(to).arrived.len()
    }

    /// Returns the reasons of the rejections that were reported to `node`.
    pub(crate) fn refused(&self, node: u64) -> &[String] {
        &self.end(node).refused
    }

    /// Returns the number of `Unreachable` events that were reported to `node`.
    pub(crate) fn unreachable(&self, node: u64) -> usize {
        self.end(node).unreachable
    }

    /// Receives events until `holds` returns true. Returns false after `timeout`. Time in which
    /// this process was not scheduled does not count, because no frame can arrive then.
    pub(crate) async fn until(
        &mut self,
        timeout: Duration,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<bool, Broken> {
        let mut waited = Duration::ZERO;
        let mut polled_at = Instant::now();
        poll_fn(|cx| {
            self.ticker.register(cx);
            waited += polled_at.elapsed().min(POLL_GAP_MAX);
            polled_at = Instant::now();
            for at in 0..self.ends.len() {
                while let Poll::Ready(arrival) = self.ends[at].transport.poll_arrival(cx) {
                    if let Err(broken) = self.record_event(at, arrival) {
                        return Poll::Ready(Err(broken));
                    }
                    if holds(self) {
                        return Poll::Ready(Ok(true));
                    }
                }
            }
            if holds(self) {
                Poll::Ready(Ok(true))
            } else if waited >= timeout {
                Poll::Ready(Ok(false))
            } else {
                Poll::Pending
            }
        })
        .await
    }

    fn record_event(&mut self, at: usize, arrival: TransportEvent) -> Result<(), Broken> {
        let to = at as u64 + 1;
        match arrival {
            TransportEvent::Frame { from, frame } => {
                let known = self
                    .sent
                    .iter()
                    .any(|sent| sent.0 == from.0 && sent.1 == to && sent.2 == frame);
                require(known, INTEGRITY, || {
                    let head = frame.head.len();
                    let body = frame.body.len();
                    format!(
                        "node {to} got a frame of {head} and {body} bytes from node {from}, but node {from} sent no such frame"
                    )
                })?;
                self.ends[at].arrived.push((from, frame));
            }
            TransportEvent::Refused { reason, .. } => self.ends[at].refused.push(reason),
            TransportEvent::Unreachable(_) => self.ends[at].unreachable += 1,
            _ => {}
        }
        Ok(())
    }

    /// Resends a frame until it arrives.
    pub(crate) async fn deliver(
        &mut self,
        from: u64,
        to: u64,
        lane: Lane,
        frame: Frame,
    ) -> Result<(), Broken> {
        for _ in 0..TIMEOUT.as_millis() / RESEND_INTERVAL.as_millis() {
            match self.send(from, to, lane, frame.clone()) {
                Ok(()) | Err(SendError::Full | SendError::Unreachable) => {}
                Err(error) => {
                    let what = format!(
                        "node {from} sent {} bytes to node {to}, and got the error: {error}",
                        frame.len()
                    );
                    return Err(Broken::new(self.promise, what));
                }
            }
            if self
                .until(RESEND_INTERVAL, |trio| {
                    trio.arrived(from, to).any(|found| *found == frame)
                })
                .await?
            {
                return Ok(());
            }
        }
        let head = frame.head.len();
        let body = frame.body.len();
        let wait = TIMEOUT.as_secs();
        let what = format!(
            "a frame of {head} and {body} bytes, sent again and again, did not get from node {from} to node {to} within {wait} s"
        );
        Err(Broken::new(self.promise, what))
    }

    /// Waits until a frame from `from` reaches `to`.
    pub(crate) async fn link(&mut self, from: u64, to: u64) -> Result<(), Broken> {
        self.probes += 1;
        let probe = frame("probe", &format!("{} from {from} to {to}", self.probes));
        self.deliver(from, to, Lane::Control, probe).await
    }
}
