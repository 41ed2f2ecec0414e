//! Leaderless registers in three processes, with files and TCP. The processes agree once on an
//! owner, and increment a counter with compare-and-set, also after a process is killed.
//!
//! Without arguments, the program starts three child processes of itself and sends them each
//! other's addresses. A child reads commands from standard input, and prints a line for each
//! command.

use std::error::Error;
use std::io::{BufRead, BufReader, Lines, Write, stdin};
use std::net::SocketAddr;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use bytes::Bytes;
use quorate::registers::{Change, RegisterError, Registers, RegistersConfig};
use quorate::transport::SystemClock;
use quorate::{FileLog, Tcp};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Increments the number in a register, and retries on conflict. Returns the new number.
async fn increment(registers: &Registers, key: &'static str) -> Result<u64, RegisterError> {
    loop {
        let found = registers.read(key).await?;
        let number: u64 = found
            .value
            .and_then(|text| str::from_utf8(&text).ok()?.parse().ok())
            .unwrap_or(0);
        let value = Bytes::from((number + 1).to_string());
        // A retry with the same change ID is applied at most once.
        let id = Registers::new_change_id()?;
        let change = Change::CompareAndSet {
            version: found.version,
            value,
        };
        let mut response = registers.change_with_id(key, id, change.clone()).await;
        while response == Err(RegisterError::Unknown) {
            response = registers.retry_change(key, id, change.clone()).await;
        }
        if response?.changed {
            return Ok(number + 1);
        }
    }
}

/// Runs a child: prints its address, reads the addresses of all children, and then executes a
/// command per line.
async fn run_child(node: u64, directory: &str) -> Outcome<()> {
    let listener = Tcp::listen("127.0.0.1:0").await?;
    println!("{}", listener.local_addr());
    let mut lines = stdin().lines();
    let addresses = lines
        .next()
        .ok_or("the addresses of the others are missing")??;
    let peers = addresses
        .split(' ')
        .zip(1..)
        .map(|(at, id)| Ok((id, at.parse()?)));
    let peers: Vec<(u64, SocketAddr)> = peers.collect::<Outcome<_>>()?;
    let transport = listener.with_peers(node, peers);
    let config = RegistersConfig::new("registers", node, [1_u64, 2, 3]);
    let registers = Registers::start(
        config,
        FileLog::open(directory)?,
        transport,
        SystemClock::new(),
    )
    .await?;
    for line in lines {
        let response = match line?.as_str() {
            "take charge" => {
                registers
                    .propose("in charge", format!("node {node}"))
                    .await?
            }
            "count ten" => {
                for _ in 0..9 {
                    increment(&registers, "count").await?;
                }
                increment(&registers, "count").await?.to_string().into()
            }
            "count" => increment(&registers, "count").await?.to_string().into(),
            _ => registers.read("count").await?.value.unwrap_or_default(),
        };
        println!("{}", String::from_utf8_lossy(&response));
    }
    Ok(())
}

/// A child process, which is killed on drop.
struct ChildNode {
    process: Child,
    stdin: ChildStdin,
    stdout: Lines<BufReader<ChildStdout>>,
}

impl ChildNode {
    fn start(node: u64, directory: &str) -> Outcome<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([&node.to_string(), directory])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = command.spawn()?;
        let stdin = process
            .stdin
            .take()
            .ok_or("the child's stdin is not piped")?;
        let stdout = BufReader::new(
            process
                .stdout
                .take()
                .ok_or("the child's stdout is not piped")?,
        )
        .lines();
        Ok(Self {
            process,
            stdin,
            stdout,
        })
    }

    fn send(&mut self, line: &str) -> Outcome<()> {
        Ok(writeln!(self.stdin, "{line}")?)
    }

    fn receive(&mut self) -> Outcome<String> {
        Ok(self.stdout.next().ok_or("the child process has exited")??)
    }
}

impl Drop for ChildNode {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

/// Sends `line` to all processes, and then waits for their responses.
fn request_all(children: &mut [ChildNode], line: &str) -> Outcome<Vec<String>> {
    children.iter_mut().try_for_each(|child| child.send(line))?;
    children.iter_mut().map(ChildNode::receive).collect()
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let mut arguments = std::env::args().skip(1);
    if let (Some(node), Some(directory)) = (arguments.next(), arguments.next()) {
        return run_child(node.parse()?, &directory).await;
    }
    let dir = tempfile::tempdir()?;
    let directory = |node: u64| dir.path().join(node.to_string()).display().to_string();
    let mut children = (1..=3)
        .map(|node| ChildNode::start(node, &directory(node)))
        .collect::<Outcome<Vec<_>>>()?;
    let addresses = children
        .iter_mut()
        .map(ChildNode::receive)
        .collect::<Outcome<Vec<_>>>()?;
    children
        .iter_mut()
        .try_for_each(|child| child.send(&addresses.join(" ")))?;

    // All three processes propose themselves as the owner. All get the same result.
    let owners = request_all(&mut children, "take charge")?;
    assert!(owners.iter().all(|owner| *owner == owners[0]));
    println!(
        "all agree on who is in charge: {}",
        owners[0].starts_with("node ")
    );

    // Each process increments the counter 10 times, concurrently with the other processes.
    request_all(&mut children, "count ten")?;
    println!(
        "the count is {}",
        request_all(&mut children[..1], "read")?[0]
    );

    // Registers have no leader, so the other two processes continue without an election.
    children.pop();
    println!("and then {}", request_all(&mut children[..1], "count")?[0]);
    Ok(())
}
