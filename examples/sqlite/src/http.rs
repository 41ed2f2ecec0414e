//! The HTTP interfaces of a member: it calls the webhook, and serves the change feed.

use std::fmt::Display;
use std::future::pending;
use std::io;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::http::{Request, StatusCode, Uri};
use axum::{Json, Router, routing::get};
use hyper_util::rt::TokioIo;
use quorate::changes::{ChangeError, ChangePosition};
use quorate::disk::{DiskError, OnDisk};
use quorate::machine::LogTime;
use quorate::outbox::Delivery;
use quorate::{Node, ReadLevel};
use quorate_service::gateway::http_port::{self, Audience};
use replicated_sqlite::{Command, Sqlite, Statement};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout, timeout_at};

use crate::json;

/// Timeout of a call of the webhook, and longest wait for a change.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a page of the feed collects further changes after its first change.
const PAGE_TIME_MAX: Duration = Duration::from_millis(20);
/// Size of a page of the feed at which it takes no further change.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Parses the URL of a webhook.
pub(crate) fn parse_url(text: &str) -> Result<Uri, &'static str> {
    let url = text
        .parse()
        .ok()
        .filter(|url: &Uri| url.scheme_str() == Some("http"));
    url.ok_or("write http://HOST:PORT/PATH")
}

/// Posts an event to `url`. Any status other than 2xx is an error, and the node retries the event.
pub(crate) async fn post(url: &Uri, delivery: Delivery<String>) -> Result<(), DiskError> {
    let authority = url.authority().ok_or("the URL has no host")?;
    let request = Request::post(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, authority.as_str())
        .header(CONTENT_TYPE, "text/plain; charset=utf-8")
        .header("idempotency-key", delivery.idempotency_key)
        .header("fencing-token", delivery.fencing_token)
        .body(delivery.event)?;
    let exchange = async {
        let stream = TcpStream::connect(format!(
            "{}:{}",
            authority.host(),
            url.port_u16().unwrap_or(80)
        ))
        .await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The connection ends when the sender and the response are dropped.
        let status = async move {
            sender
                .send_request(request)
                .await
                .map(|response| response.status())
        };
        Ok::<_, DiskError>(tokio::join!(status, connection).0?)
    };
    let status = timeout(TIMEOUT, exchange).await??;
    if status.is_success() {
        Ok(())
    } else {
        Err(format!("{url} responds with {status}").into())
    }
}

/// Returns the route of the change feed.
pub(crate) fn feed(node: Node<OnDisk<Sqlite>>) -> Router {
    Router::new()
        .route("/changes/{from}", get(page))
        .with_state(node)
}

/// Serves the change feed on its own port. Returns only an error.
pub(crate) async fn serve_feed(
    listener: TcpListener,
    hosts: Vec<String>,
    node: Node<OnDisk<Sqlite>>,
) -> io::Result<()> {
    // A page is in memory as JSON values, which are larger than their text, and as text.
    let connections_max = http_port::connections_max(4 * PAGE_BYTES_MAX);
    http_port::serve(
        listener,
        feed(node),
        // The member has refused an address for other machines, unless it has `--insecure`.
        Audience::Insecure,
        hosts,
        connections_max,
        pending(),
    )
    .await
}

/// Responds with the committed transactions at `from` or later, and with the position and the
/// cursor of the next page. `from` is a position or a cursor.
async fn page(
    State(node): State<Node<OnDisk<Sqlite>>>,
    Path(from): Path<String>,
) -> Result<Json<Value>, (StatusCode, String)> {
    let changes = from.parse().map(|cursor| node.resume_changes(cursor));
    let changes = changes.or_else(|_| from.parse().map(|position| node.changes(position)));
    let mut changes = changes.map_err(with_status(StatusCode::BAD_REQUEST))?;
    let mut deadline = Instant::now() + TIMEOUT;
    let mut page = Vec::new();
    let mut bytes = 0;
    while bytes < PAGE_BYTES_MAX
        && let Ok(change) = timeout_at(deadline, changes.next()).await
    {
        let change = change.map_err(|error| match error {
            ChangeError::Compacted { .. } | ChangeError::OtherCluster { .. } => {
                with_status(StatusCode::GONE)(error)
            }
            _ => with_status(StatusCode::SERVICE_UNAVAILABLE)(error),
        })?;
        let statements = match change.command {
            Command::Transaction(statements) => statements,
            Command::Timer(_, sql) => vec![Statement::new(sql)],
            Command::Delivered(_) | Command::Members(_) => continue,
        };
        let statements: Value = statements.iter().map(json::statement).collect();
        bytes += statements.to_string().len();
        page.push((change.position, change.time, statements));
        deadline = deadline.min(Instant::now() + PAGE_TIME_MAX);
    }
    let level = ReadLevel::AtLeast(
        page.last()
            .map_or_else(Default::default, |(position, ..)| position.index),
    );
    let committed = node
        .read_at(level, |database| without_rejected(database, page))
        .await;
    let committed = committed.map_err(with_status(StatusCode::SERVICE_UNAVAILABLE))??;
    let next = changes.position().to_string();
    let cursor = changes.cursor().map(|cursor| cursor.to_string());
    Ok(Json(
        json!({ "changes": committed, "next": next, "cursor": cursor }),
    ))
}

/// Returns the changes of `page` as JSON, without the transactions that the database rejected.
fn without_rejected(
    database: &Sqlite,
    page: Vec<(ChangePosition, Option<LogTime>, Value)>,
) -> Result<Vec<Value>, (StatusCode, String)> {
    let mut committed = Vec::new();
    for (position, time, statements) in page {
        match database
            .was_rejected(position)
            .map_err(with_status(StatusCode::SERVICE_UNAVAILABLE))?
        {
            Some(true) => {}
            Some(false) => {
                let position = position.to_string();
                let time_ms = time.map(|time| time.0);
                committed.push(
                    json!({ "position": position, "time_ms": time_ms, "statements": statements }),
                );
            }
            None => {
                return Err((
                    StatusCode::GONE,
                    format!("{position} is too old; read the state again"),
                ));
            }
        }
    }
    Ok(committed)
}

fn with_status<E: Display>(status: StatusCode) -> impl Fn(E) -> (StatusCode, String) {
    move |error| (status, error.to_string())
}
