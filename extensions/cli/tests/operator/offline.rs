//! Tests of backups through pipes, and of the refusals of `restore --into` and `recover`.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

use quorate::local::LocalNetwork;
use quorate::{FileLog, Node, Raft, StartError, StateMachine};
use quorate_tests::sum::Sum;
use tokio::io::AsyncWriteExt;

use crate::files::{ANY_PORT, accept_backup, restore_listener};
use crate::json::json_output;
use crate::{QUORATE, cluster, endpoints, operator_command, quorate};

/// Runs `quorate` in `directory`, with `input` on a pipe as its standard input.
async fn run_with_input(
    endpoints: &str,
    directory: &Path,
    arguments: &str,
    input: &[u8],
) -> Output {
    let (mut command, _secret) = operator_command(QUORATE, endpoints);
    command.args(arguments.split(' ')).current_dir(directory);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The program may exit before it reads.
    let _ = child.stdin.take().unwrap().write_all(input).await;
    child.wait_with_output().await.unwrap()
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn start<S: StateMachine + Default>(
    cluster: &str,
    directory: &Path,
) -> Result<Node<S>, StartError> {
    let builder = Node::builder(cluster, 1, [1], S::default())
        .engine::<Raft>()
        .storage(FileLog::open(directory)?);
    builder.transport(LocalNetwork::new().transport(1)).start()
}

#[tokio::test]
async fn backup_to_standard_output_restores_from_standard_input() {
    let nodes = cluster().await;
    let directory = tempfile::tempdir().unwrap();
    let members = endpoints(&nodes[..3]);
    let directory = directory.path();
    let written = run_with_input(&members, directory, "backup -", &[]).await;
    assert!(
        written.status.success() && errors(&written).contains("backup of cluster counters"),
        "{written:?}"
    );
    assert_eq!(
        fs::read_dir(directory).unwrap().count(),
        0,
        "no file is created"
    );
    let backup = written.stdout;
    assert!(
        run_with_input("", directory, "backup --check -", &backup)
            .await
            .status
            .success()
    );

    let listeners = [
        restore_listener(ANY_PORT).await,
        restore_listener(ANY_PORT).await,
    ];
    let waiting = listeners
        .each_ref()
        .map(|listener| listener.local_addr().to_string())
        .join(",");
    let [first, second] = listeners.map(accept_backup);
    let (sent, (), ()) = tokio::join!(
        run_with_input(&waiting, directory, "restore -", &backup),
        first,
        second
    );
    assert!(sent.status.success(), "{sent:?}");

    check_restore_into_directory(directory, backup).await;
}

/// Checks the refusals of `restore - --into` in the empty `directory`, and then a restore.
async fn check_restore_into_directory(directory: &Path, backup: Vec<u8>) {
    fs::create_dir_all(directory.join("volume/lost+found")).unwrap();
    let restore = async |options: &str, backup| {
        run_with_input(
            "",
            directory,
            &format!("restore - --new-cluster {options}"),
            backup,
        )
        .await
    };
    for (options, backup, cause) in [
        (
            "new --into volume",
            &backup[..backup.len() - 1],
            "standard input: the backup is cut off",
        ),
        (
            "new --into missing/too",
            &backup[..backup.len() - 1],
            "is cut off",
        ),
        (
            "counters --into volume",
            &backup,
            "--new-cluster needs another name",
        ),
        (
            "new --into volume --cluster orders",
            &backup,
            "is of cluster counters, not of orders",
        ),
        (
            "new --into volume --initial-members 2,3",
            &backup,
            "choose one of them with --id",
        ),
        ("new --into .", &backup, "is not empty: it contains volume"),
    ] {
        let refused = restore(options, backup).await;
        assert!(
            refused.status.code() == Some(1) && errors(&refused).contains(cause),
            "{options}: {refused:?}"
        );
        let counts =
            [directory, &directory.join("volume")].map(|path| fs::read_dir(path).unwrap().count());
        assert_eq!(counts, [1, 1], "{options} leaves nothing");
    }
    assert!(restore("new --into volume", &backup).await.status.success());
    for (name, cause) in [
        ("new", "holds the log of node 1 of cluster new"),
        ("newer", "holds the log of node 1 of cluster new"),
    ] {
        assert!(
            errors(&restore(&format!("{name} --into volume"), &backup).await).contains(cause),
            "{name}"
        );
    }
    assert_eq!(
        start::<Sum>("new", &directory.join("volume"))
            .unwrap()
            .read(|sum| sum.0)
            .await,
        Ok(1)
    );
}

#[tokio::test]
async fn backup_to_closed_pipe_fails() {
    let nodes = cluster().await;
    let (mut command, _secret) = operator_command(QUORATE, &endpoints(&nodes[..3]));
    let (_, closed) = std::io::pipe().unwrap();
    let child = command
        .args(["backup", "-"])
        .stdout(closed)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let failed = child.wait_with_output().await.unwrap();
    assert!(
        failed.status.code() == Some(1) && errors(&failed).contains("Broken pipe"),
        "{failed:?}"
    );
}

#[tokio::test]
async fn recover_unsuitable_directory_names_cause_and_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let refused = async |arguments: &str, cause: &str| {
        let refused = run_with_input("", directory.path(), arguments, &[]).await;
        assert!(
            refused.status.code() == Some(1) && errors(&refused).contains(cause),
            "{arguments}: {refused:?}"
        );
    };
    let node = start::<Sum>("old", &path("old/log")).unwrap();
    node.propose(5).await.unwrap();
    refused("recover old", "is in use by another process").await;
    node.shutdown().await;
    let shown = json_output("", &format!("recover {}", path("old").display())).await;
    let store = shown["store"].as_str().unwrap();
    refused("recover missing", "missing holds no log").await;
    refused(
        "recover old --cluster other",
        "belongs to cluster old, not other",
    )
    .await;
    refused(
        "recover old --new-cluster new --into new --accept-loss-of 1",
        "was not accepted",
    )
    .await;
    refused(
        &format!("recover old --new-cluster old --into new --accept-loss-of {store}"),
        "--new-cluster needs another name",
    )
    .await;
    let accepted = format!("recover old --new-cluster new --accept-loss-of {store} --into");
    refused(
        &format!("{accepted} old"),
        "holds the log of node 1 of cluster old",
    )
    .await;
    refused(
        &format!("{accepted} new --state old --state-into state"),
        "holds no database",
    )
    .await;
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    assert_eq!(
        quorate("", "recover old --new-cluster new --into new")
            .await
            .0,
        2,
        "the confirmation is required"
    );

    assert!(
        run_with_input("", directory.path(), &format!("{accepted} new"), &[])
            .await
            .status
            .success()
    );
    refused("recover new", "it was recovered, and has not run since").await;
    assert_eq!(
        start::<Sum>("new", &path("new/log"))
            .unwrap()
            .read(|sum| sum.0)
            .await,
        Ok(5)
    );
    fs::write(path("old/origin.json"), "{}").unwrap();
    refused(
        &format!("{accepted} etcd"),
        "start quorate-etcd on it with --force-new-cluster",
    )
    .await;
    refused(
        &format!("{accepted} etcd --until end"),
        "run `quorate-etcd restore` on it with --until",
    )
    .await;
}
