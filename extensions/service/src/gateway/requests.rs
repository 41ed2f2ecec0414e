//! The routes for commands and for queries.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use axum::routing::post;
use bytes::Bytes;
use quorate::internal::{
    INTERNAL_COMMAND, NodeInternals, UpgradeInternals, caught, is_internal_command,
};
use quorate::machine::{Index, SerdePayload};
use quorate::runtime::{IdempotencyKey, KeyedError};
use quorate::{Error, Node, ReadLevel};
use quorate_net::internal::{LoadShedder, ResponseBudget};
use serde::{Deserialize, Serialize};

use super::error::{GatewayError, json_response};
use super::idempotency::idempotency_key;
use super::routes::{COMMANDS, QUERIES};
use super::{json, response};
use crate::json_text::with_fingerprints;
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
    let key = idempotency_key(&headers)?;
    let has_key = key.is_some();
    let command = S::Command::from_serde(json::parse(&body, "command")?);
    if is_internal_command::<S>(&command) {
        return Err(GatewayError::new(
            StatusCode::FORBIDDEN,
            "internal_command",
            INTERNAL_COMMAND,
        ));
    }
    let bytes = body.len();
    let keyed = key.map(|key| (key, body));
    let propose = || propose(&requests.node, keyed, command);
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

/// Proposes `command`. `keyed` has its idempotency key, and the body of its request.
async fn propose<S: Servable>(
    node: &Node<S>,
    keyed: Option<(IdempotencyKey, Bytes)>,
    command: S::Command,
) -> Result<Applied<S::Response>, KeyedError> {
    let Some((key, body)) = keyed else {
        let proposed = node.propose_indexed(command).await;
        let (index, response) = proposed.map_err(KeyedError::Request)?;
        return Ok(Applied {
            response,
            index: index.0,
            replayed: false,
        });
    };
    let [first, second] = fingerprinted(node, key, &body).await?;
    let parse_again = || json::parse(&body, "command").map(S::Command::from_serde);
    let mut keyed = node.propose_with_key(first, command).await;
    if matches!(keyed, Err(KeyedError::KeyReused))
        && let Ok(command) = parse_again()
    {
        keyed = node.propose_with_key(second, command).await;
    }
    let keyed = keyed?;
    Ok(Applied {
        response: keyed.response,
        index: keyed.index.0,
        replayed: keyed.is_replayed,
    })
}

/// Returns `key` with each fingerprint that an earlier attempt may have stored: that of the value
/// in `body`, and that of its bytes. A new key is stored with the first fingerprint.
///
/// Release 0.1.3 knows only the bytes, so they come first while a retry may reach that release.
async fn fingerprinted<S: Servable>(
    node: &Node<S>,
    key: IdempotencyKey,
    body: &[u8],
) -> Result<[IdempotencyKey; 2], Error> {
    if !node.upgrade().has_agreed_schema() {
        // A node that has just started may not have applied the agreement yet.
        node.enable_keys().await?;
    }
    let [by_value, by_bytes] = with_fingerprints(key, body);
    Ok(if node.upgrade().has_agreed_schema() {
        [by_value, by_bytes]
    } else {
        [by_bytes, by_value]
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
            Err(if has_key {
                GatewayError::from(KeyedError::Request(error)).with_remedy(
                    "send the request again with the same Idempotency-Key, to any member",
                )
            } else {
                GatewayError::from(error).with_remedy(
                    "do not send the command again, because it may still take effect, even after a read; give each command an Idempotency-Key, which makes retries safe",
                )
            })
        }
        KeyedError::KeyReused => Err(GatewayError::from(error).with_remedy(
            "a command with this key was applied; for a retry, send the body of the first attempt, and use a new key only for a new command",
        )),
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
