//! `kv restore`: bootstraps a new cluster from a backup or an archive.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate::NodeId;
use quorate::admin::EngineKind;
use quorate::backup::OpenBackup;
use quorate::internal::{
    Destination, RestoreSource, ServiceSignature, check_initial_member, check_new_name,
    commands_of_others, path_word, shell_word,
};
use quorate::offline::{NewMember, Until, engine_named};
use quorate_program::{Explanation, node_id, printable, printable_path};
use tokio::fs::File;

use crate::console;
use crate::member::options::EngineChoice;
use crate::state::store::Store;

/// The options of `kv restore`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Restore {
    /// The backup file, or the directory of an archive.
    #[arg(value_name = "FILE")]
    pub backup: PathBuf,
    /// Stop before a position such as 17.2, a time such as 2027-01-02T08:58:44Z, or an age such as
    /// "5m ago".
    #[arg(long, value_name = "POSITION|TIME")]
    pub until: Option<Until>,
    /// The name of the cluster that was backed up.
    #[arg(long, default_value = "kv", value_name = "NAME")]
    pub cluster: String,
    /// The name of the new cluster, which must differ from the old name.
    #[arg(long, value_name = "NAME")]
    pub new_cluster: String,
    /// The data directory of the new node. It is created, and must be empty.
    #[arg(long, value_name = "DIR")]
    pub into: PathBuf,
    /// The ID of the new node.
    #[arg(long, default_value_t = 1, value_parser = node_id)]
    pub id: u64,
    /// All initial members of the new cluster, such as 1,2,3. Run this command for each of them,
    /// with the same backup. By default the cluster starts with a single member, and the others are
    /// added later.
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = node_id)]
    pub initial_members: Vec<u64>,
    /// The engine of the new cluster. By default the engine of the backup.
    #[arg(long, value_enum, ignore_case = true)]
    pub engine: Option<EngineChoice>,
}

/// Creates the new member's log from the backup. An error names the fault of the backup or the
/// directory, and the remedy.
pub(crate) async fn run(options: &Restore) -> Result<(), Explanation> {
    let destination = Destination::begin(&options.into, None)?;
    let mut source = open(&options.backup).await?;
    source.check_cluster(&options.cluster)?;
    let name = options
        .engine
        .map_or(&*source.info().engine, |engine| engine.name().0);
    let engine = engine_named(name).ok_or_else(|| {
        Explanation::new(format!("this program lacks the engine {name}"))
            .with_remedy("choose another with --engine")
    })?;
    let members = options.initial_members.iter().copied().map(NodeId);
    let member = NewMember::new(
        &options.new_cluster,
        NodeId(options.id),
        members,
        &options.into,
    );
    check_initial_member(&member, "--id")?;
    check_new_name(&member, &options.cluster)?;
    let loss = source.loss(options.until, Some(&ServiceSignature::of::<Store>()))?;
    console::print_lines(&loss);
    let restoring = source.restore(
        loss.from.into(),
        destination,
        engine,
        &member,
        Store::default(),
    );
    let (keys, _) = restoring.await?.counts();
    let command = format!(
        "quorate-kv restore {} --until {} --cluster {} --engine {}",
        path_word(&options.backup),
        loss.from,
        shell_word(&options.cluster),
        engine.name
    );
    console::print_lines(format_args!(
        "Done: {} is the data directory of node {} of cluster {}. Number of keys: {keys}.{}\n{}",
        printable_path(&options.into),
        member.node,
        printable(&member.cluster.name),
        commands_of_others(&member, &command, &options.into, "--id"),
        next_steps(&member, engine)
    ));
    Ok(())
}

/// Opens the backup or the archive at `path`. A backup may be a pipe.
async fn open(path: &Path) -> Result<RestoreSource, Explanation> {
    if path.is_dir() {
        return RestoreSource::archive(path);
    }
    let name = path.display().to_string();
    let file = File::open(path).await;
    let file = file
        .map_err(|error| format!("cannot read {name}: {error}; correct its path or its rights"))?;
    RestoreSource::backup(name, OpenBackup::open(file).await)
}

/// Returns the operator's steps after a restore or a recovery, with the command lines of kv.
pub(super) fn next_steps(member: &NewMember, engine: EngineKind) -> String {
    let peers: Vec<_> = member
        .cluster
        .members
        .iter()
        .map(|id| format!("{id}=HOST:PORT"))
        .collect();
    let cluster = format!(
        "--cluster {} --engine {}",
        shell_word(&member.cluster.name),
        engine.name
    );
    let addresses = format!(
        "--listen HOST:PORT --peer-listen HOST:PORT --peer {}",
        peers.join(",")
    );
    let start = format!(
        "quorate-kv node {cluster} --id {} --data {} {addresses}",
        member.node,
        path_word(&member.directory)
    );
    member.next_steps(
        engine,
        &start,
        &format!("quorate-kv join {cluster} --id ID --data DIR {addresses},ID=HOST:PORT"),
    )
}

#[cfg(test)]
mod tests {
    use std::{env, fs, process};

    use clap::Parser;
    use quorate::local::LocalNetwork;
    use quorate::{FileLog, Node};

    use super::*;
    use crate::cli::options::{Options, Subcommand};
    use crate::state::command::Step;

    async fn restore(words: &[&str]) -> Result<(), String> {
        let options = Options::try_parse_from([&["kv", "restore"], words].concat());
        match options.expect("the arguments are valid").subcommand {
            Some(Subcommand::Restore(options)) => Ok(run(&options).await?),
            other => panic!("parsed as {other:?}"),
        }
    }

    #[tokio::test]
    async fn restore_backup_bootstraps_new_cluster() {
        let directory = env::temp_dir().join(format!("kv-restore-{}", process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = |name: &str| directory.join(name).to_str().unwrap().to_owned();
        let [node] = quorate::local::cluster(Store::default).unwrap();
        node.propose(
            Step::Add {
                key: "visits".into(),
                delta: 1,
            }
            .into(),
        )
        .await
        .unwrap();
        node.backup(File::create(path("backup")).await.unwrap())
            .await
            .unwrap();

        let backup = path("backup");
        let into = path("new");
        let words = [&backup, "--new-cluster", "kv-2", "--into", &into];
        let refused = restore(&words).await.unwrap_err();
        assert!(
            refused.contains("is of cluster local, not of kv"),
            "{refused}"
        );
        assert!(
            refused.starts_with(&backup),
            "the error names the file: {refused}"
        );
        let words = [&words[..], &["--cluster", "local"]].concat();
        let refused = restore(&[&words[..], &["--initial-members", "2,3"]].concat())
            .await
            .unwrap_err();
        assert!(
            refused.ends_with("does not name node 1; choose one of them with --id"),
            "{refused}"
        );
        let same_name = [
            &backup,
            "--new-cluster",
            "local",
            "--into",
            &into,
            "--cluster",
            "local",
        ];
        let refused = restore(&same_name).await.unwrap_err();
        assert!(
            refused.contains("needs another name") && !refused.contains(&backup),
            "{refused}"
        );
        restore(&words).await.unwrap();

        let new =
            Node::builder("kv-2", 1, [1], Store::default()).storage(FileLog::open(&into).unwrap());
        let new = new
            .transport(LocalNetwork::new().transport(1))
            .start()
            .unwrap();
        assert_eq!(new.read(Store::counts).await, Ok((1, 0)));
        fs::remove_dir_all(directory).unwrap();
    }
}
