//! [`Member`]: a node that runs in a child process.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use quorate::{FileLog, Node, NodeId, Tcp};
use tokio::time::sleep;

use benches::Failure;
use benches::clusters::{PAYLOAD_BYTES, command};
use benches::load::closed_loop;
use benches::process::{self, Process};
use benches::sink::Sink;

/// The parent's handle of a member's process.
pub(crate) struct Member(Process);

impl Member {
    pub(crate) fn start(
        id: u64,
        directory: &Path,
        peers: &[(u64, impl Display)],
    ) -> Result<Self, Failure> {
        let peers = peers
            .iter()
            .map(|(peer, address)| format!("{peer}={address}"));
        Process::start(
            [id.to_string(), directory.display().to_string()]
                .into_iter()
                .chain(peers),
        )
        .map(Self)
    }

    pub(crate) fn process(&self) -> u32 {
        self.0.id()
    }

    /// Returns the id of the leader, and the member's generation.
    pub(crate) fn leader(&mut self) -> Result<(u64, String), Failure> {
        let response = self.0.ask("leader")?;
        let (leader, generation) = response
            .split_once(' ')
            .ok_or("the response lacks the leader or the generation")?;
        Ok((leader.parse()?, generation.to_owned()))
    }

    /// Runs closed-loop clients in the member's process, and returns the writes per second.
    pub(crate) fn load(&mut self, clients: usize, seconds: u64) -> Result<f64, Failure> {
        Ok(self.0.ask(format!("load {clients} {seconds}"))?.parse()?)
    }
}

/// Runs the child process, with the arguments `ID DIRECTORY ID=ADDRESS...`.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &[String]) -> Result<(), Failure> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [id, directory, ref peers @ ..] = words[..] else {
        return Err("too few arguments".into());
    };
    let id: u64 = id.parse()?;
    let peers = process::peers(peers)?;
    let members: Vec<NodeId> = peers.iter().map(|(peer, _)| NodeId(*peer)).collect();
    let node: Node<Sink> = Node::builder("troubled", id, members, Sink::default())
        .storage(FileLog::open(directory)?)
        .transport(Tcp::bind(id, peers).await?)
        .start()?;
    let mut requests = process::requests();
    while let Some(line) = requests.recv().await {
        let words: Vec<&str> = line.split(' ').collect();
        if let ["load", clients, seconds] = words[..] {
            process::respond(load(&node, clients.parse()?, seconds.parse()?).await?);
        } else {
            let leader = leader(&node).await;
            process::respond(format!("{leader} {}", node.status().generation));
        }
    }
    Ok(())
}

/// Waits until the node knows a leader, and retries on errors.
async fn leader(node: &Node<Sink>) -> NodeId {
    loop {
        match node.wait_for_leader().await {
            Ok(leader) => return leader,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Runs closed-loop clients, and returns the writes per second. Failed writes are retried, because
/// faults may cause an election.
async fn load(node: &Node<Sink>, clients: usize, seconds: u64) -> Result<f64, Failure> {
    let node = node.clone();
    let command = command(PAYLOAD_BYTES)?;
    let outcome = closed_loop(clients, Duration::from_secs(seconds), 1, move |_| {
        let node = node.clone();
        let command = command.clone();
        async move {
            while let Err(error) = node.propose(command.clone()).await {
                if node.status().stopped.is_some() {
                    return Err(error);
                }
            }
            Ok(())
        }
    });
    Ok(outcome.await?.per_second)
}
