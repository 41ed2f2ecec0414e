//! The gateway's routes on a host with partitions, and the errors of partitions and tables.
//!
//! No write is shed here. The latency of one partition says nothing about the other partitions, and
//! each replica has its own budget.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::{MethodRouter, any};
use bytes::Bytes;
use quorate::ReadLevel;
use quorate::machine::SerdePayload;
use quorate::runtime::{IdempotencyKey, KeyedError};
use quorate_net::internal::ResponseBudget;
use quorate_partitions::{Error, Partition, Partitions};
use quorate_program::Explain;
use quorate_transactions::Error as TableError;

use super::error::GatewayError;
use super::json;
use super::requests::{
    self, Applied, DO_NOT_REPEAT, Failed, KEY_WAS_USED, REPEAT_WITH_KEY, Target, answer_line,
};
use super::routes::{CHANGES, COMMANDS, QUERIES, Routes};
use crate::json_text::with_fingerprints;
use crate::read_level;
use crate::servable::Servable;

/// Returns the gateway's routes for partitions.
pub(crate) fn routes<S: Servable + Partition>(
    partitions: &Partitions<S>,
    responses: ResponseBudget,
) -> Routes {
    let changes = absent(
        "partitions have no change stream",
        "deliver the events through the outbox",
    );
    Routes {
        requests: Some(requests::handler(partitions.clone(), responses)),
        router: Router::new().route(CHANGES, changes),
    }
}

/// Returns the gateway's routes for a table, which only explain their absence.
pub(crate) fn routes_of_table() -> Routes {
    let absent = absent(
        "a table has transactions in place of commands, queries and a change stream",
        "use the service's own routes",
    );
    let paths = [COMMANDS, QUERIES, CHANGES].into_iter();
    Routes {
        requests: None,
        router: paths.fold(Router::new(), |all, path| all.route(path, absent.clone())),
    }
}

fn absent(cause: &'static str, remedy: &'static str) -> MethodRouter {
    let error = GatewayError::new(StatusCode::NOT_FOUND, "no_route", cause).with_remedy(remedy);
    any(async move || error)
}

impl<S: Servable + Partition> Target for Partitions<S> {
    type State = S;

    async fn command(
        &self,
        key: Option<IdempotencyKey>,
        body: Bytes,
        command: S::Command,
    ) -> Result<Applied<S::Response>, Failed> {
        let has_key = key.is_some();
        let proposed = match key {
            Some(key) => propose_with_key(self, key, &body, command).await,
            None => self
                .propose(command)
                .await
                .map(|response| (response, false)),
        };
        match proposed {
            Ok((response, replayed)) => Ok(Applied {
                response,
                index: None,
                replayed,
            }),
            Err(error) => Err(Err(command_failure(error, has_key)).into()),
        }
    }

    async fn query(
        &self,
        level: ReadLevel,
        query: S::Query,
        _: usize,
        responses: ResponseBudget,
    ) -> Result<Bytes, GatewayError> {
        read_level::check_for_partitions(level).map_err(|refusal| {
            GatewayError::explained(StatusCode::BAD_REQUEST, "invalid_request", refusal)
        })?;
        answer_line(&Self::query(self, query).await?, &responses)
    }
}

/// Returns the response to `command`, and whether it belongs to an earlier attempt.
async fn propose_with_key<S: Servable + Partition>(
    partitions: &Partitions<S>,
    key: IdempotencyKey,
    body: &[u8],
    command: S::Command,
) -> Result<(S::Response, bool), Error> {
    // The keys in the backup of a single group may have either fingerprint.
    let [by_value, by_bytes] = with_fingerprints(key, body);
    let mut keyed = partitions.propose_with_key(&by_value, command).await;
    if matches!(keyed, Err(Error::KeyReused))
        && let Ok(command) = json::parse(body, "command").map(S::Command::from_serde)
    {
        keyed = partitions.propose_with_key(&by_bytes, command).await;
    }
    keyed.map(|keyed| (keyed.response, keyed.is_replayed))
}

/// Returns the response to a command that has ended with `error`.
fn command_failure(error: Error, has_key: bool) -> GatewayError {
    match error {
        Error::KeyReused => GatewayError::from(error).with_remedy(KEY_WAS_USED),
        _ if !error.may_have_happened() => error.into(),
        _ if has_key => describe(&error)
            .with_possible_keyed_effect()
            .with_remedy(REPEAT_WITH_KEY),
        _ => GatewayError::from(error).with_remedy(DO_NOT_REPEAT),
    }
}

/// Converts `error`, without its possible effect.
fn describe(error: &Error) -> GatewayError {
    let (status, code) = match error {
        _ if error.may_have_happened() => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
        Error::Apart => (StatusCode::CONFLICT, "keys_apart"),
        Error::Unavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        Error::Stopped => (StatusCode::SERVICE_UNAVAILABLE, "stopped"),
        Error::KeyReused => return KeyedError::KeyReused.into(),
        Error::TooManyKeys => return KeyedError::TooManyKeys.into(),
        _ => (StatusCode::CONFLICT, "refused"),
    };
    GatewayError::explained(status, code, error.explain())
}

/// An unknown outcome gets the status 424, because the error does not say whether its command had
/// an idempotency key.
impl From<Error> for GatewayError {
    fn from(error: Error) -> Self {
        with_effect_if(error.may_have_happened(), describe(&error))
    }
}

impl From<TableError> for GatewayError {
    fn from(error: TableError) -> Self {
        let (status, code) = match error {
            _ if error.may_have_happened() => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
            TableError::Conflict => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
            TableError::Unavailable { .. } | TableError::TimedOut => {
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
            }
            TableError::Stopped => (StatusCode::SERVICE_UNAVAILABLE, "stopped"),
            TableError::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            TableError::Full { .. } => (StatusCode::INSUFFICIENT_STORAGE, "storage_full"),
            _ => (StatusCode::CONFLICT, "refused"),
        };
        let converted = Self::explained(status, code, error.explain());
        with_effect_if(error.may_have_happened(), converted)
    }
}

fn with_effect_if(may_have_happened: bool, error: GatewayError) -> GatewayError {
    if may_have_happened {
        error.with_possible_effect()
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_partitions_invites_retry_only_without_effect() {
        let reason = String::new;
        for (error, status, may_have_happened) in [
            (Error::OutcomeUnknown { reason: reason() }, 424, true),
            (Error::Unfinished { reason: reason() }, 424, true),
            (Error::Unavailable { reason: reason() }, 503, false),
            (Error::Stopped, 503, false),
            (Error::Refused { reason: reason() }, 409, false),
            (Error::Apart, 409, false),
            (Error::KeyReused, 422, false),
            (Error::TooManyKeys, 429, false),
        ] {
            let converted = GatewayError::from(error.clone());
            let found = (converted.status.as_u16(), converted.may_have_happened);
            assert_eq!(found, (status, may_have_happened), "{error:?}");
        }
    }

    #[test]
    fn unknown_outcome_invites_retry_only_with_key() {
        for (has_key, status) in [(true, 504), (false, 424)] {
            let reason = String::new();
            let failure = command_failure(Error::OutcomeUnknown { reason }, has_key);
            assert!(failure.may_have_happened);
            assert_eq!(failure.status.as_u16(), status);
        }
    }
}
