//! The routes for commands and for queries.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use axum::routing::post;
use bytes::Bytes;
use quorate::internal::{INTERNAL_COMMAND, NodeInternals, caught};
use quorate::machine::{Index, SerdePayload};
use quorate::runtime::{IdempotencyKey, KeyedError};
use quorate::{Node, ReadLevel};
use quorate_net::internal::{LoadShedder, ResponseBudget};
use serde::{Deserialize, Serialize};

use super::error::{GatewayError, json_response};
use super::idempotency::idempotency_key;
use super::routes::{COMMANDS, QUERIES};
use super::{json, response};
use crate::{Servable, read_level};

/// The state of both routes.
struct Requests<S: Servable> {
    node: Node<S>,
    shedder: LoadShedder,
    responses: ResponseBudget,
}

/// A command has no parameters. Ignoring `?idempotency_key=` would apply a retry twice.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CommandParameters {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct QueryParameters {
    level: Option<String>,
}

/// The result of a command that was applied.
#[derive(Serialize)]
struct Applied<R> {
    response: R,
    index: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    replayed: bool,
}

#[derive(Serialize)]
struct Answered<A> {
    answer: A,
}

pub(super) fn routes<S: Servable>(node: Node<S>, responses: ResponseBudget) -> Router {
    let requests = Requests {
        shedder: LoadShedder::new(node.request_timeout()),
        node,
        responses,
    };
    Router::new()
        .route(COMMANDS, post(command::<S>))
        .route(QUERIES, post(query::<S>))
        .with_state(Arc::new(requests))
}

async fn command<S: Servable>(
    State(requests): State<Arc<Requests<S>>>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, GatewayError> {
    let Query(CommandParameters {}) = Query::try_from_uri(&uri)?;
    // The encoding of the command may differ between two parses of a body: a `HashMap` has another
    // order, and a newer version of the service may add a field.
    let key = idempotency_key(&headers)?.map(|key| key.with_fingerprint(body.trim_ascii()));
    let has_key = key.is_some();
    let command = S::Command::from_serde(json::parse(&body, "command")?);
    if S::is_internal_command(&command) {
        return Err(GatewayError::new(
            StatusCode::FORBIDDEN,
            "internal_command",
            INTERNAL_COMMAND,
        ));
    }
    let bytes = body.len();
    drop(body);
    let propose = || propose(&requests.node, key, command);
    let applied = match requests.shedder.run(bytes, propose).await? {
        Ok(applied) => applied,
        Err(error) => return command_failure(error, has_key),
    };
    let shown = Applied {
        response: applied.response.as_serde(),
        index: applied.index,
        replayed: applied.replayed,
    };
    let line = json::to_line(&shown, "the response of the applied command")
        .and_then(|line| response::reserve(line, &requests.responses));
    Ok(match line {
        Ok(line) => json_response(StatusCode::OK, line),
        Err(error) => {
            response::without_response(StatusCode::OK, Some(Index(applied.index)), &error)
        }
    })
}

async fn propose<S: Servable>(
    node: &Node<S>,
    key: Option<IdempotencyKey>,
    command: S::Command,
) -> Result<Applied<S::Response>, KeyedError> {
    let Some(key) = key else {
        let proposed = node.propose_indexed(command).await;
        let (index, response) = proposed.map_err(KeyedError::Request)?;
        return Ok(Applied {
            response,
            index: index.0,
            replayed: false,
        });
    };
    let keyed = node.propose_with_key(key, command).await?;
    Ok(Applied {
        response: keyed.response,
        index: keyed.index.0,
        replayed: keyed.is_replayed,
    })
}

/// Returns the response to a proposal that has ended with `error`.
pub(super) fn command_failure(error: KeyedError, has_key: bool) -> Result<Response, GatewayError> {
    match error {
        KeyedError::Request(error) if error.was_applied() => Ok(response::without_response(
            StatusCode::OK,
            None,
            &error.into(),
        )),
        KeyedError::Request(error) if error.may_have_happened() => {
            let remedy = if has_key {
                "send the request again with the same Idempotency-Key, to any member"
            } else {
                "read the state before you send the command again; a command with the header Idempotency-Key is safe to retry"
            };
            Err(GatewayError::from(error).with_remedy(remedy))
        }
        error => Err(error.into()),
    }
}

async fn query<S: Servable>(
    State(requests): State<Arc<Requests<S>>>,
    uri: Uri,
    body: Bytes,
) -> Result<Response, GatewayError> {
    let Query(QueryParameters { level }) = Query::try_from_uri(&uri)?;
    let level = level.map_or(Ok(ReadLevel::Linearizable), |level| parse_level(&level))?;
    let query = match json::parse_with_size(&body, "query") {
        // The query `()` needs no body.
        Err(error) if body.is_empty() => json::parse_with_size(b"null", "query").or(Err(error)),
        parsed => parsed,
    };
    let (query, decoded_bytes) = query?;
    let query = S::Query::from_serde(query);
    let permit = requests.node.reserve_decoded(decoded_bytes)?;
    let responses = requests.responses.clone();
    // The node runs all waiting queries back to back. If this task reserved the budget, all their
    // answers would be in memory before the first reservation.
    let evaluate = move |state: &S, query| {
        let _permit = permit;
        let answer = caught(|| state.query(query))
            .map_err(|message| GatewayError::panicked("a query", &message))?;
        let answer = answer.as_serde();
        response::reserve(
            json::to_line(&Answered { answer }, "the answer")?,
            &responses,
        )
    };
    let line = requests.node.query_with(level, query, evaluate).await??;
    Ok(json_response(StatusCode::OK, line))
}

/// Parses `linearizable`, `lease`, `at-least:INDEX` or `stale:DURATION`.
pub(super) fn parse_level(text: &str) -> Result<ReadLevel, GatewayError> {
    read_level::parse(text).map_err(|remedy| {
        GatewayError::invalid(format!("{text:?} is no read level")).with_remedy(remedy)
    })
}
