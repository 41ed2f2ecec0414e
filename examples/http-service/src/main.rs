//! A service with its own HTTP routes. Every member accepts every request, and one of three members
//! may fail.
//!
//! ```text
//! cargo run -p http-service -- dev
//! curl -X PUT localhost:8000/settings/theme --json '{"value": "dark", "version": 0}'
//! curl localhost:8002/settings/theme
//! ```
//!
//! A write names the version that it replaces. So the write takes effect at most once, even if a
//! client retries after a lost response.

use std::collections::BTreeMap;
use std::process::ExitCode;

use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::get};
use quorate::{ApplyContext, Error, Node, Queryable, Raft, StateMachine, snapshot_with_serde};
use quorate_service::Service;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Maximum size of the body of a request.
const BODY_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Settings(BTreeMap<String, Setting>);

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Setting {
    value: String,
    version: u64,
}

impl StateMachine for Settings {
    /// A name, and the new value with the version that it replaces.
    type Command = (String, Setting);
    /// The new setting, or the current setting if the versions differ.
    type Response = Result<Setting, Setting>;

    fn apply(&mut self, _at: ApplyContext, (name, mut setting): Self::Command) -> Self::Response {
        let current = self.0.get(&name).cloned().unwrap_or_default();
        if setting.version != current.version {
            return Err(current);
        }
        setting.version += 1;
        self.0.insert(name, setting.clone());
        Ok(setting)
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Settings {
    /// A name.
    type Query = String;
    type Answer = Option<Setting>;

    fn query(&self, name: String) -> Option<Setting> {
        self.0.get(&name).cloned()
    }
}

type HttpResult = Result<(StatusCode, Json<Setting>), HttpError>;

async fn read(State(node): State<Node<Settings>>, Path(name): Path<String>) -> HttpResult {
    let setting = node.read(move |settings| settings.query(name)).await?;
    let status = if setting.is_some() {
        StatusCode::OK
    } else {
        StatusCode::NOT_FOUND
    };
    Ok((status, Json(setting.unwrap_or_default())))
}

type Body = Result<Json<Setting>, JsonRejection>;

async fn write(
    State(node): State<Node<Settings>>,
    Path(name): Path<String>,
    body: Body,
) -> HttpResult {
    let Json(setting) = body?;
    Ok(match node.propose((name, setting)).await? {
        Ok(written) => (StatusCode::OK, Json(written)),
        Err(current) => (StatusCode::CONFLICT, Json(current)),
    })
}

/// Reports to load balancers whether this member can serve requests.
async fn health(State(node): State<Node<Settings>>) -> (StatusCode, Json<Value>) {
    match node.status().why_no_leader() {
        None => (
            StatusCode::OK,
            Json(json!({ "leader": node.known_leader() })),
        ),
        Some(why) => (
            StatusCode::SERVICE_UNAVAILABLE,
            Json(json!({ "error": why })),
        ),
    }
}

/// An error response. The status code shows whether the request may have been applied, and whether
/// to retry.
struct HttpError {
    status: StatusCode,
    message: String,
}

impl From<Error> for HttpError {
    fn from(error: Error) -> Self {
        let status = match error {
            // Possibly applied. A retry is safe, because of the version.
            _ if error.may_have_happened() => StatusCode::GATEWAY_TIMEOUT,
            // Not applied, and a retry would fail too.
            Error::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Error::Refused { .. } => StatusCode::NOT_IMPLEMENTED,
            // Not applied. The client may retry on any member.
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self {
            status,
            message: error.to_string(),
        }
    }
}

impl From<JsonRejection> for HttpError {
    fn from(rejection: JsonRejection) -> Self {
        Self {
            status: rejection.status(),
            message: rejection.body_text(),
        }
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.status, Json(json!({ "error": self.message }))).into_response()
    }
}

fn routes(node: Node<Settings>) -> Router {
    Router::new()
        .route("/settings/{name}", get(read).put(write))
        .route("/health", get(health))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(node)
}

fn main() -> ExitCode {
    Service::in_memory("http-service", Settings::default)
        .engine::<Raft>()
        .about("Settings with versions, over HTTP")
        .version(env!("CARGO_PKG_VERSION"))
        .cluster("settings")
        .routes(|context| routes(context.node))
        .run()
}
