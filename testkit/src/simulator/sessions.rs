//! Simulated clients with sessions. They send each command several times to random nodes: while an
//! earlier attempt is in flight, and sometimes after the response.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Engine, Error, Payload, Role, SessionOp};
use quorate_node::SessionAnswer;

use super::run::Checked;
use super::{SimEvent, Simulation, Violation};
use crate::cluster::OpId;
use crate::kernel::delay::Resolution;

/// Time between two requests of a client.
const REQUEST_INTERVAL: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_secs(1);

/// Time between two attempts of a request.
const RETRY_INTERVAL: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(3);

impl<E: Engine> Simulation<E> {
    /// Sends a client's next request in its session, and schedules the request after it.
    pub(super) fn next_session_request(&mut self, client: u64) -> Checked {
        let wait = Resolution::Micros.uniform(&mut self.rngs.session, &REQUEST_INTERVAL);
        self.queue
            .schedule_in(wait, SimEvent::SessionRequest { client });
        match self.sessions.begin(client) {
            Some(request_id) => self.send_session_request(request_id),
            None => Ok(()),
        }
    }

    /// Sends or resends a request in a session, and schedules the next attempt.
    pub(super) fn send_session_request(&mut self, request_id: u64) -> Checked {
        let now = self.queue.now();
        let Some(request) = self.sessions.requests.get(&request_id).cloned() else {
            return Ok(());
        };
        if request.ended || (request.answer.is_some() && !self.rngs.session.one_in(3)) {
            return Ok(());
        }
        let wait = Resolution::Micros.uniform(&mut self.rngs.session, &RETRY_INTERVAL);
        self.schedule_at(now + wait, SimEvent::SessionRetry { request_id });
        let at = self.next_node();
        let idle_max_ms = self.rngs.session.between(500, 60_000);
        let mut command = BytesMut::new();
        let op = match request.session {
            None => {
                command.extend_from_slice(quorate_node::internal::UNIQUE_SESSION);
                SessionOp::Open { idle_max_ms }
            }
            Some(session) => {
                let encoded = (request_id, Vec::<u8>::new()).encode(&mut command);
                encoded.map_err(|error| Violation {
                    property: "commands encode",
                    what: error.0,
                })?;
                let acknowledged = self.sessions.lowest_open(session).min(request.sequence);
                SessionOp::Command {
                    session,
                    sequence: request.sequence,
                    acknowledged,
                }
            }
        };
        let member = &mut self.members[at];
        let local = member.local(now);
        if let Some(running) = member
            .running
            .as_mut()
            .filter(|_| now >= member.paused_until)
        {
            running
                .replica
                .propose_in_session(local, op, command.freeze(), request_id);
            self.count("requests in sessions");
            return self.advance_replica(at);
        }
        Ok(())
    }

    /// Draws the node for the next attempt. In the recovery phase, prefers nodes that know a leader
    /// or need none, because a removed node may never learn of a leader again.
    fn next_node(&mut self) -> usize {
        let decides = |member: &super::Member<E>| {
            let status = member.engine().map(Engine::standing);
            status.is_some_and(|status| status.leader.is_some() || status.role == Role::Peer)
        };
        let all = 0..self.members.len();
        let useful: Vec<usize> = all
            .clone()
            .filter(|at| decides(&self.members[*at]))
            .collect();
        let choice = if self.is_recovering() && !useful.is_empty() {
            useful
        } else {
            all.collect()
        };
        choice[self.rngs.session.below(choice.len() as u64) as usize]
    }

    /// Records and checks the reply to a request in a session.
    pub(super) fn replied(
        &mut self,
        request_id: OpId,
        reply: Result<SessionAnswer, Error>,
    ) -> Checked {
        let Some(request) = self.sessions.requests.get_mut(&request_id) else {
            return Ok(());
        };
        let client = request.client;
        match reply {
            Ok(SessionAnswer::Opened(session)) if request.answer.is_none() => {
                request.answer = Some(Bytes::new());
                self.sessions.clients.insert(client, Some(session));
                self.count("sessions opened");
            }
            Ok(SessionAnswer::Answered(answer)) => {
                let before = request.answer.replace(answer.clone());
                self.count("commands in sessions answered");
                if let Some(before) = before {
                    self.count("duplicates in sessions answered");
                    self.checkers.repeated(request_id, &before, &answer)?;
                }
            }
            Err(Error::SessionExpired { session }) => {
                self.sessions.end_session(session);
                self.count("sessions expired");
            }
            // Any other reply is valid only if the client no longer waits for it.
            other => self
                .checkers
                .unexpected_reply(request_id, request, &other)?,
        }
        Ok(())
    }
}
