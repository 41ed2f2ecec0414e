//! [`Queue`]: the commands that wait to be proposed, and their batching into entries.
//!
//! *Patterns of Distributed Systems*, "Request Batch".

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Commands, Entry, EntryKind, LogTime, ProposalId, RecordError, Time};
use quorate_mutation::mutated;

use crate::context::outputs::Tickets;
use crate::format::request_header::RequestHeader;

/// Commands of an entry that arrived within this interval share a deadline.
const DEADLINE_GRANULARITY: Duration = Duration::from_millis(1);
/// Size in bytes of the length that precedes each command in an entry.
const LENGTH_PREFIX_BYTES: usize = 4;

/// Returns the client commands in an entry of `kind`, without their headers.
pub(crate) fn client_commands(kind: EntryKind, commands: Commands) -> impl Iterator<Item = Bytes> {
    commands
        .filter(move |_| kind.has_commands())
        .filter_map(move |request| client_command(kind, request.ok()?))
}

/// Returns the client command in a `request` of an entry of `kind`, if it has one.
fn client_command(kind: EntryKind, mut request: Bytes) -> Option<Bytes> {
    if kind == EntryKind::Sessions {
        let header = RequestHeader::decode(&mut request).ok()?;
        return header.has_command().then_some(request);
    }
    Some(request)
}

/// Commands in the order of their arrival. `P` is the *ticket* of a command: a value of the driver,
/// such as a response channel, that is returned with the result.
#[derive(Debug)]
pub(crate) struct Queue<P> {
    queued: VecDeque<Queued<P>>,
}

/// One or more commands that wait to be proposed.
#[derive(Debug)]
pub(crate) enum QueuedCommand {
    Command(Bytes),
    /// A session operation or an idempotency key, with its command.
    InSession(Box<RequestHeader>, Bytes),
    /// An atomic batch: the number of commands, and the commands encoded as in an entry.
    Batch(u32, Bytes),
}

/// A queued command with its ticket and its deadline.
#[derive(Debug)]
struct Queued<P> {
    request: QueuedCommand,
    ticket: P,
    deadline: Time,
}

/// The commands of an entry, with their tickets and deadlines.
#[derive(Debug)]
pub(crate) struct ProposalBatch<P> {
    kind: EntryKind,
    count: u32,
    body: Bytes,
    /// The tickets of the commands that have not timed out.
    pub(crate) tickets: Vec<P>,
    /// The earliest deadline among the tickets.
    pub(crate) deadline: Time,
    /// The positions at which a later deadline begins, with that deadline. Empty unless the
    /// commands arrived at different times.
    later_deadlines: VecDeque<(Position, Time)>,
    /// The commands before this position have timed out.
    expired: Position,
    /// Number of commands that had timed out, and so were omitted, when the batch was last
    /// proposed.
    omitted: u32,
}

/// A position between two commands of a batch, given as the tickets, commands and bytes before it.
#[derive(Clone, Copy, Default, Debug)]
struct Position {
    tickets: usize,
    count: u32,
    bytes: usize,
}

impl<P> ProposalBatch<P> {
    pub(crate) fn new(
        kind: EntryKind,
        count: u32,
        body: Bytes,
        tickets: Vec<P>,
        deadline: Time,
    ) -> Self {
        Self {
            kind,
            count,
            body,
            tickets,
            deadline,
            later_deadlines: VecDeque::new(),
            expired: Position::default(),
            omitted: 0,
        }
    }

    /// Returns an entry with the commands that have not timed out.
    pub(crate) fn propose(&mut self, proposal: ProposalId, wall: LogTime) -> Entry {
        self.omitted = self.expired.count;
        let body = self.body.slice(self.expired.bytes..);
        Entry::new(
            self.kind,
            self.count - self.expired.count,
            proposal,
            wall,
            body,
        )
    }

