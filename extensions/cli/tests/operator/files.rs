//! Tests of backups to links and special files, of interrupted backups, and of restores to several
//! nodes.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate::backup::{BackupError, BackupUpload, RestoreListener};
use quorate::client::{ClientAccess, Permission, Secret};
use quorate_tests::ports::free_ports;
use quorate_tests::wait::eventually_blocking;
use tokio::io::{AsyncReadExt, copy, sink};

use crate::{SECRET, cluster, quorate};

pub(crate) const ANY_PORT: &str = "127.0.0.1:0";
const CLOSED_PORT: &str = "127.0.0.1:1";

#[tokio::test]
async fn backup_overwrite_replaces_only_regular_files() {
    let nodes = cluster().await;
    let address = nodes[0].1.local_addr().to_string();
    let directory = tempfile::tempdir().unwrap();
    let path_of = |name| directory.path().join(name);
    let backup = async |name| {
        quorate(
            &address,
            &format!("backup --overwrite {}", path_of(name).display()),
        )
        .await
    };

    let _socket = UnixListener::bind(path_of("socket")).unwrap();
    let (code, refused) = backup("socket").await;
    assert!(
        code == 1 && refused.contains("not a regular file"),
        "{refused}"
    );
    symlink(path_of("nothing"), path_of("dangling")).unwrap();
    let (code, refused) = backup("dangling").await;
    assert!(
        code == 1 && refused.contains("a link to a file that does not exist"),
        "{refused}"
    );

    fs::create_dir(path_of("disk")).unwrap();
    fs::write(path_of("disk").join("file"), "an old backup").unwrap();
    symlink(path_of("disk").join("file"), path_of("link")).unwrap();
    let (code, output) = backup("link").await;
    assert_eq!(code, 0, "{output}");
    assert!(path_of("link").is_symlink());
    let file = fs::metadata(path_of("disk").join("file")).unwrap();
    assert!(
        file.len() > 100 && file.permissions().mode() & 0o777 == 0o600,
        "{file:?}"
    );
}

/// Starts a backup from `endpoints` that never respond. Returns the process and the name of its
/// temporary file.
fn begin_backup(directory: &std::path::Path, endpoints: &str) -> (Child, String) {
    let quorate = Command::new(env!("CARGO_BIN_EXE_quorate"));
    begin_backup_with(quorate, directory, endpoints)
}

/// Like [`begin_backup`], with the command that starts the program.
fn begin_backup_with(
    mut quorate: Command,
    directory: &std::path::Path,
    endpoints: &str,
) -> (Child, String) {
    let before = fs::read_dir(directory).unwrap().count();
    quorate
        .args(["--endpoint", endpoints, "backup", "counters"])
        .current_dir(directory);
    let mut quorate = quorate
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    eventually_blocking("the temporary file", || {
        let has_begun = fs::read_dir(directory).unwrap().count() != before;
        assert!(
            has_begun || quorate.try_wait().unwrap().is_none(),
            "quorate has exited"
        );
        has_begun
    });
    let names = fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap());
    (quorate, names.max().unwrap())
}

#[test]
fn backup_interrupted_leaves_nothing_that_blocks_a_retry() {
    let unresponsive = std::net::TcpListener::bind(ANY_PORT).unwrap();
    // The program waits some seconds for each endpoint.
    let endpoints = vec![unresponsive.local_addr().unwrap().to_string(); 30].join(",");
    let directory = tempfile::tempdir().unwrap();
    let (mut quorate, temporary_name) = begin_backup(directory.path(), &endpoints);
    assert!(
        !temporary_name.ends_with(&quorate.id().to_string()),
        "the name must not use the process ID, which repeats in a container"
    );
    quorate.kill().unwrap();
    quorate.wait().unwrap();
    fs::remove_file(directory.path().join(temporary_name)).unwrap();

    // The signals from a supervisor, from Ctrl-C, and from a closed terminal.
    for signal in ["-TERM", "-INT", "-HUP"] {
        let (quorate, _) = begin_backup(directory.path(), &endpoints);
        assert!(
            Command::new("kill")
                .args([signal, &quorate.id().to_string()])
                .status()
                .unwrap()
                .success()
        );
        let ended = quorate.wait_with_output().unwrap();
        let output = String::from_utf8(ended.stderr).unwrap();
        assert!(
            ended.status.code() == Some(1) && output.contains("interrupted"),
            "{signal}: {output}"
        );
        assert_eq!(
            fs::read_dir(directory.path()).unwrap().count(),
            0,
            "{signal} leaves nothing"
        );
    }
}

