//! [`SessionRequests`]: the requests of clients with sessions, and their responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::SessionId;

/// The bit that marks the request IDs and the commands of clients with sessions.
pub(crate) const IN_SESSION: u64 = 1 << 63;

/// All requests in sessions, by request ID.
#[derive(Clone, Debug, Default)]
pub struct SessionRequests {
    pub(crate) requests: BTreeMap<u64, Request>,
    /// The current session of each client, if it has one.
    pub(crate) clients: BTreeMap<u64, Option<SessionId>>,
    /// The last request ID, without the bit `IN_SESSION`.
    newest: u64,
}

/// One request in a session: a command, or the opening of the session.
#[derive(Clone, Debug)]
pub struct Request {
    pub(crate) client: u64,
    /// The session, or `None` for a request that opens a session.
    pub session: Option<SessionId>,
    /// The sequence number of the command in its session.
    pub sequence: u64,
    /// The encoded response, once there is a response.
    pub answer: Option<Bytes>,
    /// Whether the session has expired, so that no client waits for the response.
    pub ended: bool,
}

/// Maximum number of commands in flight in one session.
const IN_FLIGHT_MAX: usize = 3;

impl SessionRequests {
    /// Returns the requests with their IDs. An ID is also the number of the request's
    /// command.
    pub fn requests(&self) -> impl Iterator<Item = (u64, &Request)> {
        self.requests
            .iter()
            .map(|(request_id, request)| (*request_id, request))
    }

    /// Returns whether no client waits for a response.
    pub(crate) fn is_idle(&self) -> bool {
        self.requests
            .values()
            .all(|request| request.answer.is_some() || request.ended)
    }

    /// Records a client's next request, and returns its ID. Returns `None` if the client has
    /// too many requests in flight.
    pub(crate) fn begin(&mut self, client: u64) -> Option<u64> {
        let session = *self.clients.entry(client).or_default();
        let of_session =
            |request: &&Request| request.client == client && request.session == session;
        let open =
            |request: &&Request| of_session(request) && request.answer.is_none() && !request.ended;
        let limit = if session.is_some() { IN_FLIGHT_MAX } else { 1 };
        if self.requests.values().filter(open).count() >= limit {
            return None;
        }
        let sequence = self.requests.values().filter(of_session).count() as u64 + 1;
        self.newest += 1;
        let request_id = IN_SESSION | self.newest;
        self.requests.insert(
            request_id,
            Request {
                client,
                session,
                sequence,
                answer: None,
                ended: false,
            },
        );
        Some(request_id)
    }

    /// Returns the lowest sequence number without a response in `session`, or `u64::MAX` if there
    /// is none.
    pub(crate) fn lowest_open(&self, session: SessionId) -> u64 {
        let open =
            |request: &&Request| request.session == Some(session) && request.answer.is_none();
        let lowest = self
            .requests
            .values()
            .filter(open)
            .map(|request| request.sequence)
            .min();
        lowest.unwrap_or(u64::MAX)
    }

    pub(crate) fn end_session(&mut self, session: SessionId) {
        let of_session = self
            .requests
            .values_mut()
            .filter(|request| request.session == Some(session));
        of_session
            .filter(|request| request.answer.is_none())
            .for_each(|request| request.ended = true);
        self.clients
            .values_mut()
            .filter(|current| **current == Some(session))
            .for_each(|current| *current = None);
    }
}
