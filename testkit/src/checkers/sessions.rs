//! Exactly-once sessions: a command in a session is applied once, however often and on whichever
//! nodes it is proposed. All responses to the command have the same bytes.

use bytes::Bytes;
use quorate_consensus_api::{Error, Payload, StateMachine};
use quorate_node::SessionAnswer;

use super::{Checked, require, violated};
use crate::cluster::{IN_SESSION, Ledger, SessionRequest, SessionRequests};

pub(super) const NAME: &str = "sessions";

/// Checks that a repeated response equals the earlier response.
pub(super) fn repeated(request_id: u64, before: &Bytes, response_bytes: &Bytes) -> Checked {
    require(
        before == response_bytes,
        "a repeated command is answered the same",
        || {
            format!(
                "command {} was answered {before:?}, and then {response_bytes:?}",
                request_id & !IN_SESSION
            )
        },
    )
}

/// Checks a reply that is neither a response to a command nor the first opening of a session.
pub(super) fn unexpected_reply(
    request_id: u64,
    request: &SessionRequest,
    reply: &Result<SessionAnswer, Error>,
) -> Checked {
    let opening = request.session.is_none();
    let has_response = request.answer.is_some();
    let is_expected = match reply {
        Ok(SessionAnswer::Opened(_)) => opening,
        Err(Error::OutcomeUnknown { .. }) => has_response || request.ended,
        _ => false,
    };
    require(
        is_expected,
        "a command in a session gets a response, or its session has ended",
        || {
            format!(
                "command {} of {request:?}: {reply:?}",
                request_id & !IN_SESSION
            )
        },
    )
}

/// Checks that no command was applied twice, and that each acknowledged command is at the position
/// in its response.
pub(super) fn check_at_end(session_requests: &SessionRequests, ledger: &Ledger) -> Checked {
    if let Some(twice) = ledger
        .doubled
        .iter()
        .find(|command| **command & IN_SESSION != 0)
    {
        let what = format!("command {} was applied twice", twice & !IN_SESSION);
        return violated("no numbered command is applied twice", what);
    }
    for (request_id, request) in session_requests
        .requests()
        .filter(|(_, request)| request.session.is_some())
    {
        let Some(response_bytes) = &request.answer else {
            continue;
        };
        let response = <Ledger as StateMachine>::Response::decode(response_bytes.clone());
        let position = ledger.applied.get(&request_id);
        let is_applied = response.is_ok_and(|response| position == Some(&(response.0, response.1)));
        require(
            is_applied,
            "no answered command in a session is lost",
            || format!("{request:?} is at {position:?}"),
        )?;
    }
    Ok(())
}
