//! [`Process`]: the benchmark once more, as a process of its own that takes orders on its standard input, one a line, and
//! answers each with a line.

use std::env;
use std::fmt::Display;
use std::fs;
use std::io::{BufRead, BufReader, Write, stdin};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::Failure;

/// What the command line of such a process begins with.
const PROCESS: &str = "--process";
/// What its answers begin with: a process that ends says nothing.
const ANSWER: &str = "ok ";

/// Such a process, as the one that measures sees it. It ends with this.
pub struct Process {
    child: Child,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Process {
    /// Starts one with these arguments.
    pub fn start(arguments: impl IntoIterator<Item = String>) -> Result<Self, Failure> {
        let mut command = Command::new(env::current_exe()?);
        command.arg(PROCESS).args(arguments);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let orders = child.stdin.take().ok_or("its input is piped")?;
        let answers = BufReader::new(child.stdout.take().ok_or("its output is piped")?);
        Ok(Self { child, orders, answers })
    }

    /// The number that the system knows the process by.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Asks for something, and waits for the answer.
    pub fn ask(&mut self, order: impl Display) -> Result<String, Failure> {
        writeln!(self.orders, "{order}")?;
        self.answer()
    }

    /// Waits for an answer.
    pub fn answer(&mut self) -> Result<String, Failure> {
        let mut answer = String::new();
        self.answers.read_line(&mut answer)?;
        let answer = answer.trim_end().strip_prefix(ANSWER).ok_or("a process ended without an answer")?;
        Ok(answer.to_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

/// What this process was started with by [`Process::start`], if it was.
pub fn arguments() -> Option<Vec<String>> {
    let mut arguments = env::args().skip_while(|argument| argument != PROCESS);
    arguments.next().map(|_| arguments.collect())
}

/// The orders to this process, as they come.
pub fn orders() -> UnboundedReceiver<String> {
    let (order, orders) = unbounded_channel();
    thread::spawn(move || stdin().lines().map_while(Result::ok).try_for_each(|line| order.send(line)));
    orders
}

/// Answers an order.
pub fn answer(answer: impl Display) {
    println!("{ANSWER}{answer}");
}

/// Members and where they are, each told as `ID=ADDRESS`.
pub fn peers<'a>(told: &[&'a str]) -> Result<Vec<(u64, &'a str)>, Failure> {
    let peer = |told: &&'a str| {
        let (id, address) = told.split_once('=').ok_or("a peer is ID=ADDRESS")?;
        Ok((id.parse()?, address))
    };
    told.iter().map(peer).collect()
}

/// The number behind `name` on the command line.
pub fn number(name: &str, default: u64) -> Result<u64, Failure> {
    env::args().skip_while(|argument| argument != name).nth(1).map_or(Ok(default), |value| Ok(value.parse()?))
}

/// What the system says of a process's memory, in bytes.
pub fn memory(process: u32, what: &str) -> Result<u64, Failure> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(what));
    let kibibytes =
        line.and_then(|line| line.trim().strip_suffix(" kB")).ok_or("the system tells no memory")?;
    Ok(kibibytes.trim().parse::<u64>()? << 10)
}
