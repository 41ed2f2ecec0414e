//! Three initial members that are all given the same state, and a fourth member that is added after a restart.
//! `initial_state write DIRECTORY ENGINE CASE` leaves data behind, and `initial_state read DIRECTORY ENGINE CASE` opens it.
//!
//! | case | the cluster |
//! |---|---|
//! | `early` | stops after its first writes, while its log still begins with entry 1 |
//! | `late` | stops some election timeouts later |
//! | `manual` | takes no automatic snapshots, so its members are given the state at each start |

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::local::LocalNetwork;
use quorate::{
    ApplyContext, FileLog, MultiPaxos, Node, NodeConfig, Raft, StateMachine, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
struct Accounts(BTreeMap<String, u64>);

impl Accounts {
    fn of(balances: &[(&str, u64)]) -> Self {
        Self(
            balances
                .iter()
                .map(|(name, balance)| (name.to_string(), *balance))
                .collect(),
        )
    }

    fn initial() -> Self {
        Self::of(&[("alice", 700), ("bob", 500)])
    }
}

impl StateMachine for Accounts {
    type Command = (String, u64);
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, (name, deposit): (String, u64)) -> u64 {
        let balance = self.0.entry(name).or_default();
        *balance += deposit;
        *balance
    }

    snapshot_with_serde!();
}

struct Cluster<'a> {
    directory: &'a Path,
    engine: &'a str,
    case: &'a str,
    network: LocalNetwork,
}

impl<'a> Cluster<'a> {
    fn new(directory: &'a str, engine: &'a str, case: &'a str) -> Self {
        Self {
            directory: Path::new(directory),
            engine,
            case,
            network: LocalNetwork::new(),
        }
    }

    fn start(&self, id: u64, state: Accounts) -> Fallible<Node<Accounts>> {
        let log = FileLogConfig::default()
            .segment_bytes(64 << 10)
            .files_renumbered(true);
        let config = NodeConfig::default();
        let builder = Node::builder("accounts", id, [1, 2, 3], state)
            .config(if self.case == "manual" {
                config.snapshot_every_bytes(0)
            } else {
                config
            })
            .storage(FileLog::open_with_config(
                self.directory.join(id.to_string()),
                log,
            )?)
            .transport(self.network.transport(id));
        let builder = if id > 3 { builder.join() } else { builder };
        Ok(match self.engine {
            "raft" => builder.engine::<Raft>().start()?,
            _ => builder.engine::<MultiPaxos>().start()?,
        })
    }

    fn start_three(&self, state: &Accounts) -> Fallible<Vec<Node<Accounts>>> {
        (1..=3).map(|id| self.start(id, state.clone())).collect()
    }

    async fn write(self) -> Fallible {
        let nodes = self.start_three(&Accounts::initial())?;
        assert_eq!(nodes[0].propose(("alice".to_owned(), 7)).await?, 707);
        assert_eq!(nodes[1].propose(("carol".to_owned(), 3)).await?, 3);
        for node in &nodes {
            node.read(|_| ()).await?;
        }
        if self.case == "late" {
            tokio::time::sleep(Duration::from_secs(6)).await;
        }
        for node in nodes {
            node.shutdown().await;
        }
        Ok(())
    }

    async fn read(self) -> Fallible {
        let given = if self.case == "manual" {
            Accounts::initial()
        } else {
            Accounts::default()
        };
        let mut nodes = self.start_three(&given)?;
        assert_eq!(nodes[2].propose(("bob".to_owned(), 5)).await?, 505);

        nodes.push(self.start(4, Accounts::default())?);
        nodes[0].add_learner(4, "in this process").await?;
        nodes[0].promote(4).await?;
        let expected = Accounts::of(&[("alice", 707), ("bob", 505), ("carol", 3)]);
        for (id, node) in (1..).zip(&nodes) {
            assert_eq!(
                node.read(Accounts::clone).await?,
                expected,
                "the state of node {id}"
            );
        }
        for node in nodes {
            node.shutdown().await;
        }
        Ok(())
    }
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory, engine, case] => Cluster::new(directory, engine, case).write().await,
        ["read", directory, engine, case] => Cluster::new(directory, engine, case).read().await,
        _ => {
            let directory = tempfile::tempdir()?;
            let path = directory.path().to_str().ok_or("the path is not UTF-8")?;
            Cluster::new(path, "raft", "early").write().await?;
            Cluster::new(path, "raft", "early").read().await
        }
    }
}