    /// Removes the tickets whose deadline has passed, except for those with the last deadline. When
    /// that passes, the whole batch times out.
    pub(crate) fn take_expired(&mut self, now: Time) -> impl Iterator<Item = P> + '_ {
        let before = self.expired.tickets;
        while self.deadline <= now
            && let Some((position, deadline)) = self.later_deadlines.pop_front()
        {
            self.expired = position;
            self.deadline = deadline;
        }
        self.tickets.drain(..self.expired.tickets - before)
    }

    /// Removes the commands that `selects` matches, and returns their tickets. If any command
    /// matches in an entry with atomic batches, all commands are removed.
    pub(crate) fn take_where(&mut self, selects: impl Fn(&[u8]) -> bool) -> Vec<P> {
        if !self.commands().any(|command| selects(&command)) {
            return Vec::new();
        }
        let rest = Self::new(self.kind, 0, Bytes::new(), Vec::new(), self.deadline);
        let Self {
            kind,
            count,
            body,
            tickets,
            later_deadlines,
            expired,
            ..
        } = std::mem::replace(self, rest);
        let count = count - expired.count;
        if count as usize != tickets.len() {
            return tickets;
        }
        let commands = Commands::new(count, body.slice(expired.bytes..)).filter_map(Result::ok);
        let mut body = BytesMut::new();
        let mut taken = Vec::new();
        let mut later_deadlines = later_deadlines.into_iter().peekable();
        for (at, (ticket, command)) in (expired.tickets..).zip(tickets.into_iter().zip(commands)) {
            let position = Position {
                tickets: self.tickets.len(),
                count: self.count,
                bytes: body.len(),
            };
            while let Some((_, deadline)) =
                later_deadlines.next_if(|(position, _)| position.tickets == at)
            {
                self.later_deadlines.push_back((position, deadline));
            }
            let is_selected = client_command(kind, command.clone()).is_some_and(|it| selects(&it));
            if is_selected || Commands::push(&mut body, &command).is_err() {
                taken.push(ticket);
            } else {
                self.count += 1;
                self.tickets.push(ticket);
            }
        }
        self.body = body.freeze();
        taken
    }

    /// Returns whether all commands were removed.
    pub(crate) fn is_empty(&self) -> bool {
        self.kind.has_commands() && self.count == 0
    }

    pub(crate) fn commands(&self) -> impl Iterator<Item = Bytes> + use<P> {
        client_commands(self.kind, Commands::new(self.count, self.body.clone()))
    }

    /// Returns the tickets for the entry's commands, which are about to be applied.
    pub(crate) fn into_tickets(self) -> Tickets<P> {
        Tickets::new(self.expired.count - self.omitted, self.tickets)
    }
}

impl QueuedCommand {
    const fn kind(&self) -> EntryKind {
        match self {
            Self::Command(_) | Self::Batch(..) => EntryKind::Commands,
            Self::InSession(..) => EntryKind::Sessions,
        }
    }

    const fn count(&self) -> u32 {
        match self {
            Self::Command(_) | Self::InSession(..) => 1,
            Self::Batch(count, _) => *count,
        }
    }

    /// Returns the size in an entry, including length prefixes but not the session operation.
    const fn bytes(&self) -> usize {
        match self {
            Self::Command(command) | Self::InSession(_, command) => {
                command.len() + LENGTH_PREFIX_BYTES
            }
            Self::Batch(_, body) => body.len(),
        }
    }

    /// Returns whether `selects` matches any client command in this request.
    fn has(&self, selects: impl Fn(&[u8]) -> bool) -> bool {
        match self {
            Self::Command(command) => selects(command),
            Self::InSession(op, command) => op.has_command() && selects(command),
            Self::Batch(count, body) => {
                client_commands(EntryKind::Commands, Commands::new(*count, body.clone()))
                    .any(|command| selects(&command))
            }
        }
    }

    /// Appends this request to the body of an entry.
    fn put(&self, body: &mut BytesMut) -> Result<(), RecordError> {
        match self {
            Self::Command(command) => Commands::push(body, command),
            Self::InSession(op, command) => op.push(body, command),
            Self::Batch(_, commands) => {
                body.extend_from_slice(commands);
                Ok(())
            }
        }
    }
}

impl<P> Queue<P> {
    pub(crate) fn new() -> Self {
        Self {
            queued: VecDeque::new(),
        }
    }

