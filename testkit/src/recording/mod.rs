//! [`Recording`]: what happened among several nodes, event by event, and the page that draws it.
//!
//! A [simulation](crate::simulator::Run::recording) records one, and the example `incident` makes one of the log lines of real
//! nodes. [`page`](Recording::page) is a single HTML file, for any browser, without a network.
//!
//! # The format
//!
//! Lines of JSON. The first says what was recorded; each further one is an [`Event`], in order of time:
//!
//! ```json
//! {"format":1,"title":"raft, seed 834","nodes":[1,2,3],"left_out":0,"from":0}
//! {"at":3901734,"kind":"role","node":2,"role":"candidate","term":"4.0","last":57}
//! {"at":3901801,"kind":"send","node":2,"peer":3,"id":412,"text":"RequestVote { … }"}
//! {"at":3904310,"kind":"receive","node":3,"peer":2,"id":412}
//! ```
//!
//! Fields that say nothing are absent. Readers ignore fields and kinds that they do not know.

mod event;
mod page;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::Serialize;

use event::EventLine;

pub use event::{Event, Kind};

/// So many events are kept unless said otherwise: a browser draws them without delay.
pub const EVENTS_MAX: usize = 100_000;

/// The version of the format.
const FORMAT: u64 = 1;

/// What happened among several nodes. Keeps the newest events.
#[derive(Clone, Debug)]
pub struct Recording {
    title: String,
    command: String,
    /// The time of `at: 0`, in microseconds since 1970, unless time was simulated.
    began: Option<u64>,
    left_out: u64,
    nodes: BTreeSet<u64>,
    events: VecDeque<Event>,
    events_max: usize,
    /// Of the events left out the last that has a node's standing, by node.
    standings: BTreeMap<u64, Event>,
}

impl Default for Recording {
    fn default() -> Self {
        Self::keeping(EVENTS_MAX)
    }
}

impl Recording {
    /// An empty one, which will keep the last `events_max` events.
    pub fn keeping(events_max: usize) -> Self {
        Self {
            title: String::new(),
            command: String::new(),
            began: None,
            left_out: 0,
            nodes: BTreeSet::new(),
            events: VecDeque::new(),
            events_max: events_max.max(1),
            standings: BTreeMap::new(),
        }
    }

    /// Says what was recorded, and the command that does so again (may be empty).
    pub fn entitle(&mut self, title: impl Into<String>, command: impl Into<String>) {
        (self.title, self.command) = (title.into(), command.into());
    }

    /// Says when it began, in microseconds since 1970: times are shown as the time of day, in UTC.
    pub const fn set_beginning(&mut self, micros: u64) {
        self.began = Some(micros);
    }

    /// Appends an event, which is no earlier than those before it.
    pub fn push(&mut self, event: Event) {
        self.nodes.extend(event.node.into_iter().chain(event.peer));
        if self.events.len() == self.events_max
            && let Some(oldest) = self.events.pop_front()
        {
            self.left_out += 1;
            if let (Kind::Role | Kind::Start | Kind::Stop, Some(node)) = (oldest.kind, oldest.node) {
                self.standings.insert(node, oldest);
            }
        }
        self.events.push_back(event);
    }

    /// The events, in order of time.
    pub fn events(&self) -> impl ExactSizeIterator<Item = &Event> {
        self.events.iter()
    }

    /// The numbers of the nodes that occur.
    pub const fn nodes(&self) -> &BTreeSet<u64> {
        &self.nodes
    }

    /// So many earlier events were left out.
    pub const fn left_out(&self) -> u64 {
        self.left_out
    }

    /// The recording in its [format](self).
    pub fn lines(&self) -> String {
        let mut lines = json_line(&Header {
            format: FORMAT,
            title: &self.title,
            command: &self.command,
            began: self.began,
            nodes: &self.nodes,
            left_out: self.left_out,
            from: self.events.front().map(|event| event.at),
        });
        let mut standings: Vec<&Event> = self.standings.values().collect();
        standings.sort_by_key(|event| event.at);
        for event in standings.into_iter().chain(&self.events) {
            lines.push('\n');
            lines.push_str(&json_line(&EventLine::from(event)));
        }
        lines
    }

    /// A page that draws the recording: one HTML file, with all that it needs.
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
    #[serde(skip_serializing_if = "Option::is_none")]
    began: Option<u64>,
    nodes: &'a BTreeSet<u64>,
    left_out: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<u64>,
}

/// Returns `value` as one line of JSON. `<` is escaped, so that recorded text cannot close the HTML element that embeds the line.
fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("numbers and strings always serialize").replace('<', "\\u003c")
}

#[cfg(test)]
mod tests;
