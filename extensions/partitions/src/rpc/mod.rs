//! [`Rpc`]: calls to other hosts, over a channel that may lose, duplicate and reorder frames.
//!
//! A call is resent with the same id until a response arrives. The receiving host deduplicates
//! commands.

pub(crate) mod dedup;
pub(crate) mod identity;
pub(crate) mod message;
pub(crate) mod procedure;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    Clock, Frame, GroupId, Lane, NodeId, Payload, SendError, Time, Transport, TransportEvent,
};
use quorate_lock::lock;
use quorate_retry::Backoff;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::rpc::identity::{FrameAction, IdentityCheck, PREFIX_BYTES};
use crate::rpc::message::{CallId, Head, Incarnation, Kind, Presence};
use crate::timer::{cancel_on, sleep_until};

/// Time for which an unresponsive host is tried last, in multiples of `probe_timeout`.
const SUSPECTED_FOR_TIMEOUTS: u32 = 10;

/// Whether a call may overtake the other calls to the same host, or be overtaken by them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    /// The call takes the transport's path for large frames only if it is large.
    Any,
    /// The call takes the path for large frames whatever its size, so that such calls arrive in
    /// their order unless a frame is lost.
    Kept,
}

/// The RPC endpoint of a host: its channel, and its pending outgoing calls.
pub(crate) struct Rpc {
    clock: Arc<dyn Clock>,
    probe_timeout: Duration,
    /// The transport channel; `None` after `close`.
    channel: Mutex<Option<Box<dyn Transport>>>,
    pub(crate) identity: Arc<IdentityCheck>,
    frame_bytes_max: usize,
    incarnation: Incarnation,
    calls: Mutex<Calls>,
}

/// The outgoing calls of a host.
#[derive(Default)]
struct Calls {
    last_number: u64,
    /// The calls without a response, by the called host and the call's number.
    waiting: BTreeMap<(NodeId, u64), oneshot::Sender<Response>>,
    contacts: BTreeMap<NodeId, Contact>,
}

/// The outcome of the last call to a host.
#[derive(Clone, Copy)]
struct Contact {
    ended_at: Time,
    /// The incarnation that has responded, or `None` after a timeout.
    incarnation: Option<Incarnation>,
}

/// The response to a call.
pub(crate) struct Response {
    pub(crate) incarnation: Incarnation,
    pub(crate) leader: Option<NodeId>,
    pub(crate) outcome: Result<Bytes, Error>,
}

/// A guard that removes a call from `Calls::waiting` when it is dropped.
struct Waiting<'a> {
    rpc: &'a Rpc,
    call: (NodeId, u64),
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.rpc.calls().waiting.remove(&self.call);
    }
}

impl Rpc {
    pub(crate) fn new(
        channel: impl Transport,
        identity: Arc<IdentityCheck>,
        clock: Arc<dyn Clock>,
        probe_timeout: Duration,
        random: u64,
    ) -> Self {
        let frame_bytes_max = channel.frame_bytes_max().saturating_sub(PREFIX_BYTES);
        let channel = Mutex::new(Some(Box::new(channel) as Box<dyn Transport>));
        Self {
            clock,
            probe_timeout,
            channel,
            identity,
            frame_bytes_max,
            incarnation: Incarnation::random(random),
            calls: Mutex::default(),
        }
    }

    pub(crate) const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Drops the channel, so that the host can open it again, and ends all pending calls.
    pub(crate) fn close(&self) {
        *self.channel() = None;
        self.calls().waiting.clear();
    }

