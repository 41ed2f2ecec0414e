//! [`Process`]: a program that a test has started.

use std::process::{Child, Command};

/// It is killed when this is dropped, and tidies nothing up then.
pub struct Process(pub Child);

impl Process {
    /// Starts the program.
    pub fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("the program starts"))
    }

    /// Sends a signal, by the name that `kill` has for it.
    pub fn signal(&self, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.0.id().to_string()]).status();
        assert!(sent.expect("kill runs").success());
    }

    /// Sends a signal, and waits for the end. Returns whether the program ended well.
    pub fn end_by(mut self, signal: &str) -> bool {
        self.signal(signal);
        self.0.wait().expect("it ends").success()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}
