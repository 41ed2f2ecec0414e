//! The gateway's routes on a host with partitions, and the errors of partitions and tables.
//!
//! No write is shed here. The latency of one partition says nothing about the other partitions, and
//! each replica has its own budget.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::{MethodRouter, any};
use bytes::Bytes;
use quorate::ReadLevel;
use quorate::runtime::IdempotencyKey;
use quorate_net::internal::ResponseBudget;
use quorate_partitions::{Error, Partition, Partitions};
use quorate_program::Explain;
use quorate_transactions::Error as TableError;

use super::error::GatewayError;
use super::requests::{self, Applied, DO_NOT_REPEAT, Failed, Target, answer_line};
use super::routes::{CHANGES, COMMANDS, QUERIES};
use crate::read_level;
use crate::servable::Servable;

/// Returns the gateway's routes for partitions.
pub(crate) fn routes<S: Servable + Partition>(
    partitions: &Partitions<S>,
    responses: ResponseBudget,
) -> Router {
    let changes = absent(
        "partitions have no change stream",
        "deliver the events through the outbox",
    );
    requests::routes(partitions.clone(), responses).route(CHANGES, changes)
}

/// Returns the gateway's routes for a table, which only explain their absence.
pub(crate) fn routes_of_table() -> Router {
    let absent = absent(
        "a table has transactions in place of commands, queries and a change stream",
        "use the service's own routes",
    );
    let paths = [COMMANDS, QUERIES, CHANGES].into_iter();
    paths.fold(Router::new(), |all, path| all.route(path, absent.clone()))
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
        _: Bytes,
        command: S::Command,
    ) -> Result<Applied<S::Response>, Failed> {
        if key.is_some() {
            let error = GatewayError::invalid("partitions have no idempotency keys");
            return Err(Err(error.with_remedy("leave out the header")).into());
        }
        match self.propose(command).await {
            Ok(response) => Ok(Applied {
                response,
                index: None,
                replayed: false,
            }),
            Err(error) if error.may_have_happened() => {
                Err(Err(GatewayError::from(error).with_remedy(DO_NOT_REPEAT)).into())
            }
            Err(error) => Err(Err(error.into()).into()),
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

impl From<Error> for GatewayError {
    fn from(error: Error) -> Self {
        let (status, code) = match error {
            _ if error.may_have_happened() => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
            Error::Apart => (StatusCode::CONFLICT, "keys_apart"),
            Error::Unavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            Error::Stopped => (StatusCode::SERVICE_UNAVAILABLE, "stopped"),
            _ => (StatusCode::CONFLICT, "refused"),
        };
        let converted = Self::explained(status, code, error.explain());
        with_effect_if(error.may_have_happened(), converted)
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
        ] {
            let converted = GatewayError::from(error.clone());
            let found = (converted.status.as_u16(), converted.may_have_happened);
            assert_eq!(found, (status, may_have_happened), "{error:?}");
        }
    }
}
