//! [`Journal`]: the log of a run, as lines of text and as a [`Recording`]. Writing to the journal
//! never changes the run.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use quorate_consensus_api::{Frame, Index, NodeId, Time};

use crate::recording::{Event, Kind, Recording};

/// Returns the text that a recording shows for a frame, and the indexes of the entries in the
/// frame.
pub(crate) type DescribeFrame = fn(Frame) -> (String, Option<RangeInclusive<Index>>);

/// The last lines of a run, and its recording. Both are off by default.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    lines: VecDeque<String>,
    lines_max: usize,
    /// Whether each line is also printed to standard error.
    prints: bool,
    recording: Option<(Recording, DescribeFrame)>,
}

impl Journal {
    pub(crate) fn new(lines_max: usize, prints: bool) -> Self {
        Self {
            lines_max,
            prints,
            ..Self::default()
        }
    }

    pub(crate) fn start_recording(&mut self, recording: Recording, describe: DescribeFrame) {
        self.recording = Some((recording, describe));
    }

    pub(crate) fn take_recording(&mut self) -> Option<Recording> {
        self.recording.take().map(|(recording, _)| recording)
    }

    /// Returns the last `count` lines, oldest first.
    pub(crate) fn last_lines(&self, count: usize) -> impl Iterator<Item = &String> {
        self.lines
            .iter()
            .skip(self.lines.len().saturating_sub(count))
    }

    /// Adds a line, and records an event with the same text.
    pub(crate) fn log(
        &mut self,
        now: Time,
        kind: Kind,
        node: impl Into<Option<NodeId>>,
        text: impl FnOnce() -> String,
    ) {
        if self.lines_max == 0 && self.recording.is_none() {
            return;
        }
        let text = text();
        self.line(now, || text.clone());
        self.record(|| {
            Event::when(now, kind)
                .on_optional(node.into())
                .with_text(text)
        });
    }

    /// Adds a line without an event.
    pub(crate) fn line(&mut self, now: Time, text: impl FnOnce() -> String) {
        if self.lines_max == 0 {
            return;
        }
        if self.lines.len() == self.lines_max {
            self.lines.pop_front();
        }
        let micros = now.0 / 1000;
        let line = format!(
            "{:>6}.{:06} s  {}",
            micros / 1_000_000,
            micros % 1_000_000,
            text()
        );
        if self.prints {
            eprintln!("{line}");
        }
        self.lines.push_back(line);
    }

    /// Records an event without a line.
    pub(crate) fn record(&mut self, event: impl FnOnce() -> Event) {
        if let Some((recording, _)) = &mut self.recording {
            recording.push(event());
        }
    }

    /// Records the violation that ends the run. The viewer opens at this event.
    pub(crate) fn violation(
        &mut self,
        now: Time,
        node: Option<NodeId>,
        text: impl FnOnce() -> String,
    ) {
        self.record(|| {
            Event::when(now, Kind::Violation)
                .on_optional(node)
                .with_text(text())
        });
    }

    pub(super) fn frame_sent(
        &mut self,
        now: Time,
        from: NodeId,
        to: NodeId,
        id: u64,
        frame: &Frame,
    ) {
        let Some((recording, describe)) = &mut self.recording else {
            return;
        };
        let (text, entries) = describe(frame.clone());
        let event = Event::when(now, Kind::Send)
            .on(from)
            .with(to)
            .numbered(id)
            .with_text(text);
        recording.push(match entries {
            Some(entries) => event.about(entries.start().0, entries.end().0),
            None => event,
        });
    }

    pub(super) fn frame_received(&mut self, now: Time, from: NodeId, to: NodeId, id: u64) {
        self.record(|| {
            Event::when(now, Kind::Receive)
                .on(to)
                .with(from)
                .numbered(id)
        });
    }

    pub(super) fn frame_dropped(
        &mut self,
        now: Time,
        from: NodeId,
        to: NodeId,
        id: u64,
        cause: &str,
    ) {
        self.record(|| {
            Event::when(now, Kind::Drop)
                .on(from)
                .with(to)
                .numbered(id)
                .with_text(cause)
        });
    }
}
