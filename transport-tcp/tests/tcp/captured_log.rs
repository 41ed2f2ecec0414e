//! Captures the log output of the test process.

use std::io::{self, Write};
use std::sync::{Mutex, Once};

static START: Once = Once::new();
static WRITTEN: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        WRITTEN.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Installs the capturing subscriber, once per process.
pub(crate) fn start() {
    START.call_once(|| {
        tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(|| LogWriter)
            .init();
    });
}

/// Returns the number of log lines that contain all of `texts`.
pub(crate) fn lines_with(texts: &[&str]) -> usize {
    assert!(
        START.is_completed(),
        "the test must call `captured_log::start` first"
    );
    let written = WRITTEN.lock().unwrap();
    String::from_utf8_lossy(&written)
        .lines()
        .filter(|line| texts.iter().all(|text| line.contains(text)))
        .count()
}
