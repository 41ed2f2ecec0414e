//! Converts the log lines of real nodes to a [`Recording`].

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead, Read};

use quorate::NodeId;
use serde_json::{Map, Value};

use testkit::recording::{Event, Kind, Recording};

use crate::legacy::Message;
use crate::timestamp;

/// Maximum size of a line, in bytes. Longer lines are skipped, because a file that is not a log may
/// have no line endings.
const LINE_BYTES_MAX: usize = 1 << 20;

/// The values of the field `role` in log lines.
const ROLES: [&str; 5] = ["leader", "follower", "candidate", "learner", "peer"];

/// Merges `logs` into a recording, ordered by time. Also returns the number of skipped lines.
///
/// Each log must be in the format of `--log-format json`, which is that of
/// `tracing_subscriber::fmt().json()`. Other lines are skipped. The clocks of machines differ, so
/// nearly simultaneous events of two nodes may be in the wrong order.
pub(crate) fn recording_of<R: BufRead>(
    logs: impl IntoIterator<Item = R>,
) -> io::Result<(Recording, u64)> {
    let mut entries = Vec::new();
    let mut skipped = 0;
    for mut log in logs {
        let mut line = Vec::new();
        while log
            .by_ref()
            .take(LINE_BYTES_MAX as u64)
            .read_until(b'\n', &mut line)?
            > 0
        {
            if line.len() == LINE_BYTES_MAX && !line.ends_with(b"\n") {
                log.skip_until(b'\n')?;
                line.clear();
            }
            match parse(&line) {
                Some(entry) => entries.push(entry),
                None => skipped += 1,
            }
            line.clear();
        }
    }
    entries.sort_by_key(|entry| entry.event.at);
    let stops = missing_stops(&entries);
    let mut events: Vec<Event> = entries
        .into_iter()
        .map(|entry| entry.event)
        .chain(stops)
        .collect();
    events.sort_by_key(|event| event.at);
    let mut recording = Recording::default();
    let began = events.first().map_or(0, |event| event.at);
    recording.set_beginning(began);
    for mut event in events {
        event.at -= began;
        recording.push(event);
    }
    Ok((recording, skipped))
}

/// A parsed log line.
struct LogEntry {
    event: Event,
    message: Message,
}

/// The most recent loss of the connection to a node, as logged by a peer.
struct Disconnect {
    at: u64,
    has_reconnected: bool,
}

/// Returns a stop event for each node that starts again without having logged a stop, as after
/// SIGKILL. The event has the time at which a peer lost its connection to the node.
fn missing_stops(entries: &[LogEntry]) -> Vec<Event> {
    let mut last_kind = BTreeMap::new();
    let mut stops = Vec::new();
    let mut disconnects = BTreeMap::<u64, Disconnect>::new();
    for LogEntry { event, message } in entries {
        if let (Kind::Link, Some(peer)) = (event.kind, event.peer) {
            // After a restart, a peer may reconnect before the node logs its start. So a lost
            // connection is remembered until the next loss.
            if *message == Message::Unreachable {
                if disconnects
                    .get(&peer)
                    .is_none_or(|disconnect| disconnect.has_reconnected)
                {
                    disconnects.insert(
                        peer,
                        Disconnect {
                            at: event.at,
                            has_reconnected: false,
                        },
                    );
                }
            } else if let Some(disconnect) = disconnects.get_mut(&peer) {
                disconnect.has_reconnected = true;
            }
        }
        // Plain messages can precede a node's start event, because the node opens its log first.
        let Some(node) = event.node.filter(|_| event.kind != Kind::Note) else {
            continue;
        };
        let at = disconnects
            .remove(&node)
            .map(|disconnect| disconnect.at)
            .filter(|_| event.kind == Kind::Start);
        if let Some(at) =
            at.filter(|_| last_kind.get(&node).is_some_and(|kind| *kind != Kind::Stop))
        {
            let what = "stopped without a log line: its peers lost the connection at this time";
            stops.push(Event::new(at, Kind::Stop).on(NodeId(node)).saying(what));
        }
        last_kind.insert(node, event.kind);
    }
    stops
}

/// Parses a log line. The time of its event is in microseconds since the Unix epoch.
fn parse(line: &[u8]) -> Option<LogEntry> {
    let line: Value = serde_json::from_slice(line).ok()?;
    let at = timestamp::micros(line["timestamp"].as_str()?)?;
    // With `flatten_event`, the fields are at the top level.
    let fields = line["fields"].as_object().or(line.as_object())?;
    let text = fields
        .get("message")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let message = Message::from_text(text);
    let role = fields.get("role").and_then(Value::as_str);
    let role = ROLES.into_iter().find(|known| Some(*known) == role);
    let kind = match message {
        _ if fields.contains_key("starts") => Kind::Start,
        _ if role.is_some() => Kind::Role,
        Message::Connected | Message::Unreachable => Kind::Link,
        Message::Stops => Kind::Stop,
        Message::Other => Kind::Note,
    };
    let mut event = Event::new(at, kind).saying(event_text(&line, fields, text));
    event.node = number(fields.get("node")).or_else(|| node_of_span(&line));
    event.peer = number(fields.get("peer"));
    event.term = fields
        .get("generation")
        .and_then(Value::as_str)
        .map(str::to_owned);
    event.role = role;
    // For a log line, `last` holds the commit index.
    event.last = number(fields.get("commit"));
    Some(LogEntry { event, message })
}

/// Returns the node ID from the line's `node` span.
fn node_of_span(line: &Value) -> Option<u64> {
    let spans = line["spans"]
        .as_array()
        .into_iter()
        .flatten()
        .chain([&line["span"]]);
    spans
        .filter(|span| span["name"] == "node")
        .find_map(|span| number(span.get("id")))
}

/// Returns the integer in a field, which may be logged as a number or as a string.
fn number(value: Option<&Value>) -> Option<u64> {
    let value = value?;
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// Returns the text of an event: the level if it is WARN or ERROR, the message, and the remaining
/// fields, including `peer`.
fn event_text(line: &Value, fields: &Map<String, Value>, message: &str) -> String {
    let level = line["level"]
        .as_str()
        .filter(|level| ["WARN", "ERROR"].contains(level));
    let mut text = level.map_or(String::new(), |level| format!("{level}: "));
    if fields.contains_key("starts") {
        text.push_str("starts; ");
    }
    text.push_str(message);
    // These fields are stored elsewhere in the event, or are metadata of `tracing`.
    let omitted = [
        "message",
        "node",
        "generation",
        "role",
        "commit",
        "starts",
        "timestamp",
        "level",
        "target",
        "span",
        "spans",
    ];
    for (name, value) in fields
        .iter()
        .filter(|(name, _)| !omitted.contains(&name.as_str()))
    {
        let value = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        let _ = write!(text, ", {name}: {value}");
    }
    text
}

#[cfg(test)]
mod tests;
