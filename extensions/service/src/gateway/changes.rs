//! The route for the change stream: a line of JSON for each applied command.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use futures::{StreamExt, stream};
use quorate::changes::{Change, ChangeCursor, ChangePosition, Changes};
use quorate::config::ClientListenerConfig;
use quorate::machine::SerdePayload;
use quorate::{Node, ReadLevel};
use quorate_net::http::Closing;
use quorate_net::internal::ResponseBudget;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::error::{GatewayError, json_response};
use super::routes::CHANGES;
use super::{json, response};
use crate::Servable;

/// The usual size in bytes of the entries that a stream buffers.
const STREAM_BYTES: usize = 1 << 20;
/// Time for which the response waits for the first command. An error in that time sets the status.
const FIRST_LINE_TIMEOUT: Duration = Duration::from_millis(250);
/// Time without a command after which a stream repeats its cursor, so that neither the client nor
/// a proxy takes the connection for dead.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a new stream waits for a slot after each round of heartbeats.
const SLOT_TIMEOUT: Duration = Duration::from_millis(250);

/// The state of the route.
struct Streams<S: Servable> {
    node: Node<S>,
    count_max: usize,
    /// Has a permit for each stream.
    slots: Arc<Semaphore>,
    /// Makes the idle streams send a heartbeat now.
    heartbeat_due: Notify,
    /// The budget for unread lines. It is not that of the responses, because a slow consumer may
    /// hold its share for minutes.
    lines: ResponseBudget,
}

/// The stream of a client.
struct Consumer<S: Servable> {
    streams: Arc<Streams<S>>,
    changes: Changes<S>,
    closing: Closing,
    _slot: OwnedSemaphorePermit,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    from: Option<String>,
}

/// The line for a command.
#[derive(Serialize)]
struct Line<'a, C> {
    command: &'a C,
    position: &'a str,
    time: Option<u64>,
    cursor: &'a str,
}

pub(super) fn routes<S: Servable>(node: Node<S>, limits: &ClientListenerConfig) -> Router {
    // Half of the connections stay free for commands and queries.
    let count_max = (limits.answers_bytes_max / STREAM_BYTES)
        .min(limits.connections_max / 2)
        .max(1);
    let streams = Streams {
        node,
        count_max,
        slots: Arc::new(Semaphore::new(count_max)),
        heartbeat_due: Notify::new(),
        lines: ResponseBudget::new(limits.answers_bytes_max),
    };
    Router::new()
        .route(CHANGES, get(changes::<S>))
        .with_state(Arc::new(streams))
}

async fn changes<S: Servable>(
    State(streams): State<Arc<Streams<S>>>,
    Extension(closing): Extension<Closing>,
    uri: Uri,
) -> Result<Response, GatewayError> {
    let Query(Parameters { from }) = Query::try_from_uri(&uri)?;
    let Some(slot) = streams.slot().await else {
        let count_max = streams.count_max;
        let cause = format!("the gateway has its maximum of {count_max} change streams");
        return Err(GatewayError::busy(cause));
    };
    let mut consumer = Consumer {
        changes: open(&streams.node, from.as_deref().unwrap_or("now")).await?,
        streams,
        closing,
        _slot: slot,
    };
    let first = match timeout(FIRST_LINE_TIMEOUT, consumer.next_line()).await {
        Ok(line) => line?,
        Err(_) => consumer.heartbeat(),
    };
    let rest = stream::unfold(Some(consumer), |consumer| async move {
        let mut consumer = consumer?;
        Some(match consumer.next_line().await {
            Ok(line) => (line, Some(consumer)),
            Err(error) => (error.to_line().into(), None),
        })
    });
    let lines = stream::iter([first]).chain(rest).map(Ok::<_, Infallible>);
    let mut response = json_response(StatusCode::OK, Body::from_stream(lines));
    let json_lines = HeaderValue::from_static("application/x-ndjson");
    response.headers_mut().insert(CONTENT_TYPE, json_lines);
    // By default, nginx holds the lines back until they fill its buffer.
    let no = HeaderValue::from_static("no");
    response.headers_mut().insert("x-accel-buffering", no);
    Ok(response)
}

impl<S: Servable> Streams<S> {
    /// Returns a slot for a new stream, unless connected clients have all slots.
    async fn slot(&self) -> Option<OwnedSemaphorePermit> {
        if let Ok(slot) = self.slots.clone().try_acquire_owned() {
            return Some(slot);
        }
        // A closed connection looks half-closed. The first write resets it, and the second fails.
        for _ in 0..2 {
            self.heartbeat_due.notify_waiters();
            if let Ok(slot) = timeout(SLOT_TIMEOUT, self.slots.clone().acquire_owned()).await {
                return slot.ok();
            }
        }
        None
    }
}

/// Opens the stream at `now`, `start`, a cursor or a position.
async fn open<S: Servable>(node: &Node<S>, from: &str) -> Result<Changes<S>, GatewayError> {
    if from == "now" {
        let index = node.read_barrier(ReadLevel::Linearizable).await?;
        Ok(node.changes(ChangePosition::after_entry(index)))
    } else if from == "start" {
        Ok(node.changes(ChangePosition::START))
    } else if let Ok(cursor) = from.parse::<ChangeCursor>() {
        Ok(node.resume_changes(cursor))
    } else if let Ok(position) = from.parse() {
        Ok(node.changes(position))
    } else {
        Err(GatewayError::invalid(format!("{from:?} is no cursor"))
            .with_remedy("use the cursor of a line, a position such as 17.2, start or now"))
    }
}

impl<S: Servable> Consumer<S> {
    /// Waits for the next line. Dropping the future loses no command.
    async fn next_line(&mut self) -> Result<Bytes, GatewayError> {
        let next = tokio::select! {
            biased;
            () = self.closing.wait() => return Err(closed()),
            next = timeout(HEARTBEAT_INTERVAL, self.changes.next()) => next.ok(),
            () = self.streams.heartbeat_due.notified() => None,
        };
        if let Some(change) = next {
            return response::reserve(self.line(&change?), &self.streams.lines);
        }
        // A member that is cut off gets no commands either. Its consumer must move to another.
        let max_lag = HEARTBEAT_INTERVAL;
        let barrier = self.streams.node.read_barrier(ReadLevel::Stale { max_lag });
        barrier.await?;
        Ok(self.heartbeat())
    }

    /// Returns the line for `change`. A command that JSON cannot carry has a line too, because the
    /// consumer must neither miss it nor be stuck before it.
    fn line(&self, change: &Change<S::Command>) -> Bytes {
        let line = Line {
            command: change.command.as_serde(),
            position: &change.position.to_string(),
            time: change.time.map(|time| time.0),
            cursor: &self.cursor(),
        };
        json::to_line(&line, "the command").unwrap_or_else(|error| {
            let line = json!({
                "command_error": error.description(),
                "position": line.position,
                "time": line.time,
                "cursor": line.cursor,
            });
            format!("{line}\n").into()
        })
    }

    fn heartbeat(&self) -> Bytes {
        format!("{}\n", json!({ "cursor": self.cursor() })).into()
    }

    /// Returns the value of `from` that continues this stream.
    fn cursor(&self) -> String {
        match self.changes.cursor() {
            Some(cursor) => cursor.to_string(),
            None => self.changes.position().to_string(),
        }
    }
}

fn closed() -> GatewayError {
    let cause = "the gateway is closing";
    GatewayError::new(StatusCode::SERVICE_UNAVAILABLE, "stopped", cause)
        .with_remedy("continue on another member, from the last cursor")
}
