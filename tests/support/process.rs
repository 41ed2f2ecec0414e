//! [`Process`]: a program that a test has started, and functions that run a program to its end.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use quorate_lock::lock;
use tempfile::TempDir;

use crate::wait::{Wait, eventually_blocking};

/// The timing of a wait that runs a program for each attempt, which costs much CPU time.
pub const RERUN: Wait = Wait {
    interval: Duration::from_millis(100),
    ..Wait::DEFAULT
};

/// A child process. Dropping the value sends SIGKILL, so the process cannot clean up.
#[derive(Debug)]
pub struct Process {
    child: Mutex<Child>,
    capture: Option<Capture>,
}

/// The output of a process. Files never block the process, as a full pipe would.
#[derive(Debug)]
struct Capture {
    command: String,
    directory: TempDir,
}

impl Capture {
    fn read(&self, stream: &str) -> Vec<u8> {
        fs::read(self.directory.path().join(stream)).unwrap_or_default()
    }
}

impl Process {
    /// Starts a program, and captures its output. Dropping the value prints the output, which the
    /// test runner shows if the test fails.
    pub fn start(command: &mut Command) -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        let create = |name| File::create(directory.path().join(name)).expect("a temporary file");
        let spawned = Self::spawn(command.stdout(create("stdout")).stderr(create("stderr")));
        let mut process =
            spawned.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        process.capture = Some(Capture {
            command: format!("{command:?}"),
            directory,
        });
        process
    }

    /// Starts a program with the streams that `command` specifies, and captures nothing.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Ok(Self {
            child: Mutex::new(command.spawn()?),
            capture: None,
        })
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        lock(&self.child)
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child().id()
    }

    /// Returns a number from `/proc/PID/status`, such as the KiB of `VmRSS:`, or `None` on a system
    /// without that file.
    pub fn status_field(&self, field: &str) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id())).ok()?;
        status
            .lines()
            .find_map(|line| line.strip_prefix(field)?.split_whitespace().next())?
            .parse()
            .ok()
    }

    fn captured(&self, stream: &str) -> String {
        let capture = self
            .capture
            .as_ref()
            .expect("`Process::start` has started the process");
        String::from_utf8_lossy(&capture.read(stream)).into_owned()
    }

    /// Returns the standard output so far.
    pub fn output(&self) -> String {
        self.captured("stdout")
    }

    /// Returns the standard error so far.
    pub fn log(&self) -> String {
        self.captured("stderr")
    }

    /// Waits for the first line of the standard output, and returns that line.
    pub fn first_line(&self) -> String {
        self.wait_for_output("")
    }

    /// Waits for a line of the standard output that contains `text`, and returns the first such
    /// line.
    pub fn wait_for_output(&self, text: &str) -> String {
        self.wait_for_line("stdout", text)
    }

    /// Waits for a line of the standard error that contains `text`, and returns the first such
    /// line.
    pub fn wait_for_log(&self, text: &str) -> String {
        self.wait_for_line("stderr", text)
    }

    fn wait_for_line(&self, stream: &str, text: &str) -> String {
        let what = format!("a line with {text:?} in {stream}");
        eventually_blocking(&what, || {
            // The status comes first, because the process may write the line and then exit.
            let status = self.exit_status();
            let captured = self.captured(stream);
            let mut lines = captured
                .split_inclusive('\n')
                .filter_map(|line| line.strip_suffix('\n'));
            let line = lines.find(|line| line.contains(text));
            assert!(
                line.is_some() || status.is_none(),
                "the process has exited without {what}: {status:?}"
            );
            line.map(str::to_owned)
        })
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        self.child().try_wait().expect("the process is a child")
    }

    /// Waits until the process has exited.
    pub fn wait(&self) -> ExitStatus {
        eventually_blocking("the process to exit", || self.exit_status())
    }

    /// Sends a signal, given as an argument of `kill` such as `-TERM`, unless the process has
    /// exited.
    pub fn signal(&self, signal: &str) {
        // The lock keeps other threads from reaping the process, whose ID could then be reused.
        let mut child = self.child();
        if child.try_wait().expect("the process is a child").is_none() {
            let sent = Command::new("kill")
                .args([signal, &child.id().to_string()])
                .status();
            assert!(
                sent.expect("the program `kill` is installed").success(),
                "cannot send {signal}"
            );
        }
    }

    /// Sends a signal and waits for the process to exit. Returns true if the exit status is
    /// success.
    pub fn end_by(&self, signal: &str) -> bool {
        self.signal(signal);
        self.wait().success()
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub fn kill(&self) {
        kill_all([self]);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if let Some(capture) = &self.capture {
            println!("$ {}\n{}{}", capture.command, self.output(), self.log());
        }
    }
}

