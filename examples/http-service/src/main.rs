//! An HTTP service on three processes. Every process accepts every request, and one process may
//! fail.
//!
//! ```text
//! cargo run -p http-service -- 1 --http 127.0.0.1:8001 --data /tmp/settings-1
//! ... and in two more terminals with 2 and with 3
//! curl -X PUT localhost:8001/settings/theme --json '{"value": "dark", "version": 0}'
//! curl localhost:8003/settings/theme
//! ```
//!
//! A write names the version that it replaces. So the write takes effect at most once, even if a
//! client retries after a lost response.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::get};
use clap::Parser;
use program::{LogOptions, address, command_line, print_error};
use quorate::{ApplyContext, Error, FileLog, Node, Raft, StateMachine, Tcp, snapshot_with_serde};
use quorate_service::gateway::http_port;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

/// Maximum size of the body of a request.
const BODY_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Settings(BTreeMap<String, Setting>);

#[derive(Clone, Default, Serialize, Deserialize)]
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

type HttpResult = Result<(StatusCode, Json<Setting>), HttpError>;

async fn read(State(node): State<Node<Settings>>, Path(name): Path<String>) -> HttpResult {
    let setting = node
        .read(move |settings| settings.0.get(&name).cloned())
        .await?;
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

/// A member of a service with an HTTP interface
#[derive(Parser)]
#[command(version)]
struct Options {
    /// The position of this member in --peers, counted from 1
    id: u64,
    /// The address for HTTP
    #[arg(long, value_parser = address::listen)]
    http: String,
    /// The data directory
    #[arg(long)]
    data: PathBuf,
    /// The addresses at which the members reach each other. Keep these ports private, or use
    /// `quorate::transport::Tls`
    #[arg(long, value_delimiter = ',', value_parser = address::connect, default_value = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")]
    peers: Vec<String>,
    #[command(flatten)]
    log: LogOptions,
}

#[tokio::main]
async fn main() -> ExitCode {
    if let Err(error) = run().await {
        print_error("error", &*error);
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let Options {
        id,
        http,
        data,
        peers,
        log,
    } = command_line::parse();
    log.init();
    let peers: Vec<(u64, String)> = (1..).zip(peers).collect();
    let node = Node::builder(
        "settings",
        id,
        peers.iter().map(|peer| peer.0),
        Settings::default(),
    )
    .engine::<Raft>()
    .storage(FileLog::open(data)?)
    .transport(Tcp::bind(id, &peers).await?)
    .start()?;
    let routes = Router::new()
        .route("/settings/{name}", get(read).put(write))
        .route("/health", get(health))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
    let listener = tokio::net::TcpListener::bind(http).await?;
    let mut status = node.watch();
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
            _ = status.wait_for(|status| status.stopped.is_some()) => {}
        }
    };
    // A request is in memory as a body, as a command and as a response.
    let connections_max = http_port::connections_max(3 * BODY_BYTES_MAX);
    http_port::serve(
        listener,
        routes.with_state(node.clone()),
        connections_max,
        stop,
    )
    .await;
    let failed = node.status().stopped;
    node.shutdown().await;
    failed.map_or(Ok(()), |cause| Err(cause.as_ref().into()))
}
