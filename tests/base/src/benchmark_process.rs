//! [`Process`]: a child process that runs the benchmark's own executable. The child reads one
//! request per line from its standard input, and writes one response line for each.

use std::env;
use std::fmt::Display;
use std::fs;
use std::io::{BufRead, BufReader, Write, stdin};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::str::FromStr;
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::Failure;

/// The first argument of a child process.
const CHILD_FLAG: &str = "--process";
/// The prefix of each response. It distinguishes an empty response from the end of the child's
/// output.
const RESPONSE_PREFIX: &str = "ok ";

/// The parent's handle of a child process. Dropping the handle kills the child.
pub struct Process {
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
}

impl Process {
    /// Starts a child process with `arguments`.
    pub fn start(arguments: impl IntoIterator<Item = String>) -> Result<Self, Failure> {
        Self::start_program(&env::current_exe()?, arguments)
    }

    /// Starts a child process that runs `program`, which is a build of the same benchmark.
    pub fn start_program(
        program: &Path,
        arguments: impl IntoIterator<Item = String>,
    ) -> Result<Self, Failure> {
        let mut command = Command::new(program);
        command.arg(CHILD_FLAG).args(arguments);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let requests = child
            .stdin
            .take()
            .ok_or("the child's standard input is not a pipe")?;
        let responses = BufReader::new(
            child
                .stdout
                .take()
                .ok_or("the child's standard output is not a pipe")?,
        );
        Ok(Self {
            child,
            requests,
            responses,
        })
    }

    /// Starts a child process, and waits for its first response.
    pub fn started(arguments: impl IntoIterator<Item = String>) -> Result<Self, Failure> {
        let mut process = Self::start(arguments)?;
        process.read_response()?;
        Ok(process)
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the [CPU time](cpu_time) of the child.
    pub fn cpu_time(&self) -> Result<Duration, Failure> {
        cpu_time(self.id())
    }

    /// Sends a request without waiting for its response.
    pub fn send(&mut self, request: impl Display) -> Result<(), Failure> {
        Ok(writeln!(self.requests, "{request}")?)
    }

    /// Sends a request, and waits for its response.
    pub fn ask(&mut self, request: impl Display) -> Result<String, Failure> {
        self.send(request)?;
        self.read_response()
    }

    /// Sends a request, and parses the response as numbers that are separated by spaces.
    pub fn numbers<T: FromStr>(&mut self, request: impl Display) -> Result<Vec<T>, Failure>
    where
        T::Err: std::error::Error + Send + Sync + 'static,
    {
        let response = self.ask(request)?;
        response
            .split(' ')
            .map(|number| number.parse().map_err(Failure::from))
            .collect()
    }

    /// Resets the kernel's record of the peak resident memory, `VmHWM:`. See "clear_refs" in
    /// proc(5).
    pub fn reset_peak(&self) -> Result<(), Failure> {
        Ok(fs::write(format!("/proc/{}/clear_refs", self.id()), "5")?)
    }

    /// Waits for the next response.
    pub fn read_response(&mut self) -> Result<String, Failure> {
        let mut response = String::new();
        self.responses.read_line(&mut response)?;
        let response = response
            .trim_end()
            .strip_prefix(RESPONSE_PREFIX)
            .ok_or("a child process exited without a response")?;
        Ok(response.to_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

/// Returns the arguments that were passed to [`Process::start`], or `None` if this process is not a
/// child.
pub fn arguments() -> Option<Vec<String>> {
    let mut arguments = env::args().skip_while(|argument| argument != CHILD_FLAG);
    arguments.next().map(|_| arguments.collect())
}

/// Returns a channel with the requests that this child process reads from its standard input.
pub fn requests() -> UnboundedReceiver<String> {
    let (sender, requests) = unbounded_channel();
    thread::spawn(move || {
        stdin()
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    });
    requests
}

/// Sends a response to the parent process.
pub fn respond(response: impl Display) {
    println!("{RESPONSE_PREFIX}{response}");
}

/// Parses arguments of the form `ID=ADDRESS`.
pub fn peers<'a>(arguments: &[&'a str]) -> Result<Vec<(u64, &'a str)>, Failure> {
    let peer = |argument: &&'a str| {
        let (id, address) = argument
            .split_once('=')
            .ok_or("a peer must have the form ID=ADDRESS")?;
        Ok((id.parse()?, address))
    };
    arguments.iter().map(peer).collect()
}

/// Returns the number after the option `name` on the command line, or `default` if the option is
/// absent.
pub fn number(name: &str, default: u64) -> Result<u64, Failure> {
    env::args()
        .skip_while(|argument| argument != name)
        .nth(1)
        .map_or(Ok(default), |value| Ok(value.parse()?))
}

/// Returns the user and system time of a process, including its ended threads, in steps of 10 ms.
pub fn cpu_time(process: u32) -> Result<Duration, Failure> {
    const TICK: Duration = Duration::from_millis(10);
    let status = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = status
        .rsplit_once(") ")
        .ok_or("/proc reports no CPU time")?;
    // The fields `utime` and `stime`.
    let ticks = fields.split(' ').skip(11).take(2);
    ticks.map(|field| Ok(TICK * field.parse()?)).sum()
}

/// Returns a memory field of `/proc/PID/status`, such as `VmRSS:`, in bytes.
pub fn memory(process: u32, field: &str) -> Result<u64, Failure> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kibibytes = line
        .and_then(|line| line.trim().strip_suffix(" kB"))
        .ok_or("the process status in /proc lacks the memory field")?;
    Ok(kibibytes.trim().parse::<u64>()? << 10)
}
