//! [`CapturedLog`]: the log lines of a test.

use std::fs;

use tempfile::NamedTempFile;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};

/// Records the log lines of the current thread, from the level `info` on, until it is dropped.
pub struct CapturedLog {
    file: NamedTempFile,
    _subscriber: DefaultGuard,
    /// While there is a single subscriber, `tracing` lets a thread without a subscriber disable a
    /// log statement for all threads. A second subscriber prevents that.
    _second: Dispatch,
}

impl CapturedLog {
    /// Starts to record.
    pub fn start() -> Self {
        let second = Dispatch::new(NoSubscriber::new());
        let file = NamedTempFile::new().expect("a temporary file");
        let subscriber = tracing_subscriber::fmt()
            .with_writer(file.reopen().expect("the file exists"))
            .finish();
        Self {
            file,
            _subscriber: set_default(subscriber),
            _second: second,
        }
    }

    /// Returns how often `text` occurs in the log.
    pub fn count(&self, text: &str) -> usize {
        fs::read_to_string(&self.file)
            .expect("the log is readable")
            .matches(text)
            .count()
    }
}
