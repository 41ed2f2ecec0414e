//! Tests of the commands `archive` and `restore` with archives.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use quorate::Raft;
use quorate::archive::Archive;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::machine::Index;
use quorate::offline::History;
use quorate_tests::ClusterSetup;
use quorate_tests::process::Process;
use quorate_tests::sum::{Sum, read_sum};
use quorate_tests::wait::eventually;
use serde_json::{Value, from_str};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use super::{Running, files, listen, write};
use crate::json::{json_error, json_output};
use crate::{QUORATE, operator_command, quorate};

fn start(directory: &Path, addresses: &[String]) -> (Process, NamedTempFile) {
    let (mut command, secret) = operator_command(QUORATE, &addresses.join(","));
    command.args(["--json", "archive"]).arg(directory);
    (Process::start(command.as_std_mut()), secret)
}

async fn reach(directory: &Path, index: Index) {
    let has_reached = async || Archive::open(directory).is_ok_and(|it| it.info().last >= index);
    eventually("the archived entry", has_reached).await;
}

#[tokio::test]
async fn archive_survives_kill_and_restores_position_and_time() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]);
    let directory = setup.directory("archive");
    let path = directory.display();
    let nodes = [setup.start_node(1, Sum::default())];
    let (_listeners, addresses) = listen(&nodes).await;
    let (killed, _secret) = start(&directory, &addresses);
    reach(&directory, Index(1)).await;
    reach(&directory, write(&nodes[0]).await.0).await;
    killed.kill();
    let (mistake, sum) = write(&nodes[0]).await;
    let (archiver, _secret) = start(&directory, &addresses);
    reach(&directory, mistake).await;
    archiver.signal("-TERM");
    let status = eventually("the exit", async || archiver.exit_status()).await;
    let output = archiver.output();
    let last: Value = from_str(output.lines().next_back().unwrap()).unwrap();
    assert!(status.success() && last["event"] == "archived", "{output}");

    for file in files(&directory) {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);
        fs::set_permissions(file, fs::Permissions::from_mode(0o400)).unwrap();
    }
    let listed = json_output("", &format!("archive {path} --list")).await;
    assert_eq!(listed["ranges"].as_array().unwrap().len(), 1);
    assert_eq!(listed["ranges"][0]["last"], format!("{}.0", mistake.next()));
    let (code, table) = quorate("", &format!("archive {path} --check")).await;
    assert!(
        code == 0 && table.contains("All files are intact"),
        "{table}"
    );
    let row: Vec<_> = table.lines().nth(3).unwrap().split_whitespace().collect();
    let mistake = format!("{mistake}.0");
    for (until, expected) in [(row[0], 0), (mistake.as_str(), sum - 1), (row[3], sum)] {
        let new = ClusterSetup::<Raft>::new("new", [1]).on_files();
        let into = new.directory(1);
        let restore = format!(
            "restore {path} --until {until} --new-cluster new --into {} --yes",
            into.display()
        );
        let (code, output) = quorate("", &restore).await;
        assert_eq!(code, 0, "{output}");
        assert_eq!(read_sum(&new.start_node(1, Sum::default())).await, expected);
    }
}

#[tokio::test]
async fn damaged_file_fails_check_and_restore_with_reachable_position() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]);
    let directory = setup.directory("archive");
    let path = directory.display();
    let nodes = [setup.start_node(1, Sum::default())];
    let (_listeners, addresses) = listen(&nodes).await;
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(Index(1)).await;
    archiver.reach(write(&nodes[0]).await.0).await;
    let (last, _) = write(&nodes[0]).await;
    archiver.reach(last).await;
    archiver.stop().await;
    let is_entries =
        |file: &&std::path::PathBuf| file.extension().is_some_and(|it| it == "entries");
    let all = files(&directory);
    fs::write(all.iter().rfind(is_entries).unwrap(), "a partial copy").unwrap();

    let (code, output) = quorate("", &format!("archive {path} --check")).await;
    assert!(code == 3 && output.contains("is damaged"), "{output}");
    let into = setup.directory("new");
    let restore = format!("restore {path} --new-cluster new --into {}", into.display());
    let reachable = format!(" to {last}.0");
    assert_eq!(json_error("", &restore, &reachable).await, (1, false));

    // The archiver writes the file again.
    Running::start(&directory, &addresses)
        .await
        .reach(last)
        .await;
    assert_eq!(quorate("", &format!("archive {path} --check")).await.0, 0);

    let is_base = |file: &&std::path::PathBuf| file.extension().is_some_and(|it| it == "base");
    for base in files(&directory).iter().filter(is_base) {
        fs::write(base, "a partial copy").unwrap();
    }
    let (code, output) = quorate("", &format!("archive {path} --check")).await;
    assert!(code == 3 && output.contains("without a base"), "{output}");
}

#[tokio::test]
async fn archiver_outlives_hangup_and_rotation_of_secret() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]);
    let directory = setup.directory("archive");
    let nodes = [setup.start_node(1, Sum::default())];
    let (mut listeners, addresses) = listen(&nodes).await;
    let (archiver, secret_file) = start(&directory, &addresses);
    reach(&directory, Index(1)).await;
    archiver.signal("-HUP");
    let count = |event: &str| archiver.output().matches(event).count();
    eventually("the reload", async || count("following") == 2).await;

    let rotated = "the next secret of operators";
    quorate_tests::files::write_private(&secret_file, rotated);
    listeners.remove(0).close().await;
    let access =
        ClientAccess::default().secret(Permission::Administer, Secret::new(rotated).unwrap());
    let port = eventually("the port", async || TcpListener::bind(&addresses[0]).await).await;
    let _listener = ClientListenerConfig::default()
        .serve(port, nodes[0].clone(), access)
        .unwrap();
    reach(&directory, write(&nodes[0]).await.0).await;
}

#[tokio::test]
async fn mistaken_archive_commands_name_their_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    for (arguments, code, reason) in [
        (format!("archive {path} --keep 30"), 2, "with its unit"),
        (format!("archive {path} --keep 1ms"), 1, "the option keep"),
        (format!("archive {path} --list"), 1, "has no base"),
        (format!("restore {path}"), 1, "has no base"),
    ] {
        let failure = json_error("127.0.0.1:1", &arguments, reason).await;
        assert_eq!(failure, (code, false), "{arguments}");
    }
}
