//! [`GatewayError`]: the JSON response to a request that has failed.

use std::fmt;

use axum::extract::rejection::QueryRejection;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate::Error;
use quorate::changes::ChangeError;
use quorate::runtime::KeyedError;
use quorate_program::{Explain, Explanation};
use serde_json::{Value, json};

/// Number of bytes that are kept at each end of a long cause, which may quote a whole request.
const CAUSE_END_BYTES: usize = 1024;

/// The status of a request that may have taken effect, and that is not safe to repeat. curl and the
/// usual libraries repeat 408, 429 and 5xx, and some also 409.
pub(super) const UNSAFE_TO_REPEAT: StatusCode = StatusCode::FAILED_DEPENDENCY;

/// An error response of the gateway. A handler of the service can return this type, and use `?` on
/// the results of its node, its partitions or its table.
///
/// ```json
/// {"error":{"cause":"the disk is full","code":"storage_full","may_have_happened":false,"remedy":"make room and try again"}}
/// ```
///
/// An unknown outcome of `propose` gets the status 424, which clients do not repeat by themselves.
/// An unknown outcome of `propose_with_key` gets 504, because a retry is safe.
///
/// A converted error describes only the call that has failed. If the handler has already applied
/// another command, add [`with_possible_effect`](Self::with_possible_effect).
#[derive(Clone, Debug)]
pub struct GatewayError {
    pub(crate) status: StatusCode,
    code: &'static str,
    cause: String,
    remedy: Option<String>,
    pub(crate) may_have_happened: bool,
}

impl GatewayError {
    /// Creates the error of a request that had no effect. `code` is the name by which programs
    /// recognise the error, such as `no_such_order`, and `cause` is the text for people.
    pub fn new(status: StatusCode, code: &'static str, cause: impl fmt::Display) -> Self {
        Self {
            status,
            code,
            cause: shortened(cause.to_string()),
            remedy: None,
            may_have_happened: false,
        }
    }

    /// Sets what the client should do.
    #[must_use]
    pub fn with_remedy(self, remedy: impl fmt::Display) -> Self {
        Self {
            remedy: Some(remedy.to_string()),
            ..self
        }
    }

    /// States that the request may have taken effect. A status that clients may repeat by
    /// themselves becomes 424: these are 408, 409, 429 and 5xx.
    #[must_use]
    pub fn with_possible_effect(self) -> Self {
        let status = match self.status.as_u16() {
            408 | 409 | 429 | 500.. => UNSAFE_TO_REPEAT,
            _ => self.status,
        };
        Self {
            status,
            may_have_happened: true,
            ..self
        }
    }

    /// States that a command with an idempotency key may have taken effect. The status stays,
    /// because a retry is safe.
    pub(super) fn with_possible_keyed_effect(self) -> Self {
        Self {
            may_have_happened: true,
            ..self
        }
    }

    /// Creates the error for a request that is malformed.
    pub(super) fn invalid(cause: impl fmt::Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid_request", cause)
    }

    /// Creates the error for a limit that other requests have used up.
    pub(super) fn busy(cause: impl fmt::Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", cause)
            .with_remedy("try again later, or ask another member")
    }

    /// Logs a panic in `work`, and creates its error. The message of the panic may reveal the state
    /// of the service, so the client does not get it.
    pub(super) fn panicked(work: &str, message: &str) -> Self {
        tracing::error!("{work} panicked: {}", quorate_net::printable(message));
        let cause = format!("{work} panicked");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "panic", cause)
            .with_remedy("see the log of the member")
    }

    pub(super) fn explained(
        status: StatusCode,
        code: &'static str,
        explanation: Explanation,
    ) -> Self {
        Self {
            remedy: explanation.remedy,
            ..Self::new(status, code, explanation.cause)
        }
    }

    const fn invites_retry(&self) -> bool {
        matches!(
            self.status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
        )
    }

    /// Returns the error as the line `{"error": ...}`.
    pub(super) fn to_line(&self) -> String {
        let mut error = self.description();
        error["may_have_happened"] = self.may_have_happened.into();
        format!("{}\n", json!({ "error": error }))
    }

    /// Returns the code, the cause and the remedy as an object.
    pub(super) fn description(&self) -> Value {
        json!({ "code": self.code, "cause": self.cause, "remedy": self.remedy })
    }
}

