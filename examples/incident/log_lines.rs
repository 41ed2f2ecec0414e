//! A recording of real nodes, from their log lines.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead, Read};

use quorate::NodeId;
use serde_json::{Map, Value};

use testkit::recording::{Event, Kind, Recording};

use crate::timestamp;

/// A node says that it lost a peer.
const UNREACHABLE: &str = "unreachable";

/// A longer line is passed over: a file that is no log may have no line ends.
const LINE_BYTES_MAX: usize = 1 << 20;

/// The names of a node's roles, as its log lines have them in the field `role`.
const ROLES: [&str; 5] = ["leader", "follower", "candidate", "learner", "peer"];

/// What nodes logged, with the lines of all of them in order of time. Each log has lines of JSON, as
/// `tracing_subscriber::fmt().json()` writes them. Also returns how many lines were passed over because they are not.
///
/// Clocks of machines differ, so what happened on two nodes at nearly the same time may have happened the other way round.
pub(crate) fn recording_of<R: BufRead>(logs: impl IntoIterator<Item = R>) -> io::Result<(Recording, u64)> {
    let (mut events, mut passed_over) = (Vec::new(), 0);
    for mut log in logs {
        let mut line = Vec::new();
        while log.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)? > 0 {
            if line.len() == LINE_BYTES_MAX && !line.ends_with(b"\n") {
                log.skip_until(b'\n')?;
                line.clear();
            }
            match event(&line) {
                Some(event) => events.push(event),
                None => passed_over += 1,
            }
            line.clear();
        }
    }
    events.sort_by_key(|event| event.at);
    add_unsaid_ends(&mut events);
    let (mut recording, began) = (Recording::default(), events.first().map_or(0, |event| event.at));
    recording.set_beginning(began);
    for mut event in events {
        event.at -= began;
        recording.push(event);
    }
    Ok((recording, passed_over))
}

/// A process that is killed says nothing. If a node starts again that had not stopped, it ended when the others lost it.
fn add_unsaid_ends(events: &mut Vec<Event>) {
    let (mut last_own, mut lost, mut ends) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for event in &*events {
        if let (Kind::Link, Some(peer)) = (event.kind, event.peer) {
            // After a restart, the others may reconnect before the node says that it starts: so a loss is kept until the next one.
            match lost.get_mut(&peer) {
                Some((_, came_back)) if !event.text.starts_with(UNREACHABLE) => *came_back = true,
                Some((_, false)) => {}
                _ if event.text.starts_with(UNREACHABLE) => drop(lost.insert(peer, (event.at, false))),
                _ => {}
            }
        }
        // What a node notes may come from before its start: its log is opened first.
        let Some(node) = event.node.filter(|_| event.kind != Kind::Note) else { continue };
        let at = lost.remove(&node).map(|(at, _)| at).filter(|_| event.kind == Kind::Start);
        if let Some(at) = at.filter(|_| last_own.get(&node).is_some_and(|kind| *kind != Kind::Stop)) {
            let what = "has ended without a word: here the others lost it";
            ends.push(Event::new(at, Kind::Stop).on(NodeId(node)).saying(what));
        }
        last_own.insert(node, event.kind);
    }
    events.extend(ends);
    events.sort_by_key(|event| event.at);
}

/// The event in a line, at a time since 1970.
fn event(line: &[u8]) -> Option<Event> {
    let line: Value = serde_json::from_slice(line).ok()?;
    let at = timestamp::micros(line["timestamp"].as_str()?)?;
    // With `flatten_event` the fields are beside the rest.
    let fields = line["fields"].as_object().or(line.as_object())?;
    let message = fields.get("message").and_then(Value::as_str).unwrap_or_default();
    let role = fields.get("role").and_then(Value::as_str);
    let role = ROLES.into_iter().find(|known| Some(*known) == role);
    let kind = match message {
        _ if fields.contains_key("starts") => Kind::Start,
        _ if role.is_some() => Kind::Role,
        "connected" | "reconnected" | UNREACHABLE => Kind::Link,
        _ if message.starts_with("the node stops") => Kind::Stop,
        _ => Kind::Note,
    };
    let mut event = Event::new(at, kind).saying(words(&line, fields, message));
    event.node = number(fields.get("node")).or_else(|| of_span(&line));
    event.peer = number(fields.get("peer"));
    event.term = fields.get("generation").and_then(Value::as_str).map(str::to_owned);
    event.role = role;
    event.last = number(fields.get("commit"));
    Some(event)
}

/// The node whose span the line is in.
fn of_span(line: &Value) -> Option<u64> {
    let spans = line["spans"].as_array().into_iter().flatten().chain([&line["span"]]);
    spans.filter(|span| span["name"] == "node").find_map(|span| number(span.get("id")))
}

/// Some fields are logged as numbers, and some as text.
fn number(value: Option<&Value>) -> Option<u64> {
    let value = value?;
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// The line as people read it: its level if it is a bad one, its message, and the fields that have no place of their own.
fn words(line: &Value, fields: &Map<String, Value>, message: &str) -> String {
    let level = line["level"].as_str().filter(|level| ["WARN", "ERROR"].contains(level));
    let mut words = level.map_or(String::new(), |level| format!("{level}: "));
    if fields.contains_key("starts") {
        words.push_str("starts; ");
    }
    words.push_str(message);
    let told = [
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
    for (name, value) in fields.iter().filter(|(name, _)| !told.contains(&name.as_str())) {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let _ = write!(words, ", {name}: {value}");
    }
    words
}

#[cfg(test)]
mod tests;
