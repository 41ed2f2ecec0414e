//! [`BlockedLog`]: makes a program wait while it opens its log, as on a slow disk.

use std::path::Path;
use std::process::Command;

use crate::process::Dialog;
use crate::wait::Wait;

/// Takes a lease on each segment, and prints their number. After a line of input, prints whether
/// another process waits for a lease.
const SCRIPT: &str = r#"
import fcntl, pathlib, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
segments = [open(path) for path in pathlib.Path(sys.argv[1]).rglob("*.wal")]
for segment in segments:
    fcntl.fcntl(segment, fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(len(segments), flush=True)
for line in sys.stdin:
    print(signal.sigtimedwait([signal.SIGIO], float(line)) is not None, flush=True)
"#;

/// A log whose segments cannot be opened until this value is dropped, or until Linux breaks the
/// leases, 45 s after the first attempt.
///
/// A named pipe cannot do this, because a node opens its files for reading and writing.
#[derive(Debug)]
pub struct BlockedLog(Dialog);

impl BlockedLog {
    /// Blocks the logs below `directory`, which no process may have open. Needs `python3`.
    pub fn new(directory: &Path) -> Self {
        let mut python = Command::new("python3");
        let python = python.args(["-c", SCRIPT]).arg(directory);
        let mut python = Dialog::start(python).expect("python3 starts");
        let segments = python.receive().expect("the leases are granted");
        assert_ne!(segments, "0", "the log has no segment");
        Self(python)
    }

    /// Returns once a process waits to open a segment.
    pub fn wait_for_reader(&mut self) {
        let timeout = Wait::DEFAULT.timeout.as_secs().to_string();
        self.0.send(&timeout).expect("the script runs");
        let has_reader = self.0.receive().expect("the script runs");
        assert_eq!(has_reader, "True", "no process has opened the log");
    }
}
