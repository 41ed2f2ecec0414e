//! `kv restore`: begins a new cluster with a backup.

use std::path::PathBuf;

use clap::Args;
use quorate::{Engine, FileLog, NewCluster, NodeId, restore_backup};
use tokio::fs::File;

use crate::console;
use crate::member::EngineChoice;
use crate::options::member_id;
use crate::store::Store;

/// A backup, and the new cluster.
#[derive(Clone, Debug, Args)]
pub struct Restore {
    /// The file that the backup was written to.
    #[arg(value_name = "FILE")]
    pub backup: PathBuf,
    /// The name of the cluster that it is of.
    #[arg(long, default_value = "kv", value_name = "NAME")]
    pub cluster: String,
    /// The name of the new cluster, which must differ from the old one.
    #[arg(long, value_name = "NAME")]
    pub new_cluster: String,
    /// The folder for the log of its first member. It is created, and must be empty.
    #[arg(long, value_name = "DIR")]
    pub into: PathBuf,
    /// The number of this member.
    #[arg(long, default_value_t = 1, value_parser = member_id)]
    pub id: u64,
    /// All initial members of the new cluster, such as 1,2,3, each with a log that this command began with the same backup. By default
    /// there is one, and the others are added while it runs.
    #[arg(long, alias = "founders", value_name = "IDS", value_delimiter = ',', value_parser = member_id)]
    pub initial_members: Vec<u64>,
    /// The engine of the new cluster, of those compiled in. Without it, the default of the features enabled.
    #[arg(long, value_enum, ignore_case = true)]
    pub engine: Option<EngineChoice>,
}

/// Begins the log.
///
/// # Errors
/// A sentence that says what is wrong with the backup or the folder, and what to do.
pub async fn run(options: &Restore) -> Result<(), String> {
    match options.engine {
        None => on::<quorate::DefaultEngine>(options).await,
        #[cfg(feature = "raft")]
        Some(EngineChoice::Raft) => on::<quorate::Raft>(options).await,
        #[cfg(feature = "multi-paxos")]
        Some(EngineChoice::MultiPaxos) => on::<quorate::MultiPaxos>(options).await,
        #[cfg(feature = "paxos")]
        Some(EngineChoice::Paxos) => on::<quorate::Paxos>(options).await,
    }
}

async fn on<E: Engine>(options: &Restore) -> Result<(), String> {
    let unread =
        |error| format!("cannot read {}: {error}; correct its path or its rights", options.backup.display());
    let backup = File::open(&options.backup).await.map_err(unread)?;
    let members =
        if options.initial_members.is_empty() { vec![options.id] } else { options.initial_members.clone() };
    let new =
        NewCluster { name: options.new_cluster.clone(), members: members.into_iter().map(NodeId).collect() };
    let node = NodeId(options.id);
    let log = FileLog::open(&options.into).map_err(|error| error.to_string())?;
    let restored =
        restore_backup::<E, _>(&options.cluster, backup, &new, (node, log), Store::default()).await;
    let (keys, _) = restored.map_err(|error| error.to_string())?.counts();
    console::print(format_args!(
        "Done: {} is the folder of node {node} of cluster {}. Number of keys: {keys}.",
        options.into.display(),
        new.name
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{env, fs, process};

    use clap::Parser;
    use quorate::{LocalNetwork, Node};

    use super::*;
    use crate::command::Step;
    use crate::options::{Options, Subcommand};

    async fn restore(words: &[&str]) -> Result<(), String> {
        let options = Options::try_parse_from([&["kv", "restore"], words].concat());
        match options.expect("it is a command").subcommand {
            Some(Subcommand::Restore(options)) => run(&options).await,
            other => panic!("it was taken for {other:?}"),
        }
    }

    #[tokio::test]
    async fn a_backup_begins_a_new_cluster() {
        let folder = env::temp_dir().join(format!("kv-restore-{}", process::id()));
        fs::create_dir_all(&folder).unwrap();
        let path = |name: &str| folder.join(name).to_str().unwrap().to_owned();
        let [node] = quorate::local::cluster(Store::default).unwrap();
        node.propose(Step::Add { key: "visits".into(), delta: 1 }.into()).await.unwrap();
        node.backup(File::create(path("backup")).await.unwrap()).await.unwrap();

        let (backup, into) = (path("backup"), path("new"));
        let words = [&backup, "--new-cluster", "kv-2", "--into", &into];
        let refused = restore(&words).await.unwrap_err();
        assert!(refused.contains("is of cluster local, not of kv"), "{refused}");
        restore(&[&words[..], &["--cluster", "local"]].concat()).await.unwrap();

        let new = Node::builder("kv-2", 1, [1], Store::default()).storage(FileLog::open(&into).unwrap());
        let new = new.transport(LocalNetwork::new().transport(1)).start().unwrap();
        assert_eq!(new.read(Store::counts).await, Ok((1, 0)));
        fs::remove_dir_all(folder).unwrap();
    }
}
