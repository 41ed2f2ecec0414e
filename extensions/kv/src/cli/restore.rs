//! `kv restore`: bootstraps a new cluster from a backup.

use std::path::PathBuf;

use clap::Args;
use quorate::admin::NewCluster;
use quorate::backup::restore_backup;
use quorate::engine::Engine;
use quorate::{FileLog, NodeId};
use tokio::fs::File;

use crate::console;
use crate::member::options::EngineChoice;
use crate::state::store::Store;
use crate::units::member_id;

/// The options of `kv restore`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Restore {
    /// The backup file.
    #[arg(value_name = "FILE")]
    pub backup: PathBuf,
    /// The name of the cluster that was backed up.
    #[arg(long, default_value = "kv", value_name = "NAME")]
    pub cluster: String,
    /// The name of the new cluster, which must differ from the old name.
    #[arg(long, value_name = "NAME")]
    pub new_cluster: String,
    /// The data directory of the new member. It is created, and must be empty.
    #[arg(long, value_name = "DIR")]
    pub into: PathBuf,
    /// The ID of the new member.
    #[arg(long, default_value_t = 1, value_parser = member_id)]
    pub id: u64,
    /// All initial members of the new cluster, such as 1,2,3. Run this command for each of them, with the same backup. By default the cluster
    /// starts with a single member, and the others are added later.
    #[arg(long, alias = "founders", value_name = "IDS", value_delimiter = ',', value_parser = member_id)]
    pub initial_members: Vec<u64>,
    /// The engine of the new cluster. By default the default engine of the enabled features.
    #[arg(long, value_enum, ignore_case = true)]
    pub engine: Option<EngineChoice>,
}

/// Creates the new member's log from the backup. An error names the fault of the backup or the directory, and the remedy.
pub(crate) async fn run(options: &Restore) -> Result<(), String> {
    match options.engine {
        None => run_with::<quorate::engine::DefaultEngine>(options).await,
        #[cfg(feature = "__raft")]
        Some(EngineChoice::Raft) => run_with::<quorate::Raft>(options).await,
        #[cfg(feature = "__multi-paxos")]
        Some(EngineChoice::MultiPaxos) => run_with::<quorate::MultiPaxos>(options).await,
        #[cfg(feature = "__paxos")]
        Some(EngineChoice::Paxos) => run_with::<quorate::Paxos>(options).await,
    }
}

async fn run_with<E: Engine>(options: &Restore) -> Result<(), String> {
    let read_error =
        |error| format!("cannot read {}: {error}; correct its path or its rights", options.backup.display());
    let backup = File::open(&options.backup).await.map_err(read_error)?;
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
        "Done: {} is the data directory of node {node} of cluster {}. Number of keys: {keys}.",
        options.into.display(),
        new.name
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{env, fs, process};

    use clap::Parser;
    use quorate::Node;
    use quorate::local::LocalNetwork;

    use super::*;
    use crate::cli::options::{Options, Subcommand};
    use crate::state::command::Step;

    async fn restore(words: &[&str]) -> Result<(), String> {
        let options = Options::try_parse_from([&["kv", "restore"], words].concat());
        match options.expect("the arguments are valid").subcommand {
            Some(Subcommand::Restore(options)) => run(&options).await,
            other => panic!("parsed as {other:?}"),
        }
    }

    #[tokio::test]
    async fn restore_backup_bootstraps_new_cluster() {
        let directory = env::temp_dir().join(format!("kv-restore-{}", process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = |name: &str| directory.join(name).to_str().unwrap().to_owned();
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
        fs::remove_dir_all(directory).unwrap();
    }
}
