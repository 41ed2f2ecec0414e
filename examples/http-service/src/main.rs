//! A service with an HTTP interface on three processes. Any of them takes any request, and one may die.
//!
//! ```text
//! cargo run -p http-service -- 1 --http 127.0.0.1:8001 --data /tmp/settings-1
//! ... and in two more terminals with 2 and with 3
//! curl -X PUT localhost:8001/settings/theme --json '{"value": "dark", "version": 0}'
//! curl localhost:8003/settings/theme
//! ```
//!
//! A write names the version that it replaces, so it takes effect once, even if a client that got no answer sends it again.

use std::collections::BTreeMap;
use std::path::PathBuf;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::get};
use clap::Parser;
use quorate::{ApplyContext, Error, FileLog, Node, Raft, StateMachine, Tcp, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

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
    /// The new setting; or the current one, if that has another version.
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

type Answer = Result<(StatusCode, Json<Setting>), Problem>;

async fn read(State(node): State<Node<Settings>>, Path(name): Path<String>) -> Answer {
    let setting = node.read(move |settings| settings.0.get(&name).cloned()).await?;
    let status = if setting.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND };
    Ok((status, Json(setting.unwrap_or_default())))
}

type Body = Result<Json<Setting>, JsonRejection>;

async fn write(State(node): State<Node<Settings>>, Path(name): Path<String>, body: Body) -> Answer {
    let Json(setting) = body?;
    Ok(match node.propose((name, setting)).await? {
        Ok(written) => (StatusCode::OK, Json(written)),
        Err(current) => (StatusCode::CONFLICT, Json(current)),
    })
}

/// For load balancers: whether this member can serve.
async fn health(State(node): State<Node<Settings>>) -> (StatusCode, Json<Value>) {
    match node.status().why_no_leader() {
        None => (StatusCode::OK, Json(json!({ "leader": node.known_leader() }))),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "error": why }))),
    }
}

/// Why a request has no answer. The status tells the client whether it happened, and whether to send it again.
struct Problem(StatusCode, String);

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let status = match error {
            // It may have happened. Send it again: the version lets it happen only once.
            _ if error.may_have_happened() => StatusCode::GATEWAY_TIMEOUT,
            // It did not happen, and would not the next time.
            Error::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Error::Refused { .. } => StatusCode::NOT_IMPLEMENTED,
            // It did not happen. Send it again, to any member.
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

impl From<JsonRejection> for Problem {
    fn from(rejection: JsonRejection) -> Self {
        Self(rejection.status(), rejection.body_text())
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

#[derive(Parser)]
#[command(version)]
struct Options {
    /// Which of the peers this member is, counted from 1
    id: u64,
    /// Where it serves HTTP
    #[arg(long)]
    http: String,
    /// The folder for its data
    #[arg(long)]
    data: PathBuf,
    /// Where the members reach each other. Keep these ports private, or use `quorate::Tls`
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")]
    peers: Vec<String>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let Options { id, http, data, peers } = Options::parse();
    let peers: Vec<(u64, String)> = (1..).zip(peers).collect();
    let node = Node::builder("settings", id, peers.iter().map(|peer| peer.0), Settings::default())
        .engine::<Raft>()
        .storage(FileLog::open(data)?)
        .transport(Tcp::bind(id, &peers).await?)
        .start()?;
    let routes = Router::new().route("/settings/{name}", get(read).put(write)).route("/health", get(health));
    let listener = tokio::net::TcpListener::bind(http).await?;
    let (mut status, mut terminate) = (node.watch(), signal(SignalKind::terminate())?);
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
            _ = status.wait_for(|status| status.stopped.is_some()) => {}
        }
    };
    axum::serve(listener, routes.with_state(node.clone())).with_graceful_shutdown(stop).await?;
    let failed = node.status().stopped;
    node.shutdown().await;
    failed.map_or(Ok(()), |cause| Err(cause.as_ref().into()))
}
