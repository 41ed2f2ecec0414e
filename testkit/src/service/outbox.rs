//! [`Receiver`]: the system that a service delivers its outbox to. It checks the order of the
//! events and the fencing tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consensus_api::{ChangePosition, Failure, Index, NodeId, Outbox, StateMachine};
use quorate_node::{Delivery, DiskError};

use super::history::{History, Source};
use super::member::Member;
use super::probe::{Probe, Tagged};

/// Maximum number of events that are read from an outbox after a batch.
const EVENTS_MAX: usize = 1 << 16;
/// One in this many deliveries fails, and one in this many deliveries is slow.
const FAULT_ONE_IN: u64 = 30;

impl<S: StateMachine + Outbox<S::Command>> Outbox<Tagged<S::Command>> for Probe<S> {
    type Event = ();

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, ())>, DiskError> {
        Ok(self
            .machine
            .pending(count_max)?
            .into_iter()
            .map(|(sequence, _)| (sequence, ()))
            .collect())
    }

    fn acknowledge(sequence: u64) -> Tagged<S::Command> {
        Tagged {
            source: Source::Outbox,
            command: S::acknowledge(sequence),
        }
    }
}

/// The functions that need `S` to implement [`Outbox`].
pub(super) struct OutboxAccess<S: StateMachine> {
    /// Returns the sequence numbers of the pending events.
    pub(super) sequences: fn(&S) -> Result<Vec<u64>, Failure>,
    /// Delivers events until the node stops.
    pub(super) deliver: fn(&Member<S>) -> BoxFuture<'_, ()>,
}

impl<S: StateMachine> Clone for OutboxAccess<S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S: StateMachine> Copy for OutboxAccess<S> {}

impl<S: StateMachine + Outbox<S::Command>> OutboxAccess<S> {
    pub(super) fn new() -> Self {
        let sequences = |machine: &S| {
            let events = machine
                .pending(EVENTS_MAX)
                .map_err(|error| Failure::with_sources(&*error))?;
            Ok(events.into_iter().map(|(sequence, _)| sequence).collect())
        };
        Self {
            sequences,
            deliver: |member| Box::pin(deliver(member)),
        }
    }
}

async fn deliver<S: StateMachine + Outbox<S::Command>>(member: &Member<S>) {
    let process = &member.process;
    let mut rng = member.process.random("outbox");
    let send = |delivery: Delivery<()>| {
        let has_faults = !process.is_recovery_phase();
        let millis_max = if has_faults && rng.one_in(FAULT_ONE_IN) {
            3000
        } else {
            10
        };
        let delay = rng.below(millis_max);
        let is_response_lost = has_faults && rng.one_in(FAULT_ONE_IN);
        async move {
            process.sleep(Duration::from_millis(delay)).await;
            let receiver = &mut member.world.lock().receiver;
            receiver.receive(process.id(), delivery, &mut member.recorder.history.lock())?;
            if is_response_lost {
                Err("the response is lost")
            } else {
                Ok(())
            }
        }
    };
    member.node.deliver_outbox(send).await;
}

/// The state of the receiving system.
#[derive(Default)]
pub(super) struct Receiver {
    /// The idempotency key of each accepted event.
    accepted: BTreeMap<u64, String>,
    /// The member that has used each token, and the last event that it has sent with the token.
    tokens: BTreeMap<u64, (NodeId, u64)>,
}

impl Receiver {
    /// Returns the first event up to `last` that was in an outbox and has not arrived.
    pub(super) fn first_missing(&self, history: &History, last: u64) -> Option<u64> {
        history
            .events
            .range(..=last)
            .copied()
            .find(|event| !self.accepted.contains_key(event))
    }

    /// Checks a delivery, and accepts it unless its token is stale.
    fn receive(
        &mut self,
        from: NodeId,
        delivery: Delivery<()>,
        history: &mut History,
    ) -> Result<(), &'static str> {
        let Delivery {
            sequence,
            idempotency_key: key,
            fencing_token: token,
            ..
        } = delivery;
        let index = Index(token);
        let mut entry = history
            .commands
            .range(ChangePosition { index, offset: 0 }..ChangePosition::after_entry(index));
        if !entry.any(|(_, applied)| applied.source == Source::Outbox) {
            history.violate(format_args!(
                "the fencing token {token} of node {from} is not the index of an acknowledgement"
            ));
        }
        match self.tokens.insert(token, (from, sequence)) {
            Some((other, _)) if other != from => {
                history.violate(format_args!(
                    "nodes {other} and {from} share the fencing token {token}"
                ));
            }
            Some((_, last)) if last >= sequence => {
                history.violate(format_args!(
                    "node {from} delivers event {sequence} after event {last}"
                ));
            }
            Some(_) => {}
            None => history.count("fencing tokens"),
        }
        if self
            .tokens
            .last_key_value()
            .is_some_and(|(highest, _)| token < *highest)
        {
            history.count("stale fencing tokens rejected");
            return Err("the fencing token is stale");
        }
        match self.accepted.insert(sequence, key.clone()) {
            Some(first) if first != key => {
                history.violate(format_args!(
                    "event {sequence} has the idempotency keys {first} and {key}"
                ));
            }
            Some(_) => history.count("events delivered again"),
            None => history.count("events delivered"),
        }
        if let Some(missing) = self.first_missing(history, sequence) {
            history.violate(format_args!(
                "node {from} delivers event {sequence}, but event {missing} has not arrived"
            ));
        }
        Ok(())
    }
}