    pub(crate) fn push(&mut self, request: QueuedCommand, ticket: P, deadline: Time) {
        let queued = Queued {
            request,
            ticket,
            deadline,
        };
        if mutated("node/last-in-first-out") {
            self.queued.push_front(queued);
        } else {
            self.queued.push_back(queued);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    /// Returns whether any command has an idempotency key.
    pub(crate) fn has_keyed(&self) -> bool {
        self.queued.iter().any(|queued| match &queued.request {
            QueuedCommand::InSession(header, _) => matches!(**header, RequestHeader::Keyed(..)),
            QueuedCommand::Command(_) | QueuedCommand::Batch(..) => false,
        })
    }

    /// Removes the commands for the next entry: as many as fit into `bytes_max`, and at least one.
    /// An atomic batch is never split.
    pub(crate) fn next(&mut self, bytes_max: usize) -> Option<ProposalBatch<P>> {
        if let Some(alone) = self.lone_batch() {
            return Some(alone);
        }
        let first = self.queued.front()?;
        let deadline = first.deadline;
        let kind = first.request.kind();
        let (commands, bytes) = self.fitting(kind, bytes_max);
        let session_op_bytes = if kind == EntryKind::Sessions {
            commands * RequestHeader::BYTES_MAX
        } else {
            0
        };
        let mut body = BytesMut::with_capacity(bytes + session_op_bytes);
        let mut count = 0;
        let mut tickets = Vec::with_capacity(commands);
        let mut latest = deadline;
        let mut later_deadlines = VecDeque::new();
        while let Some(next) = self
            .queued
            .front()
            .filter(|next| next.request.kind() == kind)
        {
            let is_full = body.len() + next.request.bytes() > bytes_max;
            if is_full && !tickets.is_empty() {
                break;
            }
            let position = Position {
                tickets: tickets.len(),
                count,
                bytes: body.len(),
            };
            // The handle has checked the size of every command, so an error only ends the batch.
            if next.request.put(&mut body).is_err() {
                break;
            }
            if next.deadline > latest + DEADLINE_GRANULARITY {
                latest = next.deadline;
                later_deadlines.push_back((position, latest));
            }
            count += next.request.count();
            tickets.extend(self.queued.pop_front().map(|queued| queued.ticket));
        }
        let body = body.freeze();
        Some(ProposalBatch {
            later_deadlines,
            ..ProposalBatch::new(kind, count, body, tickets, deadline)
        })
    }

    /// Returns the number and the bytes of the queued commands that fit into an entry of `kind`.
    /// The bytes exclude session operations.
    fn fitting(&self, kind: EntryKind, bytes_max: usize) -> (usize, usize) {
        let mut commands = 0;
        let mut bytes = 0;
        for next in self
            .queued
            .iter()
            .take_while(|next| next.request.kind() == kind)
        {
            let with_next = bytes + next.request.bytes();
            if with_next > bytes_max && commands > 0 {
                break;
            }
            commands += 1;
            bytes = with_next;
        }
        (commands, bytes)
    }

    /// Turns an atomic batch into the body of an entry without copying it, if nothing else is
    /// queued.
    fn lone_batch(&mut self) -> Option<ProposalBatch<P>> {
        let (count, body) = match &self.queued.front()?.request {
            QueuedCommand::Batch(count, body) if self.queued.len() == 1 => (*count, body.clone()),
            _ => return None,
        };
        let Queued {
            request,
            ticket,
            deadline,
        } = self.queued.pop_front()?;
        Some(ProposalBatch::new(
            request.kind(),
            count,
            body,
            vec![ticket],
            deadline,
        ))
    }

    /// Removes the commands whose deadline has passed. All commands have the same timeout, so the
    /// queue is sorted by deadline.
    pub(crate) fn take_expired(&mut self, now: Time) -> impl Iterator<Item = P> + '_ {
        std::iter::from_fn(move || {
            if self.deadline()? > now {
                return None;
            }
            self.queued.pop_front().map(|expired| expired.ticket)
        })
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.queued.shrink_to_fit();
    }

    /// Returns the earliest deadline.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.queued.front().map(|queued| queued.deadline)
    }

