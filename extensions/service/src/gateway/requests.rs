//! The routes for commands and for queries.

use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use quorate::internal::{
    INTERNAL_COMMAND, NodeInternals, UpgradeInternals, caught, is_internal_command,
};
use quorate::machine::{Index, SerdePayload};
use quorate::runtime::{IdempotencyKey, KeyedError};
use quorate::{Error, Node, Queryable, ReadLevel, StateMachine};
use quorate_net::internal::{LoadShedder, ResponseBudget};
use serde::{Deserialize, Serialize};

use super::error::{GatewayError, json_response};
use super::idempotency::idempotency_key;
use super::routes::{Handled, RequestHandler};
use super::{json, response};
use crate::json_text::with_fingerprints;
use crate::{Servable, read_level};

/// The remedy for the unknown outcome of a command without an idempotency key.
pub(super) const DO_NOT_REPEAT: &str = "do not send the command again, because it may still take effect, even after a read; give each command an Idempotency-Key, which makes retries safe";

/// The remedy for the unknown outcome of a command with an idempotency key.
pub(super) const REPEAT_WITH_KEY: &str =
    "send the request again with the same Idempotency-Key, to any member";
/// The remedy for a key that another command has used.
pub(super) const KEY_WAS_USED: &str = "a command with this key was applied; for a retry, send the body of the first attempt, and use a new key only for a new command";

/// The node or the partitions that execute the requests of both routes.
pub(super) trait Target: Send + Sync + 'static {
    type State: Servable;

    /// Proposes `command`, which was parsed from `body`. An error is the response to the request.
    fn command(
        &self,
        key: Option<IdempotencyKey>,
        body: Bytes,
        command: CommandOf<Self>,
    ) -> impl Future<Output = Result<Applied<ResponseOf<Self>>, Failed>> + Send;

    /// Runs `query`, whose decoded size is `decoded_bytes`, and returns the line with its answer.
    fn query(
        &self,
        level: ReadLevel,
        query: <Self::State as Queryable>::Query,
        decoded_bytes: usize,
        responses: ResponseBudget,
    ) -> impl Future<Output = Result<Bytes, GatewayError>> + Send;
}

type CommandOf<T> = <<T as Target>::State as StateMachine>::Command;
type ResponseOf<T> = <<T as Target>::State as StateMachine>::Response;

/// The response to a command that has not returned its own response.
pub(super) type Failed = Box<Result<Response, GatewayError>>;

/// The state of both routes.
struct Requests<T> {
    target: T,
    responses: ResponseBudget,
}

/// The node of a single group.
pub(super) struct OnNode<S: Servable> {
    node: Node<S>,
    shedder: LoadShedder,
}

impl<S: Servable> OnNode<S> {
    pub(super) fn new(node: Node<S>) -> Self {
        Self {
            shedder: LoadShedder::new(node.request_timeout()),
            node,
        }
    }
}

impl<S: Servable> Target for OnNode<S> {
    type State = S;

    async fn command(
        &self,
        key: Option<IdempotencyKey>,
        body: Bytes,
        command: S::Command,
    ) -> Result<Applied<S::Response>, Failed> {
        let has_key = key.is_some();
        let bytes = body.len();
        let keyed = key.map(|key| (key, body));
        let propose = || propose(&self.node, keyed, command);
        match self.shedder.run(bytes, propose).await {
            Ok(proposed) => proposed.map_err(|error| command_failure(error, has_key).into()),
            Err(busy) => Err(Err(busy.into()).into()),
        }
    }

    async fn query(
        &self,
        level: ReadLevel,
        query: S::Query,
        decoded_bytes: usize,
        responses: ResponseBudget,
    ) -> Result<Bytes, GatewayError> {
        let permit = self.node.reserve_decoded(decoded_bytes)?;
        // The node runs all waiting queries back to back. If this task reserved the budget, all
        // their answers would be in memory before the first reservation.
        let evaluate = move |state: &S, query| {
            let _permit = permit;
            let answer = caught(|| state.query(query))
                .map_err(|message| GatewayError::panicked("a query", &message))?;
            answer_line(&answer, &responses)
        };
        self.node.query_with(level, query, evaluate).await?
    }
}

