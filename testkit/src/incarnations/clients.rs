//! Clients. They outlive incarnations, and keep a session until a replica reports it as expired.

use bytes::BytesMut;
use quorate_consensus_api::{ChangeCursor, ChangePosition, Error, Payload, SessionId, SessionOp};
use quorate_node::{ChangeError, SessionAnswer};

use super::Property;
use super::service::Replica;
use super::world::World;
use crate::shared::Shared;

/// Idle timeout of a session. It is longer than a run, so that only a new incarnation ends a
/// session.
const IDLE_MAX_MS: u64 = 3_600_000;

/// A client that writes unique numbers in a session, one at a time.
#[derive(Default)]
pub(super) struct Client {
    /// The client's session, and the incarnation that opened the session.
    session: Option<(SessionId, usize)>,
    /// The sequence number of the latest command.
    sequence: u64,
    /// The command without a response, and the incarnation that it was sent to.
    pending: Option<(u64, usize)>,
}

/// A consumer of changes, which stores its cursor outside the group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Consumer {
    cursor: ChangeCursor,
    /// The incarnation that `cursor` belongs to.
    incarnation: usize,
    /// The number of values in the state at `cursor`.
    values: usize,
}

impl World {
    /// Returns the sequence number and the command that a client sends next. A command is retried
    /// only within one incarnation.
    fn next_command(&mut self, client: usize, incarnation: usize) -> (u64, u64) {
        let client = &mut self.clients[client];
        if let Some((command, _)) = client
            .pending
            .filter(|(_, sent_to)| *sent_to == incarnation)
        {
            return (client.sequence, command);
        }
        self.last_command += 1;
        client.sequence += 1;
        client.pending = Some((self.last_command, incarnation));
        self.histories[incarnation].sent.insert(self.last_command);
        (client.sequence, self.last_command)
    }
}

impl Replica {
    /// Sends the next request of a client. Returns whether a write was acknowledged.
    pub(super) async fn request(self, world: Shared<World>, client: usize) -> bool {
        let session = world.lock().clients[client].session;
        let Some((session, opened_in)) = session else {
            self.open_session(&world, client).await;
            return false;
        };
        let (sequence, command) = world.lock().next_command(client, self.incarnation);
        let mut bytes = BytesMut::new();
        command.encode(&mut bytes).expect("a number can be encoded");
        let op = SessionOp::Command {
            session,
            sequence,
            acknowledged: sequence,
        };
        let reply = self.node.propose_in_session(op, bytes.freeze()).await;
        let mut world = world.lock();
        let is_old_session = opened_in != self.incarnation;
        match reply {
            Ok((_, SessionAnswer::Answered(response))) => {
                let response =
                    <(u64, u64)>::decode(response).expect("the state machine encoded it");
                let checked = world.histories[self.incarnation].acknowledge(command, response);
                world.report(self.node.id(), checked);
                world.findings.count(if is_old_session {
                    "writes in restored sessions"
                } else {
                    "writes answered"
                });
                world.clients[client]
                    .pending
                    .take_if(|(pending, _)| *pending == command);
                return true;
            }
            Err(Error::SessionExpired { .. }) if is_old_session => {
                world
                    .findings
                    .count("sessions of earlier incarnations refused");
                if world.clients[client].session == Some((session, opened_in)) {
                    world.clients[client] = Client::default();
                }
            }
            Ok(_) | Err(Error::SessionExpired { .. }) => {
                let what = format!("answers command {command} of a live session with {reply:?}");
                world.report(self.node.id(), Err((Property::Sessions, what)));
            }
            Err(_) => {}
        }
        false
    }

    /// Opens a session for `client`, and checks that no other client was given the same ID.
    async fn open_session(&self, world: &Shared<World>, client: usize) {
        let Ok((_, SessionAnswer::Opened(session))) = self.node.open_session(IDLE_MAX_MS).await
        else {
            return;
        };
        let mut world = world.lock();
        if let Some(other) = world
            .owners
            .insert(session, client)
            .filter(|other| *other != client)
        {
            let what =
                format!("gives client {client} the ID {session:?}, which client {other} has got");
            world.report(self.node.id(), Err((Property::Sessions, what)));
        }
        world.clients[client]
            .session
            .get_or_insert((session, self.incarnation));
    }

    /// Reads the consumer's next change. A consumer without a cursor reads the state instead.
    /// Returns whether the consumer has advanced.
    pub(super) async fn consume(self, world: Shared<World>) -> bool {
        if self.incarnation != world.lock().incarnation() {
            return false;
        }
        let Some(consumer) = world.lock().consumer else {
            let read = self
                .node
                .read(|machine| (machine.values.0.len(), machine.next_change))
                .await;
            let Ok((values, Some(position))) = read else {
                return false;
            };
            world.lock().consumer = self.consumer_at(position, values);
            return true;
        };
        let mut changes = self.node.resume_changes(consumer.cursor);
        let next = changes.next().await;
        let mut world = world.lock();
        let is_own_cursor = consumer.incarnation == self.incarnation;
        let expected = world.histories[self.incarnation].value_at(consumer.values);
        let advanced = match next {
            Ok(change) if is_own_cursor && Some(change.command) == expected => {
                world.findings.count("changes consumed");
                self.consumer_at(changes.position(), consumer.values + 1)
            }
            Err(ChangeError::OtherCluster { .. }) if !is_own_cursor => {
                world
                    .findings
                    .count("cursors of earlier incarnations refused");
                None
            }
            Err(ChangeError::Compacted { .. }) if is_own_cursor => None,
            Err(ChangeError::Node(_)) => return false,
            next => {
                let what = format!(
                    "continues a cursor of incarnation {} with {next:?}",
                    consumer.incarnation
                );
                world.report(self.node.id(), Err((Property::Cursors, what)));
                None
            }
        };
        if world.consumer == Some(consumer) {
            world.consumer = advanced;
        }
        advanced.is_some()
    }

    /// Returns a consumer at `position`, where the state has `values` values.
    fn consumer_at(&self, position: ChangePosition, values: usize) -> Option<Consumer> {
        Some(Consumer {
            cursor: self.node.changes(position).cursor()?,
            incarnation: self.incarnation,
            values,
        })
    }

    /// Reads the whole state linearizably. Returns whether the read was answered.
    pub(super) async fn read(self, world: Shared<World>) -> bool {
        let (is_stale, len_min) = {
            let world = world.lock();
            (
                self.incarnation != world.incarnation(),
                world.histories[self.incarnation].acknowledged_len,
            )
        };
        let Ok(state) = self.node.read(|machine| machine.values.0.clone()).await else {
            return false;
        };
        let mut world = world.lock();
        let checked = if is_stale {
            Err((
                Property::Isolation,
                format!("answers a read with {state:?} from its old log"),
            ))
        } else {
            world.histories[self.incarnation].check_prefix(&state, len_min)
        };
        world.report(self.node.id(), checked);
        world.findings.count("reads answered");
        true
    }
}
