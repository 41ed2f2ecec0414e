//! [`Process`]: a program that a test has started.

use std::process::{Child, Command};

/// A child process. Dropping the value sends SIGKILL, so the process cannot clean up.
pub struct Process(pub Child);

impl Process {
    /// Starts the program.
    pub fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("the program starts"))
    }

    /// Sends a signal, given as an argument of `kill` such as `-TERM`.
    pub fn signal(&self, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.0.id().to_string()]).status();
        assert!(sent.expect("kill runs").success());
    }

    /// Sends a signal and waits for the process to exit. Returns true if the exit status is success.
    pub fn end_by(mut self, signal: &str) -> bool {
        self.signal(signal);
        self.0.wait().expect("the process can be awaited").success()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}