    /// Removes the commands that `selects` matches, and returns their tickets. The other commands
    /// keep their order.
    pub(crate) fn take_where(&mut self, selects: impl Fn(&[u8]) -> bool) -> Vec<P> {
        let mut taken = Vec::new();
        for _ in 0..self.queued.len() {
            match self.queued.pop_front() {
                Some(queued) if queued.request.has(&selects) => taken.push(queued.ticket),
                Some(Queued {
                    request,
                    ticket,
                    deadline,
                }) => self.push(request, ticket, deadline),
                None => break,
            }
        }
        taken
    }

    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = P> + '_ {
        self.queued.drain(..).map(|queued| queued.ticket)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::SessionOp;

    use super::*;

    fn command(len: usize) -> QueuedCommand {
        QueuedCommand::Command(vec![7; len].into())
    }

    fn batch(count: u32, len: usize) -> QueuedCommand {
        let mut body = BytesMut::new();
        (0..count).for_each(|_| Commands::push(&mut body, &vec![7; len]).unwrap());
        QueuedCommand::Batch(count, body.freeze())
    }

    fn batches(bytes_max: usize, request: Vec<QueuedCommand>) -> Vec<(u32, usize, Vec<usize>)> {
        let mut queue = Queue::new();
        for (ticket, request) in request.into_iter().enumerate() {
            queue.push(request, ticket, Time::ZERO);
        }
        let batches = std::iter::from_fn(|| queue.next(bytes_max));
        let batches = batches
            .map(|it| (it.count, it.body.len(), it.tickets))
            .collect();
        assert!(queue.is_empty());
        batches
    }

    #[test]
    fn next_batches_up_to_limit_and_keeps_atomic_batch_whole() {
        let queued = vec![command(6), batch(2, 6), batch(3, 6), command(6)];
        assert_eq!(batches(1000, queued), [(7, 70, vec![0, 1, 2, 3])]);
        let queued = vec![command(6), batch(2, 6), batch(3, 6), command(6)];
        assert_eq!(
            batches(40, queued),
            [(3, 30, vec![0, 1]), (4, 40, vec![2, 3])]
        );
    }

    #[test]
    fn next_lone_batch_is_not_copied() {
        let alone = batch(2, 6);
        let QueuedCommand::Batch(_, body) = &alone else {
            panic!("expected a batch")
        };
        let bytes = body.clone();
        let at = body.as_ptr();
        let mut queue = Queue::new();
        queue.push(alone, 0, Time::ZERO);
        let proposed = queue.next(5).expect("a command is queued");
        assert_eq!(
            (proposed.count, &proposed.body, proposed.body.as_ptr()),
            (2, &bytes, at)
        );
        assert_eq!((proposed.tickets, queue.is_empty()), (vec![0], true));
    }

    #[test]
    fn next_long_queue_allocates_only_for_one_entry() {
        let mut queue = Queue::new();
        (0..10_000).for_each(|ticket| queue.push(command(6), ticket, Time::ZERO));
        let first = queue.next(1000).expect("a command is queued");
        assert_eq!((first.tickets.len(), first.tickets.capacity()), (100, 100));
    }

    #[test]
    fn next_oversized_batch_gets_own_entry() {
        let queued = vec![command(6), batch(5, 6), command(6)];
        assert_eq!(
            batches(20, queued),
            [(1, 10, vec![0]), (5, 50, vec![1]), (1, 10, vec![2])]
        );
    }

    #[test]
    fn next_session_request_gets_own_entry() {
        let op = || Box::new(RequestHeader::Session(SessionOp::Open { idle_max_ms: 5 }));
        let queued = vec![
            command(6),
            QueuedCommand::InSession(op(), Bytes::new()),
            batch(1, 6),
        ];
        let tickets: Vec<_> = batches(1000, queued)
            .into_iter()
            .map(|proposed| proposed.2)
            .collect();
        assert_eq!(tickets, [[0], [1], [2]]);
    }
}
