//! [`Member`]: a node as a process of its own.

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

/// The process, as the one that measures sees it.
pub(crate) struct Member(Process);

impl Member {
    pub(crate) fn start(id: u64, folder: &Path, peers: &[(u64, impl Display)]) -> Result<Self, Failure> {
        let peers = peers.iter().map(|(peer, address)| format!("{peer}={address}"));
        Process::start([id.to_string(), folder.display().to_string()].into_iter().chain(peers)).map(Self)
    }

    pub(crate) fn process(&self) -> u32 {
        self.0.id()
    }

    /// The leader, and its generation.
    pub(crate) fn leader(&mut self) -> Result<(u64, String), Failure> {
        let answer = self.0.ask("leader")?;
        let (leader, generation) = answer.split_once(' ').ok_or("it tells a leader and a generation")?;
        Ok((leader.parse()?, generation.to_owned()))
    }

    /// Writes per second that it takes from so many clients.
    pub(crate) fn load(&mut self, clients: usize, seconds: u64) -> Result<f64, Failure> {
        Ok(self.0.ask(format!("load {clients} {seconds}"))?.parse()?)
    }
}

/// The process itself: `ID FOLDER ID=ADDRESS...`.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &[String]) -> Result<(), Failure> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [id, folder, ref peers @ ..] = words[..] else { return Err("too few arguments".into()) };
    let (id, peers): (u64, _) = (id.parse()?, process::peers(peers)?);
    let members: Vec<NodeId> = peers.iter().map(|(peer, _)| NodeId(*peer)).collect();
    let node: Node<Sink> = Node::builder("troubled", id, members, Sink::default())
        .storage(FileLog::open(folder)?)
        .transport(Tcp::bind(id, peers).await?)
        .start()?;
    let mut orders = process::orders();
    while let Some(line) = orders.recv().await {
        let words: Vec<&str> = line.split(' ').collect();
        if let ["load", clients, seconds] = words[..] {
            process::answer(load(&node, clients.parse()?, seconds.parse()?).await?);
        } else {
            let leader = leader(&node).await;
            process::answer(format!("{leader} {}", node.status().generation));
        }
    }
    Ok(())
}

async fn leader(node: &Node<Sink>) -> NodeId {
    loop {
        match node.wait_for_leader().await {
            Ok(leader) => return leader,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Writes per second. Failed ones are retried, because faults may cause an election.
async fn load(node: &Node<Sink>, clients: usize, seconds: u64) -> Result<f64, Failure> {
    let (node, command) = (node.clone(), command(PAYLOAD_BYTES)?);
    let outcome = closed_loop(clients, Duration::from_secs(seconds), 1, move |_| {
        let (node, command) = (node.clone(), command.clone());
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