/// Sends SIGKILL to all `processes` before it waits for any, so that they end almost
/// simultaneously.
pub fn kill_all<'a>(processes: impl IntoIterator<Item = &'a Process>) {
    let mut children: Vec<_> = processes.into_iter().map(Process::child).collect();
    // Errors are ignored, because this runs in destructors. Neither call fails for a child.
    for child in &mut children {
        let _ = child.kill();
    }
    for child in &mut children {
        let _ = child.wait();
    }
}

/// A process that reads lines from its standard input, and writes lines to its standard output.
#[derive(Debug)]
pub struct Dialog {
    /// The process, which inherits the standard error.
    pub process: Process,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Dialog {
    /// Starts a program.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let input = process.child().stdin.take().expect("stdin is piped");
        let output = process.child().stdout.take().expect("stdout is piped");
        Ok(Self {
            process,
            input,
            output: BufReader::new(output),
        })
    }

    /// Writes a line.
    pub fn send(&mut self, line: &str) -> io::Result<()> {
        writeln!(self.input, "{line}")
    }

    /// Reads a line. Fails if the process has closed its output.
    pub fn receive(&mut self) -> io::Result<String> {
        (&mut self.output)
            .lines()
            .next()
            .unwrap_or_else(|| Err(ErrorKind::UnexpectedEof.into()))
    }

    /// Closes the input, and waits until the process has exited.
    pub fn finish(self) -> ExitStatus {
        drop(self.input);
        self.process.wait()
    }
}

/// Runs a program that must exit within the timeout of [`Wait::DEFAULT`].
pub fn run_to_end(command: &mut Command) -> Output {
    let mut process = Process::start(command);
    let status = process.wait();
    let capture = process.capture.take().expect("`start` captures the output");
    Output {
        status,
        stdout: capture.read("stdout"),
        stderr: capture.read("stderr"),
    }
}

/// Runs a program like [`run_to_end`], with `input` as its standard input.
pub fn run_with_input(command: &mut Command, input: &str) -> Output {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, input).expect("the file is writable");
    run_to_end(command.stdin(file.reopen().expect("the file exists")))
}

/// Runs a program to its end. Returns its standard output on success, and else its standard error.
pub fn output_of(command: &mut Command) -> Result<String, String> {
    let output = run_to_end(command);
    let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

/// Returns whether `program` is installed. If not, prints that `test` is skipped.
pub fn is_installed(program: &str, test: &str) -> bool {
    let is_installed = Command::new(program).arg("--version").output().is_ok();
    if !is_installed {
        println!("skipped: {test}: {program} is not installed");
    }
    is_installed
}

/// Returns a command that runs the program of `command` with its arguments, and with `RLIMIT_DATA`
/// set to `bytes`.
pub fn with_data_limit(command: &Command, bytes: usize) -> Command {
    let mut limited = Command::new("sh");
    let script = format!(r#"ulimit -d {} && exec "$0" "$@""#, bytes >> 10);
    limited.args(["-c", &script]);
    limited.arg(command.get_program()).args(command.get_args());
    limited
}