/// Returns the line with `answer`, which has its share of the budget.
pub(super) fn answer_line(
    answer: &impl SerdePayload,
    responses: &ResponseBudget,
) -> Result<Bytes, GatewayError> {
    let answer = answer.as_serde();
    response::reserve(
        json::to_line(&Answered { answer }, "the answer")?,
        responses,
    )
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
pub(super) struct Applied<R> {
    pub(super) response: R,
    /// Absent on partitions, whose indexes no read can name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) index: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) replayed: bool,
}

#[derive(Serialize)]
struct Answered<A> {
    answer: A,
}

/// Returns the handler of both routes.
pub(super) fn handler<T: Target>(target: T, responses: ResponseBudget) -> Box<dyn RequestHandler> {
    Box::new(Requests { target, responses })
}

impl<T: Target> RequestHandler for Requests<T> {
    fn command<'a>(&'a self, head: &'a Parts, body: Bytes) -> BoxFuture<'a, Handled> {
        Box::pin(command(self, head, body))
    }

    fn query<'a>(&'a self, head: &'a Parts, body: Bytes) -> BoxFuture<'a, Handled> {
        Box::pin(query(self, &head.uri, body))
    }
}

async fn command<T: Target>(requests: &Requests<T>, head: &Parts, body: Bytes) -> Handled {
    let Query(CommandParameters {}) = Query::try_from_uri(&head.uri)?;
    let key = idempotency_key(&head.headers)?;
    let command = CommandOf::<T>::from_serde(json::parse(&body, "command")?);
    if is_internal_command::<T::State>(&command) {
        return Err(GatewayError::new(
            StatusCode::FORBIDDEN,
            "internal_command",
            INTERNAL_COMMAND,
        ));
    }
    let applied = match requests.target.command(key, body, command).await {
        Ok(applied) => applied,
        Err(failed) => return *failed,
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
        Err(error) => response::without_response(StatusCode::OK, applied.index.map(Index), &error),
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
            index: Some(index.0),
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
        index: Some(keyed.index.0),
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
        KeyedError::Request(error) if error.may_have_happened() => Err(if has_key {
            GatewayError::from(KeyedError::Request(error)).with_remedy(REPEAT_WITH_KEY)
        } else {
            GatewayError::from(error).with_remedy(DO_NOT_REPEAT)
        }),
        KeyedError::KeyReused => Err(GatewayError::from(error).with_remedy(KEY_WAS_USED)),
        error => Err(error.into()),
    }
}

async fn query<T: Target>(requests: &Requests<T>, uri: &Uri, body: Bytes) -> Handled {
    let Query(QueryParameters { level }) = Query::try_from_uri(uri)?;
    let level = level.map_or(Ok(ReadLevel::Linearizable), |level| parse_level(&level))?;
    let query = match json::parse_with_size(&body, "query") {
        // The query `()` needs no body.
        Err(error) if body.is_empty() => json::parse_with_size(b"null", "query").or(Err(error)),
        parsed => parsed,
    };
    let (query, decoded_bytes) = query?;
    let query = SerdePayload::from_serde(query);
    let responses = requests.responses.clone();
    let line = requests
        .target
        .query(level, query, decoded_bytes, responses)
        .await?;
    Ok(json_response(StatusCode::OK, line))
}

/// Parses `linearizable`, `lease`, `at-least:INDEX` or `stale:DURATION`.
pub(super) fn parse_level(text: &str) -> Result<ReadLevel, GatewayError> {
    read_level::parse(text).map_err(|remedy| {
        GatewayError::invalid(format!("{text:?} is no read level")).with_remedy(remedy)
    })
}