/// Removes the middle of a long text. The end says what was expected, and where.
fn shortened(mut text: String) -> String {
    if text.len() > 2 * CAUSE_END_BYTES {
        let boundary = |from| (from..text.len()).find(|at| text.is_char_boundary(*at));
        let start = boundary(CAUSE_END_BYTES).unwrap_or(0);
        let end = boundary(text.len() - CAUSE_END_BYTES).unwrap_or(text.len());
        text = format!("{} ... {}", &text[..start], &text[end..]);
    }
    text
}

/// Returns a response with a body of JSON.
pub(super) fn json_response(status: StatusCode, body: impl Into<axum::body::Body>) -> Response {
    let headers = [
        (
            CONTENT_TYPE,
            const { HeaderValue::from_static("application/json") },
        ),
        (
            CACHE_CONTROL,
            const { HeaderValue::from_static("no-store") },
        ),
        (
            X_CONTENT_TYPE_OPTIONS,
            const { HeaderValue::from_static("nosniff") },
        ),
    ];
    (status, headers, body.into()).into_response()
}

impl IntoResponse for GatewayError {
    fn into_response(self) -> Response {
        let mut response = json_response(self.status, self.to_line());
        let headers = response.headers_mut();
        if self.invites_retry() {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        } else if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

impl From<Error> for GatewayError {
    fn from(error: Error) -> Self {
        let converted = Self::of_repeatable(&error);
        if error.may_have_happened() {
            converted.with_possible_effect()
        } else {
            converted
        }
    }
}

impl GatewayError {
    /// Converts the error of a request that is safe to repeat.
    fn of_repeatable(error: &Error) -> Self {
        let (status, code) = match error {
            _ if error.was_applied() => (StatusCode::INTERNAL_SERVER_ERROR, "response_lost"),
            _ if error.may_have_happened() => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
            Error::NoLeader { .. } => (StatusCode::SERVICE_UNAVAILABLE, "no_leader"),
            Error::Busy { .. } => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
            Error::Lagging { .. } => (StatusCode::SERVICE_UNAVAILABLE, "lagging"),
            Error::IndexNotReached { .. } => (StatusCode::SERVICE_UNAVAILABLE, "index_not_reached"),
            Error::Stopped { .. } => (StatusCode::SERVICE_UNAVAILABLE, "stopped"),
            Error::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            Error::StorageFull => (StatusCode::INSUFFICIENT_STORAGE, "storage_full"),
            _ => (StatusCode::CONFLICT, "refused"),
        };
        Self {
            may_have_happened: error.may_have_happened(),
            ..Self::explained(status, code, error.explain())
        }
    }
}

impl From<KeyedError> for GatewayError {
    fn from(error: KeyedError) -> Self {
        let (status, code) = match error {
            KeyedError::Request(error) => return Self::of_repeatable(&error),
            KeyedError::KeyReused => (StatusCode::UNPROCESSABLE_ENTITY, "key_reused"),
            KeyedError::TooManyKeys => (StatusCode::TOO_MANY_REQUESTS, "too_many_keys"),
            _ => (StatusCode::CONFLICT, "refused"),
        };
        Self::explained(status, code, error.explain())
    }
}

impl From<ChangeError> for GatewayError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Node(error) => error.into(),
            ChangeError::Compacted { .. } => Self::new(StatusCode::GONE, "compacted", error),
            ChangeError::OtherCluster { .. } => Self::new(StatusCode::GONE, "other_cluster", error),
            _ => Self::new(StatusCode::CONFLICT, "refused", error),
        }
    }
}

impl From<QueryRejection> for GatewayError {
    fn from(rejection: QueryRejection) -> Self {
        Self::invalid(rejection.body_text()).with_remedy("correct the parameters of the URL")
    }
}

impl fmt::Display for GatewayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remedy {
            Some(remedy) => write!(f, "{}; {remedy}", self.cause),
            None => f.write_str(&self.cause),
        }
    }
}

impl std::error::Error for GatewayError {}
