//! [`Warnings`]: the recent warnings for the operator, with rate-limited logging.

use std::mem;
use std::time::Duration;

use quorate_consensus_api::{NodeId, Time};
use quorate_text::printable;

use crate::log_field::log_field;

/// The beginning of the warning about a failed snapshot. The client protocol has no other field
/// for the cause, which follows.
pub const SNAPSHOT_FAILED: &str =
    "a snapshot could not be taken, so the log keeps growing until one succeeds: ";
/// Maximum number of warnings that are kept.
const WARNINGS_MAX: usize = 32;
/// Maximum number of log lines per [`LOG_WINDOW`] that differ only in numbers. An identical warning
/// is logged only once per window.
const SIMILAR_LINES_MAX: usize = 8;
/// Maximum number of log lines per [`LOG_WINDOW`].
const LINES_MAX: usize = 64;
/// The window of the rate limits.
const LOG_WINDOW: Duration = Duration::from_secs(60);

/// The most recent warnings. A frequent warning evicts only warnings of its own kind, and is logged
/// at a limited rate.
#[derive(Debug, Default)]
pub struct Warnings {
    texts: Vec<String>,
    /// The last occurrence of each text, at the same position.
    occurrences: Vec<Occurrence>,
    /// The lines that were logged within the window, with their times.
    lines: Vec<(Time, String)>,
    /// The cause of the last snapshot failure, until a snapshot succeeds.
    pub(crate) snapshot_failure: Option<String>,
    /// Number of changes to the warnings so far.
    pub(crate) count: u64,
    /// Number of warnings that were not logged since the last log line.
    withheld: u64,
    /// The current time, which the owner sets before it adds a warning.
    pub now: Time,
}

/// The last occurrence of a kept warning.
#[derive(Debug)]
struct Occurrence {
    at: Time,
    topic: Option<Topic>,
}

/// The subject of a warning that is removed once its cause is gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Topic {
    /// A snapshot has failed. No other warning evicts this warning.
    SnapshotFailure,
    /// The bootstrap waits for other members.
    Bootstrap,
    /// The store of this node ID is refused.
    Store(NodeId),
}

impl Warnings {
    /// Returns the kept warnings, with the newest last.
    pub fn texts(&self) -> &[String] {
        &self.texts
    }

    /// Returns the kept warnings with the times of their last occurrences.
    pub(crate) fn with_times(&self) -> impl Iterator<Item = (Time, &str)> {
        let times = self.occurrences.iter().map(|occurrence| occurrence.at);
        times.zip(self.texts.iter().map(String::as_str))
    }

    fn remove(&mut self, position: usize) {
        self.texts.remove(position);
        self.occurrences.remove(position);
    }

    /// Warns of a failed snapshot. The warning stays until it is cleared.
    pub(crate) fn warn_of_snapshot_failure(&mut self, node: NodeId, cause: &str) {
        let warning = format!("{SNAPSHOT_FAILED}{cause}");
        self.warn_about(node, Topic::SnapshotFailure, &warning);
        self.snapshot_failure = Some(cause.to_owned());
    }

    /// Keeps and logs a warning that [`clear`](Self::clear) can remove.
    pub(crate) fn warn_about(&mut self, node: NodeId, topic: Topic, warning: &str) {
        self.warn(node, warning);
        if let Some(newest) = self.occurrences.last_mut() {
            newest.topic = Some(topic);
        }
    }

    /// Removes the warning about a failed snapshot.
    pub(crate) fn clear_snapshot_failure(&mut self) {
        self.snapshot_failure = None;
        self.clear(|topic| topic == Topic::SnapshotFailure);
    }

    /// Removes the warnings about each topic that `is_over`.
    pub(crate) fn clear(&mut self, is_over: impl Fn(Topic) -> bool) {
        while let Some(position) = self
            .occurrences
            .iter()
            .position(|occurrence| occurrence.topic.is_some_and(&is_over))
        {
            self.remove(position);
            self.count += 1;
        }
    }

