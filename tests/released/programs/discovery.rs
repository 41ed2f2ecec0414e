//! `quorate-discovery`: three machines bootstrap a cluster, and a fourth joins. `discovery write DIRECTORY ADDRESS...` leaves their
//! directories behind, each with the file `discovery`. `discovery read DIRECTORY ADDRESS...` starts them again, and adds a fifth machine.

use std::error::Error;
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::{ApplyContext, FileLog, Node, NodeId, Raft, StateMachine, Tcp, snapshot_with_serde};
use quorate_discovery::{Assignment, Discovery, DiscoveryConfig, DiscoveryError, Machine, Secret};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.0 += add;
        self.0
    }

    snapshot_with_serde!();
}

struct Member {
    discovery: Discovery,
    assignment: Assignment,
    node: Node<Counter>,
}

impl Member {
    /// Starts the machine at `addresses[index]`. The first three addresses are the seeds.
    async fn start(directory: &Path, addresses: &[&str], index: usize) -> Fallible<Self> {
        let (directory, address) = (directory.join(index.to_string()), addresses[index]);
        let secret = Secret::new("known to all machines of this cluster")?;
        let config = DiscoveryConfig::default()
            .expected(3)
            .voters_max(3)
            .replace_after(Some(Duration::from_secs(600)))
            .advertised(Some(address.to_owned()))
            .secret(Some(secret.clone()));
        let discovery = config
            .start("orders", &addresses[..3], address, &directory)
            .await?;

        let assignment = discovery.assignment().await?;
        let Assignment {
            node,
            members,
            joins,
            peers,
            ..
        } = assignment.clone();
        let log = FileLogConfig::default()
            .segment_bytes(64 << 10)
            .files_renumbered(true);
        let builder = Node::builder("orders", node, members, Counter::default())
            .engine::<Raft>()
            .storage(FileLog::open_with_config(&directory, log)?)
            .transport(
                Tcp::listen(address)
                    .await?
                    .with_peers(node, peers)
                    .with_secret(secret),
            );
        let node = if joins { builder.join() } else { builder }.start()?;
        discovery.follow(&node).await;
        Ok(Self {
            discovery,
            assignment,
            node,
        })
    }

    /// What must be the same after a restart.
    fn identity(&self) -> String {
        let Assignment {
            node,
            members,
            joins,
            ..
        } = &self.assignment;
        let machines = self.discovery.machines();
        let machine = machines
            .iter()
            .find(|machine| machine.node == Some(*node))
            .expect("it lists itself");
        let members: Vec<u64> = members.iter().map(|member| member.0).collect();
        format!(
            "machine {} is node {} of {members:?}, joins: {joins}\n",
            machine.id, node.0
        )
    }

    /// Reads the counter. A machine that has just joined may first have to catch up.
    async fn counter(&self) -> u64 {
        loop {
            match self.node.read(|counter| counter.0).await {
                Ok(value) => return value,
                Err(error) => assert!(self.node.status().stopped.is_none(), "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn start_four(directory: &Path, addresses: &[&str]) -> Fallible<Vec<Member>> {
    let start = |index| Member::start(directory, addresses, index);
    let (a, b, c) = tokio::try_join!(start(0), start(1), start(2))?;
    Ok(vec![a, b, c, start(3).await?])
}

async fn stop(members: Vec<Member>) {
    for member in members {
        member.node.shutdown().await;
    }
}

async fn write(directory: &Path, addresses: &[&str]) -> Fallible {
    let members = start_four(directory, addresses).await?;
    let joins: Vec<bool> = members
        .iter()
        .map(|member| member.assignment.joins)
        .collect();
    assert_eq!(joins, [false, false, false, true]);
    assert_eq!(members[0].counter().await, 0);
    assert_eq!(members[0].node.propose(40).await?, 40);
    assert_eq!(members[3].counter().await, 40);

    let discovery = &members[0].discovery;
    while discovery
        .machines()
        .iter()
        .filter(|machine| machine.is_alive())
        .count()
        < 4
    {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    for Machine {
        address, has_left, ..
    } in discovery.machines()
    {
        assert!(addresses.contains(&address.as_str()) && !has_left);
    }
    assert!(discovery.metrics_text().contains("quorate_"));
    std::fs::write(
        directory.join("identities"),
        members.iter().map(Member::identity).collect::<String>(),
    )?;
    stop(members).await;
    Ok(())
}

async fn read(directory: &Path, addresses: &[&str]) -> Fallible {
    let mut members = start_four(directory, addresses).await?;
    for member in &members {
        assert_eq!(member.counter().await, 40);
    }
    let identities: String = members.iter().map(Member::identity).collect();
    assert_eq!(
        identities,
        std::fs::read_to_string(directory.join("identities"))?
    );
    assert_eq!(members[1].node.propose(2).await?, 42);

    let new = Member::start(directory, addresses, 4).await?;
    assert_eq!(
        (
            new.assignment.node,
            new.assignment.joins,
            new.counter().await
        ),
        (NodeId(5), true, 42)
    );
    new.discovery.leave(&new.node).await?;
    members.push(new);
    stop(members).await;
    Ok(())
}

/// An address whose port is free for TCP and for UDP. The listener keeps it from being chosen twice.
fn free_address() -> Fallible<(String, TcpListener)> {
    loop {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        if UdpSocket::bind(address).is_ok() {
            return Ok((address.to_string(), listener));
        }
    }
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory, addresses @ ..] => write(Path::new(directory), addresses).await,
        ["read", directory, addresses @ ..] => read(Path::new(directory), addresses).await,
        _ => {
            let directory = tempfile::tempdir()?;
            let free = (0..4)
                .map(|_| free_address())
                .collect::<Fallible<Vec<_>>>()?;
            let addresses: Vec<String> = free.into_iter().map(|(address, _)| address).collect();
            let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
            let wrong = DiscoveryConfig::default().expected(0);
            let refused: DiscoveryError = wrong
                .start("orders", &addresses, addresses[0], &directory)
                .await
                .expect_err("0 is too few");
            assert!(refused.to_string().contains("expected"), "{refused}");
            write(directory.path(), &addresses).await
        }
    }
}
