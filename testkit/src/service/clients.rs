//! The simulated clients. The sessions are shared, so several members may send the same request at
//! the same time.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus_api::{Error, Index, Payload, SessionId, SessionOp, StateMachine};
use quorate_node::{ReadLevel, SessionAnswer};

use super::history::Source;
use super::member::Member;
use super::probe::Tagged;
use super::seen::Exchanges;
use crate::Random;

const SESSIONS: usize = 3;
/// Maximum pause between two requests of a member, in milliseconds.
const PAUSE_MILLIS_MAX: u64 = 200;
/// Maximum number of commands that are proposed together, and usually share an entry.
const BURST_MAX: u64 = 4;
/// The idle time of a session. No run lasts as long.
const IDLE_MILLIS_MAX: u64 = 86_400_000;

/// The state of all clients.
#[derive(Default)]
pub(super) struct Clients {
    sessions: [Option<Session>; SESSIONS],
    requests: u64,
    /// The highest index that a client has got a response for.
    pub(super) acknowledged: Index,
    /// The responses that the generator sees.
    exchanges: Exchanges,
}

/// A client session, which has at most one request in flight.
struct Session {
    id: SessionId,
    sequence: u64,
    /// The number and the encoded command of the request that awaits its response.
    pending: Option<(u64, Bytes)>,
}

impl<S: StateMachine> Member<S> {
    /// Sends requests to this member until the faults stop.
    pub(super) async fn run_clients(&self) {
        let mut rng = self.process.random("clients");
        while !self.process.is_recovery_phase() {
            // A client that gives up early leaves its request in flight.
            let timeout = Duration::from_millis(if rng.one_in(4) { rng.below(10) } else { 1000 });
            let request = async {
                match rng.below(8) {
                    0 => self.read().await,
                    1 | 2 => {
                        let writes: Vec<_> = (0..rng.between(1, BURST_MAX))
                            .map(|_| self.draw(&mut rng))
                            .collect();
                        join_all(writes.into_iter().flatten().map(|write| self.write(write))).await;
                    }
                    _ => self.write_in_session(&mut rng).await,
                }
            };
            self.process.timeout(timeout, request).await;
            // An idle period lets the group quiesce.
            let is_idle = self.world.lock().idle.contains(&self.process.now());
            self.process
                .sleep(Duration::from_millis(if is_idle {
                    4000
                } else {
                    rng.below(PAUSE_MILLIS_MAX)
                }))
                .await;
        }
    }

    /// Returns the number and the command of a new request. Returns `None` after a violation.
    pub(super) fn draw(&self, rng: &mut Random) -> Option<(u64, Tagged<S::Command>)> {
        let seen = self.world.lock().clients.exchanges.seen();
        let command = (self.recorder.program.command)(rng, &seen).round_trip();
        let command = command
            .inspect_err(|error| {
                self.history()
                    .violate(format_args!("a command is refused: {error}"));
            })
            .ok()?;
        let clients = &mut self.world.lock().clients;
        clients.requests += 1;
        Some((
            clients.requests,
            Tagged {
                source: Source::Request(clients.requests),
                command,
            },
        ))
    }

    /// Proposes a command without a session, and returns its index.
    pub(super) async fn write(
        &self,
        (request, command): (u64, Tagged<S::Command>),
    ) -> Result<Index, Error> {
        match self.node.propose_indexed(command).await {
            Ok((index, response)) => {
                self.acknowledge(
                    request,
                    index,
                    Some(&self.recorder.encode("a response", &response)),
                );
                Ok(index)
            }
            Err(error) if error.may_have_happened() => Err(error),
            Err(error) => {
                self.history().record_rejection(request);
                Err(error)
            }
        }
    }

    /// Sends the pending request of a random session, or else a new request.
    async fn write_in_session(&self, rng: &mut Random) {
        let slot = rng.below(SESSIONS as u64) as usize;
        let Some((request, command)) = self.draw(rng) else {
            return;
        };
        let new = (request, self.recorder.encode("a command", &command));
        let attempt = self.world.lock().clients.sessions[slot]
            .as_mut()
            .map(|session| {
                if session.pending.is_some() {
                    self.history().count("retries in sessions");
                }
                (
                    session.id,
                    session.sequence,
                    session.pending.get_or_insert(new).clone(),
                )
            });
        let Some((session, sequence, (request, command))) = attempt else {
            if let Ok((_, SessionAnswer::Opened(id))) =
                self.node.open_session(IDLE_MILLIS_MAX).await
            {
                self.world.lock().clients.sessions[slot].get_or_insert(Session {
                    id,
                    sequence: 1,
                    pending: None,
                });
            }
            return;
        };
        let op = SessionOp::Command {
            session,
            sequence,
            acknowledged: sequence,
        };
        match self.node.propose_in_session(op, command).await {
            Ok((index, SessionAnswer::Answered(response))) => {
                self.acknowledge(request, index, Some(&response));
            }
            Ok((index, _)) => self.acknowledge(request, index, None),
            Err(Error::SessionExpired { .. }) => {
                self.history()
                    .violate(format_args!("{} has lost a session", self.recorder.replica));
            }
            // The command needs a newer version. The client gives up.
            Err(Error::Refused { .. }) => {}
            Err(_) => return,
        }
        if let Some(session) = self.world.lock().clients.sessions[slot]
            .as_mut()
            .filter(|session| session.sequence == sequence)
        {
            session.sequence = sequence + 1;
            session.pending = None;
        }
    }

    fn acknowledge(&self, request: u64, index: Index, response: Option<&Bytes>) {
        self.history().record_response::<S>(request, response);
        let command = self.history().command_of(request);
        let clients = &mut self.world.lock().clients;
        clients.acknowledged = clients.acknowledged.max(index);
        if let (Some(command), Some(response)) = (command, response) {
            clients.exchanges.record(request, command, response.clone());
        }
    }

    /// Checks that a linearizable read barrier covers all acknowledged writes.
    async fn read(&self) {
        let acknowledged = self.world.lock().clients.acknowledged;
        match self.node.read_barrier(ReadLevel::Linearizable).await {
            Ok(index) if index < acknowledged => self.history().violate(format_args!(
                "a read on {} ends at entry {index}, but entry {acknowledged} was acknowledged before",
                self.recorder.replica
            )),
            Ok(_) => self.history().count("reads checked"),
            Err(_) => {}
        }
    }
}