    /// Keeps a warning, and logs it unless the rate limit suppresses it.
    pub fn warn(&mut self, node: NodeId, warning: &str) {
        // A warning may quote a name from a user or a peer, which must not start a new log line.
        let line = || printable(warning);
        match self.keep(warning) {
            Some(0) => tracing::warn!(node = log_field(node), "{}", line()),
            Some(withheld) => tracing::warn!(node = log_field(node), withheld, "{}", line()),
            None => {}
        }
    }

    /// Keeps a warning. If it should be logged, returns the number of warnings suppressed since the
    /// last log line.
    fn keep(&mut self, warning: &str) -> Option<u64> {
        self.count += 1;
        if let Some(repeated) = self.texts.iter().position(|text| text == warning) {
            self.remove(repeated);
        } else if self.texts.len() == WARNINGS_MAX {
            self.remove(self.most_frequent());
        }
        self.texts.push(warning.to_owned());
        self.occurrences.push(Occurrence {
            at: self.now,
            topic: None,
        });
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
        self.lines
            .iter()
            .filter(|(_, line)| kind_of(line) == kind)
            .count()
    }

    /// Returns the position of the oldest warning of the most frequent kind.
    fn most_frequent(&self) -> usize {
        let kinds: Vec<String> = self.texts.iter().map(|text| kind_of(text)).collect();
        let similar = |at: usize| kinds.iter().filter(|kind| **kind == kinds[at]).count();
        // `max_by_key` returns the last maximum, so iterate from the newest to the oldest.
        let displaceable = (0..kinds.len())
            .rev()
            .filter(|at| self.occurrences[*at].topic != Some(Topic::SnapshotFailure));
        displaceable
            .max_by_key(|at| similar(*at))
            .unwrap_or_default()
    }
}

/// Returns the kind of a warning: its text without numbers, except for node IDs.
fn kind_of(warning: &str) -> String {
    let mut kind = String::with_capacity(warning.len());
    let mut is_of_node = false;
    for letter in warning.chars() {
        if is_of_node && letter.is_ascii_hexdigit() {
            kind.push(letter);
        } else if !letter.is_ascii_digit() {
            kind.push(letter);
            is_of_node = kind.ends_with("node ");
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
            assert_eq!(
                warnings.keep("node 3 takes no frame as large").is_some(),
                again == 0
            );
        }
        assert_eq!(
            warnings.texts(),
            [
                "the log was cut at byte 7",
                "node 3 takes no frame as large"
            ]
        );
        warnings.now = Time::ZERO + LOG_WINDOW;
        assert_eq!(warnings.keep("node 3 takes no frame as large"), Some(99));
        assert_eq!(warnings.count, 102);
    }

    #[test]
    fn snapshot_failure_outlasts_other_warnings() {
        let mut warnings = Warnings::default();
        warnings.warn_of_snapshot_failure(NodeId(1), "no space");
        (0..100).for_each(|node| _ = warnings.keep(&format!("node {node} was refused")));
        assert!(warnings.texts()[0].ends_with("no space"));
        warnings.clear_snapshot_failure();
        assert!(
            warnings
                .texts()
                .iter()
                .all(|text| text.ends_with("was refused"))
        );
    }

    #[test]
    fn warnings_about_hexadecimal_node_ids_differ_in_kind() {
        assert_ne!(
            kind_of("node a1 was refused"),
            kind_of("node a2 was refused")
        );
    }

    #[test]
    fn frequent_warnings_evict_only_their_own_kind() {
        let mut warnings = Warnings::default();
        warnings.keep("the log was cut at byte 7");
        let logged = (0..1000)
            .filter(|at| warnings.keep(&format!("a damaged entry {at}")).is_some())
            .count();
        assert_eq!(logged, SIMILAR_LINES_MAX);
        warnings.keep("node 2 was refused");
        assert_eq!(warnings.texts().len(), WARNINGS_MAX);
        assert_eq!(warnings.texts()[0], "the log was cut at byte 7");
        assert_eq!(
            warnings.texts()[WARNINGS_MAX - 2..],
            ["a damaged entry 999", "node 2 was refused"]
        );
    }
}
