//! The system that a service delivers its outbox to. It compares the events with those of the
//! unsplit state.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_node::Delivery;
use quorate_partitions::{Partition, PartitionedOutbox, Partitions};
use quorate_testkit::hosts::Process;

use super::history::{CAUSES, History, Recorder};
use crate::events::Event;

/// One in this many deliveries loses its response, and one in this many deliveries is slow.
const FAULT_ONE_IN: u64 = 20;

/// Delivers the events of a host until the host stops.
pub(super) fn deliver<P, S>(
    partitions: Partitions<P>,
    process: Process,
    recorder: Recorder<S>,
) -> BoxFuture<'static, ()>
where
    P: Partition + PartitionedOutbox<P::Command, Event = Event>,
    S: Partition,
{
    let mut rng = process.random("outbox");
    let send = move |delivery: Delivery<Event>| {
        let has_faults = !process.is_recovery_phase();
        let is_slow = has_faults && rng.one_in(FAULT_ONE_IN);
        let delay = Duration::from_millis(rng.below(if is_slow { 3000 } else { 10 }));
        let is_response_lost = has_faults && rng.one_in(FAULT_ONE_IN);
        let process = process.clone();
        let history = recorder.history.clone();
        async move {
            process.sleep(delay).await;
            let key = &delivery.idempotency_key;
            history
                .lock()
                .receive(&delivery.event, key, delivery.fencing_token)?;
            if is_response_lost {
                Err("the response is lost")
            } else {
                Ok(())
            }
        }
    };
    Box::pin(async move { drop(partitions.deliver_outbox(send).await) })
}

impl<S: Partition> History<S> {
    /// Checks a delivery, and accepts it unless its token is stale.
    pub(super) fn receive(
        &mut self,
        event: &Event,
        idempotency_key: &str,
        fencing_token: u64,
    ) -> Result<(), &'static str> {
        let highest = self.tokens.entry(event.key.clone()).or_default();
        if fencing_token < *highest {
            self.findings.count("stale fencing tokens rejected");
            return Err("the fencing token is stale");
        }
        *highest = fencing_token;
        match self.delivered.insert(idempotency_key.to_owned(), event.clone()) {
            Some(first) if first == *event => self.findings.count("events delivered again"),
            Some(first) => self.violate(format_args!(
                "{first} and {event} share the idempotency key {idempotency_key}; a number of the outbox was used again"
            )),
            None => self.receive_new(event),
        }
        Ok(())
    }

    fn receive_new(&mut self, event: &Event) {
        let queue = self.undelivered.get_mut(&event.key);
        match queue.and_then(VecDeque::pop_front) {
            Some((_, next)) if next == *event => self.findings.count("events delivered"),
            Some((_, next)) => self.violate(format_args!(
                "{event} arrives in place of {next}; {CAUSES}"
            )),
            None => self.violate(format_args!(
                "{event} arrives more often than the unsplit state has created it, with another idempotency key; {CAUSES}"
            )),
        }
    }

    /// Returns an event that has not arrived, among the first `count` events of the unsplit state.
    pub(super) fn missing_event(&self, count: u64) -> Option<&Event> {
        let mut oldest = self.undelivered.values().filter_map(|queue| queue.front());
        oldest.find(|(number, _)| *number < count).map(|it| &it.1)
    }
}
