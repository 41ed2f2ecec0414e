//! [`Warnings`]: the recent warnings for the operator, with rate-limited logging.

use std::mem;
use std::time::Duration;

use consensus_api::{NodeId, Time};

use crate::status::SNAPSHOT_FAILED;

/// Maximum number of warnings that are kept.
const WARNINGS_MAX: usize = 32;
/// Maximum number of log lines per [`LOG_WINDOW`] that differ only in numbers. An identical warning is logged only once per window.
const SIMILAR_LINES_MAX: usize = 8;
/// Maximum number of log lines per [`LOG_WINDOW`].
const LINES_MAX: usize = 64;
/// The window of the rate limits.
const LOG_WINDOW: Duration = Duration::from_secs(60);

/// The most recent warnings. A frequent warning evicts only warnings of its own kind, and is logged at a limited rate.
#[derive(Debug, Default)]
pub struct Warnings {
    texts: Vec<String>,
    /// The time of the last occurrence of each text.
    times: Vec<Time>,
    /// The lines that were logged within the window, with their times.
    lines: Vec<(Time, String)>,
    /// Number of changes to the warnings so far.
    pub(crate) count: u64,
    /// Number of warnings that were not logged since the last log line.
    withheld: u64,
    /// The current time, which the owner sets before it adds a warning.
    pub now: Time,
}

impl Warnings {
    /// Returns the kept warnings, with the newest last.
    pub fn texts(&self) -> &[String] {
        &self.texts
    }

    /// Returns the kept warnings with the times of their last occurrences.
    pub(crate) fn with_times(&self) -> impl Iterator<Item = (Time, &str)> {
        self.times.iter().copied().zip(self.texts.iter().map(String::as_str))
    }

    fn remove(&mut self, position: usize) {
        self.texts.remove(position);
        self.times.remove(position);
    }

    /// Removes the warning about a failed snapshot. No other warning evicts it.
    pub(crate) fn clear_snapshot_failure(&mut self) {
        while let Some(position) = self.texts.iter().position(|text| text.starts_with(SNAPSHOT_FAILED)) {
            self.remove(position);
            self.count += 1;
        }
    }

    /// Keeps a warning, and logs it unless the rate limit suppresses it.
    pub fn warn(&mut self, NodeId(node): NodeId, warning: &str) {
        // A warning may quote a name from a user or a peer, which must not start a new log line.
        let line = || warning.replace(char::is_control, " ");
        match self.keep(warning) {
            Some(0) => tracing::warn!(node, "{}", line()),
            Some(withheld) => tracing::warn!(node, withheld, "{}", line()),
            None => {}
        }
    }

    /// Keeps a warning. If it should be logged, returns the number of warnings suppressed since the last log line.
    fn keep(&mut self, warning: &str) -> Option<u64> {
        self.count += 1;
        let before = self.texts.iter().position(|text| text == warning);
        if let Some(old) = before.or_else(|| (self.texts.len() == WARNINGS_MAX).then(|| self.most_frequent()))
        {
            self.remove(old);
        }
        self.texts.push(warning.to_owned());
        self.times.push(self.now);
        let now = self.now;
        self.lines.retain(|(at, _)| now < *at + LOG_WINDOW);
        let is_new = self.lines.iter().all(|(_, line)| line != warning);
        if !is_new || self.lines.len() >= LINES_MAX || self.similar(warning) >= SIMILAR_LINES_MAX {
            self.withheld += 1;
            return None;
        }
        self.lines.push((now, warning.to_owned()));
        Some(mem::take(&mut self.withheld))
    }

    /// Returns the number of log lines of the same kind within the window.
    fn similar(&self, warning: &str) -> usize {
        let kind = kind_of(warning);
        self.lines.iter().filter(|(_, line)| kind_of(line) == kind).count()
    }

    /// Returns the position of the oldest warning of the most frequent kind.
    fn most_frequent(&self) -> usize {
        let kinds: Vec<String> = self.texts.iter().map(|text| kind_of(text)).collect();
        let similar = |at: usize| kinds.iter().filter(|kind| **kind == kinds[at]).count();
        // `max_by_key` returns the last maximum, so iterate from the newest to the oldest.
        let displaceable = (0..kinds.len()).rev().filter(|at| !self.texts[*at].starts_with(SNAPSHOT_FAILED));
        displaceable.max_by_key(|at| similar(*at)).unwrap_or_default()
    }
}

/// Returns the kind of a warning: its text without numbers, except for node IDs.
fn kind_of(warning: &str) -> String {
    let (mut kind, mut is_of_node) = (String::with_capacity(warning.len()), false);
    for letter in warning.chars() {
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
    fn repeated_warning_is_kept_once_and_logged_once_per_window() {
        let mut warnings = Warnings::default();
        assert_eq!(warnings.keep("the log was cut at byte 7"), Some(0));
        for again in 0..100 {
            assert_eq!(warnings.keep("node 3 takes no frame as large").is_some(), again == 0);
        }
        assert_eq!(warnings.texts(), ["the log was cut at byte 7", "node 3 takes no frame as large"]);
        warnings.now = Time::ZERO + LOG_WINDOW;
        assert_eq!(warnings.keep("node 3 takes no frame as large"), Some(99));
        assert_eq!(warnings.count, 102);
    }

    #[test]
    fn snapshot_failure_outlasts_other_warnings() {
        let mut warnings = Warnings::default();
        warnings.keep(SNAPSHOT_FAILED);
        (0..100).for_each(|node| _ = warnings.keep(&format!("node {node} was refused")));
        assert_eq!(warnings.texts()[0], SNAPSHOT_FAILED);
    }

    #[test]
    fn frequent_warnings_evict_only_their_own_kind() {
        let mut warnings = Warnings::default();
        warnings.keep("the log was cut at byte 7");
        let logged = (0..1000).filter(|at| warnings.keep(&format!("a damaged entry {at}")).is_some()).count();
        assert_eq!(logged, SIMILAR_LINES_MAX);
        warnings.keep("node 2 was refused");
        assert_eq!(warnings.texts().len(), WARNINGS_MAX);
        assert_eq!(warnings.texts()[0], "the log was cut at byte 7");
        assert_eq!(warnings.texts()[WARNINGS_MAX - 2..], ["a damaged entry 999", "node 2 was refused"]);
    }
}