    pub(crate) const fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max
    }

    pub(crate) fn check_address(&self, address: &str) -> Result<String, Error> {
        let checked = self
            .channel()
            .as_ref()
            .ok_or(Error::Stopped)?
            .check_address(address);
        checked.map_err(|error| Error::refused(error.to_string()))
    }

    /// Sends `frame`. A large frame delays no heartbeat and no small frame.
    pub(crate) fn send(&self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.send_with(Order::Any, to, lane, frame)
    }

    fn send_with(
        &self,
        order: Order,
        to: NodeId,
        lane: Lane,
        frame: Frame,
    ) -> Result<(), SendError> {
        let frame = self.identity.add_lineage(frame);
        if order == Order::Any && !frame.is_large() {
            return self.send_as_is(to, lane, frame);
        }
        self.channel()
            .as_mut()
            .ok_or(SendError::Unreachable)?
            .send_large(to, frame)
    }

    /// Sends `frame` without adding the prefix that identifies this host's cluster.
    fn send_as_is(&self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.channel()
            .as_mut()
            .ok_or(SendError::Unreachable)?
            .send(to, lane, frame)
    }

    /// Polls for the next event. Returns `None` for a frame that the [`IdentityCheck`] does not
    /// accept.
    pub(crate) fn poll_arrival(&self, cx: &mut Context<'_>) -> Poll<Option<TransportEvent>> {
        let event = ready!(
            self.channel()
                .as_mut()
                .map_or(Poll::Pending, |channel| channel.poll_arrival(cx))
        );
        // If a hello is lost, the next frame of its receiver causes another hello.
        let greet = |host, hello| _ = self.send_as_is(host, Lane::Control, hello);
        Poll::Ready(match event {
            TransportEvent::Frame { from, frame } => match self.identity.check(from, frame) {
                FrameAction::Accept(frame) => Some(TransportEvent::Frame { from, frame }),
                FrameAction::Drop => None,
                FrameAction::SendHello(hello) => {
                    greet(from, hello);
                    None
                }
            },
            TransportEvent::Connected(host) => {
                if let Some(hello) = self.identity.connected(host) {
                    greet(host, hello);
                }
                Some(event)
            }
            _ => Some(event),
        })
    }

    /// Delivers a response to its call, if the call is still pending.
    pub(crate) fn deliver_response(&self, from: NodeId, id: CallId, response: Response) {
        let mut calls = self.calls();
        if id.incarnation == self.incarnation
            && let Some(caller) = calls.waiting.remove(&(from, id.number))
        {
            let contact = Contact {
                ended_at: self.clock.now(),
                incarnation: Some(response.incarnation),
            };
            calls.contacts.insert(from, contact);
            // The caller may have just been cancelled.
            let _ = caller.send(response);
        }
    }

    /// Returns the incarnation of `host`, if the host has responded within the last
    /// `probe_timeout`.
    pub(crate) fn recent_incarnation(&self, host: NodeId) -> Option<Incarnation> {
        let contact = *self.calls().contacts.get(&host)?;
        let incarnation = contact.incarnation?;
        let is_recent = self.clock.now() < contact.ended_at + self.probe_timeout;
        is_recent.then_some(incarnation)
    }

    /// Returns true if the last call to `host` timed out recently.
    pub(crate) fn is_suspected(&self, host: NodeId) -> bool {
        let is_recent =
            |at: Time| self.clock.now() < at + self.probe_timeout * SUSPECTED_FOR_TIMEOUTS;
        self.calls()
            .contacts
            .get(&host)
            .is_some_and(|contact| contact.incarnation.is_none() && is_recent(contact.ended_at))
    }

    /// Asks `host` for its incarnation and for the state of its replica of `group`. Fails after
    /// `probe_timeout`.
    pub(crate) async fn probe(
        &self,
        host: NodeId,
        group: GroupId,
    ) -> Result<(Incarnation, Presence), Error> {
        let deadline = self.clock.now() + self.probe_timeout;
        let response = self
            .call(host, Kind::Probe(group), Bytes::new(), deadline)
            .await?;
        Ok((
            response.incarnation,
            Presence::decode(response.outcome?).map_err(Error::unreadable)?,
        ))
    }

    /// Sends a call and waits for its response. A command that was sent and has no response by the
    /// deadline fails with an unknown outcome.
    pub(crate) fn call(
        &self,
        to: NodeId,
        kind: Kind,
        body: Bytes,
        deadline: Time,
    ) -> impl Future<Output = Result<Response, Error>> {
        self.call_with(Order::Any, to, kind, body, deadline)
    }

    /// Like [`call`](Self::call), with a choice of the [`Order`].
    pub(crate) async fn call_with(
        &self,
        order: Order,
        to: NodeId,
        kind: Kind,
        body: Bytes,
        deadline: Time,
    ) -> Result<Response, Error> {
        let (sender, mut response) = oneshot::channel();
        let (number, floor) = self.calls().register(to, sender);
        let _waiting = Waiting {
            rpc: self,
            call: (to, number),
        };
        let frame = Head::Call {
            id: CallId {
                incarnation: self.incarnation,
                number,
            },
            floor,
            kind,
        }
        .frame(body);
        if frame.len() > self.frame_bytes_max {
            return Err(Error::too_large(frame.len(), self.frame_bytes_max));
        }
        let send = || self.send_with(order, to, kind.lane(), frame.clone());
        if let Err(dropped) = send() {
            return Err(Error::unavailable(format!(
                "host {to} cannot be called: {dropped}"
            )));
        }
        // A large call is probably still in transit, and each copy delays the later large frames.
        let backoff = if frame.is_large() {
            Backoff::new(self.probe_timeout * 4, self.probe_timeout * 16)
        } else {
            Backoff::new(self.probe_timeout / 4, self.probe_timeout * 2)
        };
        let mut resend_after = Duration::ZERO;
        loop {
            resend_after = backoff.after(resend_after);
            let again_at = deadline.min(self.clock.now() + resend_after);
            match cancel_on(sleep_until(&*self.clock, again_at), &mut response).await {
                Some(Ok(response)) => return Ok(response),
                None if again_at < deadline => _ = send(),
                None | Some(Err(_)) => break,
            }
        }
        // A healthy host may be slow to execute a procedure.
        if !matches!(kind, Kind::Procedure(_)) {
            self.calls().contacts.insert(
                to,
                Contact {
                    ended_at: self.clock.now(),
                    incarnation: None,
                },
            );
        }
        let problem = if self.identity.is_foreign(to) {
            "belongs to another cluster of this name"
        } else {
            "does not respond"
        };
        let reason = format!("host {to} {problem}");
        Err(if kind.is_command() {
            Error::unknown(reason)
        } else {
            Error::unavailable(reason)
        })
    }

    fn channel(&self) -> MutexGuard<'_, Option<Box<dyn Transport>>> {
        lock(&self.channel)
    }

    fn calls(&self) -> MutexGuard<'_, Calls> {
        lock(&self.calls)
    }
}

impl Calls {
    /// Registers a call. Returns its number, and the lowest pending number for the same host.
    fn register(&mut self, to: NodeId, caller: oneshot::Sender<Response>) -> (u64, u64) {
        self.last_number += 1;
        self.waiting.insert((to, self.last_number), caller);
        let lowest = self.waiting.range((to, 0)..).next();
        (
            self.last_number,
            lowest.map_or(self.last_number, |((_, number), _)| *number),
        )
    }
}