#[test]
#[cfg(target_os = "linux")]
fn backup_under_nohup_outlives_hangup() {
    let unresponsive = std::net::TcpListener::bind(ANY_PORT).unwrap();
    let endpoint = unresponsive.local_addr().unwrap().to_string();
    let directory = tempfile::tempdir().unwrap();
    let mut nohup = Command::new("nohup");
    nohup
        .arg(env!("CARGO_BIN_EXE_quorate"))
        .stdout(Stdio::null());
    let (quorate, _) = begin_backup_with(nohup, directory.path(), &endpoint);
    let mut kill = Command::new("kill");
    kill.args(["-HUP", &quorate.id().to_string()]);
    assert!(kill.status().unwrap().success());

    // The backup goes on until it gives up on the endpoint.
    let output = String::from_utf8(quorate.wait_with_output().unwrap().stderr).unwrap();
    assert!(output.contains(&endpoint), "{output}");
}

pub(crate) async fn restore_listener(address: &str) -> RestoreListener {
    let access =
        ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
    RestoreListener::open(address, "counters-2", access)
        .await
        .unwrap()
}

pub(crate) async fn accept_backup(listener: RestoreListener) {
    let read = async |mut backup| {
        copy(&mut backup, &mut sink()).await.unwrap();
        Ok(())
    };
    listener.restore(read).await;
}

#[tokio::test]
async fn restore_sends_nothing_until_all_nodes_wait() {
    let nodes = cluster().await;
    let running = nodes[0].1.local_addr().to_string();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("counters").display().to_string();
    assert_eq!(quorate(&running, &format!("backup {file}")).await.0, 0);

    let first = restore_listener(ANY_PORT).await;
    let address = first.local_addr().to_string();
    let restoring = tokio::spawn(accept_backup(first));
    let (code, output) = quorate(&format!("{address},{running}"), &format!("restore {file}")).await;
    let next = format!(
        "these nodes run already: {running}. If they have restored this backup, continue with the others: quorate restore {file} --endpoint {address}."
    );
    assert!(code == 1 && output.contains(&next), "{output}");
    let (code, output) = quorate(
        &format!("{address},{CLOSED_PORT}"),
        &format!("restore {file}"),
    )
    .await;
    assert!(
        code == 1 && output.contains("The backup was sent to no node"),
        "{output}"
    );
    assert!(!restoring.is_finished());

    // The second node opens its port only after the command has started.
    let [port] = free_ports();
    let late = format!("127.0.0.1:{port}");
    let endpoints = format!("{address},{late}");
    let starting = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        accept_backup(restore_listener(&late).await).await;
    };
    let restore = format!("restore {file}");
    let ((code, output), ()) = tokio::join!(quorate(&endpoints, &restore), starting);
    assert!(
        code == 0 && output.matches("has restored the backup").count() == 2,
        "{output}"
    );
    restoring.await.unwrap();

    // The error for a rejecting node also reports that another node has restored.
    let accepts = restore_listener(ANY_PORT).await;
    let refuses = restore_listener(ANY_PORT).await;
    let [first, second] = [&accepts, &refuses].map(|listener| listener.local_addr().to_string());
    let refusing = tokio::spawn(refuses.restore(async |_| Err::<(), _>(BackupError::NotABackup)));
    let endpoints = format!("{first},{second}");
    let ((code, output), ()) = tokio::join!(quorate(&endpoints, &restore), accept_backup(accepts));
    refusing.abort();
    let next = format!(
        "keep it: {first}. Once the node at {second} waits for a backup again: quorate restore {file} --endpoint {second}"
    );
    assert!(code == 1 && output.contains(&next), "{output}");
}

#[tokio::test]
async fn restore_with_replaced_file_sends_same_backup_to_all() {
    let nodes = cluster().await;
    let directory = tempfile::tempdir().unwrap();
    let [file, next] = ["counters", "next"].map(|name| directory.path().join(name));
    let backup = format!("backup {}", file.display());
    assert_eq!(
        quorate(&nodes[0].1.local_addr().to_string(), &backup)
            .await
            .0,
        0
    );
    let contents = fs::read(&file).unwrap();

    let listeners = [
        restore_listener(ANY_PORT).await,
        restore_listener(ANY_PORT).await,
    ];
    let endpoints = listeners
        .each_ref()
        .map(|listener| listener.local_addr().to_string())
        .join(",");
    let read = async |mut backup: BackupUpload| {
        let mut bytes = Vec::new();
        backup.read_to_end(&mut bytes).await.unwrap();
        // Replace the file while the second node is still waiting.
        fs::write(&next, "the next backup").unwrap();
        fs::rename(&next, &file).unwrap();
        Ok(bytes)
    };
    let [first, second] = listeners.map(|listener| listener.restore(read));
    let restore = format!("restore {}", file.display());
    let ((code, output), first, second) =
        tokio::join!(quorate(&endpoints, &restore), first, second);
    assert!(
        code == 0 && first == contents && second == contents,
        "{output}"
    );
}
