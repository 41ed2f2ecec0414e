//! [`Recording`]: the events of several nodes, and an HTML viewer for them.
//!
//! The [simulator of one cluster](crate::simulator::Run::recording) and the [simulator of many
//! groups](crate::groups::run_recorded) produce recordings. [`page`](Recording::page) returns a
//! self-contained HTML file that needs no network.
//!
//! # The format
//!
//! JSON Lines. The first line is a header. Each further line is an [`Event`], in order of time:
//!
//! ```json
//! {"format":1,"title":"raft, seed 834","nodes":[1,2,3],"left_out":0,"from":0}
//! {"at":3901734,"kind":"role","node":2,"role":"candidate","term":"4.0","last":57}
//! {"at":3901801,"kind":"send","node":2,"peer":3,"id":412,"text":"RequestVote { … }"}
//! {"at":3904310,"kind":"receive","node":3,"peer":2,"id":412}
//! ```
//!
//! Empty fields are omitted. Readers ignore unknown fields and kinds.

mod event;
mod page;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::Serialize;

use event::EventLine;

pub use event::{Event, Kind};

/// Default number of events that a recording keeps. A browser draws that many without delay.
pub const EVENTS_MAX: usize = 100_000;

/// The version of the format.
const FORMAT: u64 = 1;

/// A bounded sequence of the events of several nodes. When it is full, the oldest events are
/// dropped.
#[derive(Clone, Debug)]
pub struct Recording {
    title: String,
    command: String,
    left_out: u64,
    nodes: BTreeSet<u64>,
    events: VecDeque<Event>,
    events_max: usize,
    /// For each node, the last dropped event that changed its role, started it or stopped it.
    statuses: BTreeMap<u64, Event>,
}

impl Default for Recording {
    fn default() -> Self {
        Self::keeping(EVENTS_MAX)
    }
}

impl Recording {
    /// Creates an empty recording that keeps the last `events_max` events.
    pub fn keeping(events_max: usize) -> Self {
        Self {
            title: String::new(),
            command: String::new(),
            left_out: 0,
            nodes: BTreeSet::new(),
            events: VecDeque::new(),
            events_max: events_max.max(1),
            statuses: BTreeMap::new(),
        }
    }

    /// Sets the title, and the shell command that reproduces the run. `command` may be empty.
    pub fn set_title(&mut self, title: impl Into<String>, command: impl Into<String>) {
        self.title = title.into();
        self.command = command.into();
    }

    /// Appends an event, which must not be earlier than the last event.
    pub fn push(&mut self, event: Event) {
        self.nodes.extend(event.node.into_iter().chain(event.peer));
        if self.events.len() == self.events_max
            && let Some(oldest) = self.events.pop_front()
        {
            self.left_out += 1;
            if let (Kind::Role | Kind::Start | Kind::Stop, Some(node)) = (oldest.kind, oldest.node)
            {
                self.statuses.insert(node, oldest);
            }
        }
        self.events.push_back(event);
    }

    /// Returns the events in order of time.
    pub fn events(&self) -> impl ExactSizeIterator<Item = &Event> {
        self.events.iter()
    }

    /// Returns the ids of all nodes that occur in an event.
    pub const fn nodes(&self) -> &BTreeSet<u64> {
        &self.nodes
    }

    /// Returns the number of old events that were dropped.
    pub const fn left_out(&self) -> u64 {
        self.left_out
    }

    /// Serializes the recording in its [format](self).
    pub fn lines(&self) -> String {
        let mut lines = json_line(&Header {
            format: FORMAT,
            title: &self.title,
            command: &self.command,
            nodes: &self.nodes,
            left_out: self.left_out,
            from: self.events.front().map(|event| event.at),
        });
        let mut statuses: Vec<&Event> = self.statuses.values().collect();
        statuses.sort_by_key(|event| event.at);
        for event in statuses.into_iter().chain(&self.events) {
            lines.push('\n');
            lines.push_str(&json_line(&EventLine::from(event)));
        }
        lines
    }

    /// Returns a self-contained HTML page that shows the recording.
    pub fn page(&self) -> String {
        page::of(&self.lines())
    }
}

/// The first line of a recording.
#[derive(Serialize)]
struct Header<'a> {
    format: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    title: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    command: &'a str,
    nodes: &'a BTreeSet<u64>,
    left_out: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<u64>,
}

/// Returns `value` as one line of JSON. `<` is escaped, so that recorded text cannot close the HTML
/// element that embeds the line.
fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value)
        .expect("numbers and strings always serialize")
        .replace('<', "\\u003c")
}

#[cfg(test)]
mod tests;
