//! [`Notes`]: what an operator should know.

use std::mem;
use std::time::Duration;

use consensus_api::{NodeId, Time};

use crate::status::SNAPSHOT_FAILED;

/// So many notes are kept.
const NOTES_MAX: usize = 32;
/// Limits for log lines within [`SPAN`]: the same note once, so many that differ only in numbers, and so many in all.
const ALIKE_MAX: usize = 8;
const LINES_MAX: usize = 64;
const SPAN: Duration = Duration::from_secs(60);

/// The newest notes. One that is repeated displaces only its own kind, and is logged rarely.
#[derive(Debug, Default)]
pub struct Notes {
    texts: Vec<String>,
    /// What was logged lately.
    lines: Vec<(Time, String)>,
    /// Counts all notes so far.
    pub(crate) count: u64,
    withheld: u64,
    pub now: Time,
}

impl Notes {
    pub fn texts(&self) -> &[String] {
        &self.texts
    }

    /// Removes the note of a failed snapshot. No other note displaces it.
    pub(crate) fn clear_snapshot_failure(&mut self) {
        let before = self.texts.len();
        self.texts.retain(|text| !text.starts_with(SNAPSHOT_FAILED));
        self.count += u64::from(self.texts.len() < before);
    }

    /// Keeps a note, and logs it unless it was logged lately.
    pub fn note(&mut self, NodeId(node): NodeId, note: &str) {
        match self.keep(note) {
            Some(0) => tracing::warn!(node, "{note}"),
            Some(withheld) => tracing::warn!(node, withheld, "{note}"),
            None => {}
        }
    }

    /// Keeps a note. If it is to be logged, returns how many were not since the last one that was.
    fn keep(&mut self, note: &str) -> Option<u64> {
        self.count += 1;
        let before = self.texts.iter().position(|text| text == note);
        if let Some(old) = before.or_else(|| (self.texts.len() == NOTES_MAX).then(|| self.most_frequent())) {
            self.texts.remove(old);
        }
        self.texts.push(note.to_owned());
        let now = self.now;
        self.lines.retain(|(at, _)| now < *at + SPAN);
        let is_new = self.lines.iter().all(|(_, line)| line != note);
        if !is_new || self.lines.len() >= LINES_MAX || self.alike(note) >= ALIKE_MAX {
            self.withheld += 1;
            return None;
        }
        self.lines.push((now, note.to_owned()));
        Some(mem::take(&mut self.withheld))
    }

    /// How many lines of its kind were logged lately.
    fn alike(&self, note: &str) -> usize {
        let kind = kind_of(note);
        self.lines.iter().filter(|(_, line)| kind_of(line) == kind).count()
    }

    /// The oldest note of the kind of which there are most.
    fn most_frequent(&self) -> usize {
        let kinds: Vec<String> = self.texts.iter().map(|text| kind_of(text)).collect();
        let alike = |at: usize| kinds.iter().filter(|kind| **kind == kinds[at]).count();
        // The last of several maxima, so from the newest to the oldest.
        let displaceable = (0..kinds.len()).rev().filter(|at| !self.texts[*at].starts_with(SNAPSHOT_FAILED));
        displaceable.max_by_key(|at| alike(*at)).unwrap_or_default()
    }
}

/// A note without its numbers, save for those of nodes.
fn kind_of(note: &str) -> String {
    let (mut kind, mut is_of_node) = (String::with_capacity(note.len()), false);
    for letter in note.chars() {
        if !letter.is_ascii_digit() {
            kind.push(letter);
            is_of_node = kind.ends_with("node ");
        } else if is_of_node {
            kind.push(letter);
        }
    }
    kind
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_that_is_repeated_is_kept_once_and_logged_once_in_a_while() {
        let mut notes = Notes::default();
        assert_eq!(notes.keep("the log was cut at byte 7"), Some(0));
        for again in 0..100 {
            assert_eq!(notes.keep("node 3 takes no frame as large").is_some(), again == 0);
        }
        assert_eq!(notes.texts(), ["the log was cut at byte 7", "node 3 takes no frame as large"]);
        notes.now = Time::ZERO + SPAN;
        assert_eq!(notes.keep("node 3 takes no frame as large"), Some(99));
        assert_eq!(notes.count, 102);
    }

    #[test]
    fn snapshot_failure_outlasts_other_notes() {
        let mut notes = Notes::default();
        notes.keep(SNAPSHOT_FAILED);
        (0..100).for_each(|node| _ = notes.keep(&format!("node {node} was refused")));
        assert_eq!(notes.texts()[0], SNAPSHOT_FAILED);
    }

    #[test]
    fn notes_of_one_kind_push_out_no_others() {
        let mut notes = Notes::default();
        notes.keep("the log was cut at byte 7");
        let logged = (0..1000).filter(|at| notes.keep(&format!("a damaged entry {at}")).is_some()).count();
        assert_eq!(logged, ALIKE_MAX);
        notes.keep("node 2 was refused");
        assert_eq!(notes.texts().len(), NOTES_MAX);
        assert_eq!(notes.texts()[0], "the log was cut at byte 7");
        assert_eq!(notes.texts()[NOTES_MAX - 2..], ["a damaged entry 999", "node 2 was refused"]);
    }
}
