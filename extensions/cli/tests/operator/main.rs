//! End-to-end tests of the program `quorate` against running clusters.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod archive;
mod bench;
mod change_engine;
mod changes;
mod compare;
mod diverged_partitions;
mod files;
mod groups;
mod json;
mod listeners;
mod log;
mod matrix;
mod names;
mod offline;
mod partitions;
mod problems;
mod service;
mod slips;
mod status;
mod terminal;
mod until;
mod upgrade;
mod upgrade_of_partitions;
mod values;

use std::process::{Output, Stdio};
use std::time::Duration;

use quorate::admin::NewCluster;
use quorate::backup::{RestoreListener, restore_backup};
use quorate::client::{ClientAccess, ListenerTls, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::local::LocalNetwork;
use quorate::{ClientListener, FileLog, Node, NodeConfig, Raft};
use quorate_tests::process::RERUN;
use quorate_tests::sum::Sum;
use quorate_tests::wait::eventually;
use rcgen::{CertificateParams, KeyPair};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::process::Command;

const SECRET: &str = "a secret of operators";
const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
/// Timeout for any step. Generous, because the machine may be loaded.
const TIMEOUT: Duration = Duration::from_secs(90);

type Nodes = Vec<(Node<Sum>, ClientListener)>;

/// Starts three members and a fourth node that waits to join, each with a client listener.
async fn cluster() -> Nodes {
    cluster_on(&LocalNetwork::new()).await
}

async fn cluster_on(network: &LocalNetwork) -> Nodes {
    cluster_with(network, |_| NodeConfig::default()).await
}

async fn cluster_with(network: &LocalNetwork, config: impl Fn(u64) -> NodeConfig) -> Nodes {
    cluster_from(1, network, config).await
}

/// Starts a cluster like [`cluster`], whose IDs begin with `first`.
async fn cluster_from(
    first: u64,
    network: &LocalNetwork,
    config: impl Fn(u64) -> NodeConfig,
) -> Nodes {
    let setup = quorate_tests::ClusterSetup::<Raft>::new("counters", first..first + 3);
    let mut nodes = Vec::new();
    for id in first..first + 4 {
        let builder = setup
            .builder(id, Sum::default())
            .transport(network.transport(id));
        let node = builder.config(config(id)).start().unwrap();
        let access =
            ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = ClientListenerConfig::default().serve(port, node.clone(), access);
        nodes.push((node, listener.unwrap()));
    }
    nodes[0].0.propose(1).await.unwrap();
    nodes
}

fn endpoints(nodes: &[(Node<Sum>, ClientListener)]) -> String {
    nodes
        .iter()
        .map(|(_, listener)| listener.local_addr().to_string())
        .collect::<Vec<_>>()
        .join(",")
}

/// Returns a command with an operator's environment variables, and the secret file, which must
/// outlive the process.
fn operator_command(program: &str, endpoints: &str) -> (Command, NamedTempFile) {
    let secret = NamedTempFile::new().unwrap();
    std::fs::write(secret.path(), SECRET).unwrap();
    let mut command = Command::new(program);
    command
        .env("QUORATE_ENDPOINTS", endpoints)
        .env("QUORATE_SECRET_FILE", secret.path());
    command.stdin(Stdio::null()).kill_on_drop(true);
    (command, secret)
}

/// Runs `quorate`, and returns its exit code, its standard output and its standard error.
async fn run_with_streams(endpoints: &str, arguments: &str) -> (i32, [String; 2]) {
    let (mut command, _secret) = operator_command(QUORATE, endpoints);
    let Output {
        status,
        stdout,
        stderr,
    } = command.args(arguments.split(' ')).output().await.unwrap();
    (
        status.code().unwrap(),
        [stdout, stderr].map(|text| String::from_utf8(text).unwrap()),
    )
}

/// Runs `quorate`, and returns its exit code and its combined output.
async fn quorate(endpoints: &str, arguments: &str) -> (i32, String) {
    let (code, streams) = run_with_streams(endpoints, arguments).await;
    (code, streams.concat())
}

/// Runs `quorate` repeatedly until its output contains `wanted`, because an election may interfere
/// on a loaded machine.
async fn run_until(endpoints: &str, arguments: &str, wanted: &str) -> (i32, String) {
    RERUN
        .until(
            &format!("{wanted:?} from quorate {arguments}"),
            async || {
                let (code, output) = quorate(endpoints, arguments).await;
                if output.contains(wanted) {
                    Ok((code, output))
                } else {
                    Err(output)
                }
            },
        )
        .await
}

#[tokio::test]
async fn status_and_membership_commands_succeed() {
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes[..3]);
    let run = async |arguments: &str| quorate(&endpoints, arguments).await;

    let (code, status) = run_until(&endpoints, "status --check", "No problems.").await;
    assert!(
        code == 0 && status.contains("leads in term") && status.contains("Cluster name counters"),
        "{status}"
    );
    assert_eq!(status.matches("Cluster ID ").count(), 1, "{status}");
    assert!(status.contains("\nEngine raft\n"), "{status}");
    let (code, json) = run("status --json").await;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!((code, json.as_array().unwrap().len()), (0, 3));
    assert_eq!(json[0]["status"]["node"], "1");
    assert_eq!(json[0]["status"]["engine"], "raft");

    assert_eq!(
        run("add 4 127.0.0.1:7004").await,
        (0, "Node 4 is a voter.\n".to_owned())
    );
    assert_eq!(run("transfer 4").await, (0, "Node 4 leads.\n".to_owned()));
    run_until(&endpoints, "wait", "No problems.").await;
    assert_eq!(run("remove 1").await.0, 0);
    let (code, members) = run("members").await;
    assert!(
        code == 0 && members.contains("4     127.0.0.1:7004  yes"),
        "{members}"
    );

    let (code, prompt) = run("remove 2").await;
    assert!(
        code == 1
            && prompt.contains(
                "2 of the 2 remaining voters are healthy: the next failure of a voter stops the cluster"
            ),
        "{prompt}"
    );
    assert!(
        nodes[3].0.members().await.unwrap().contains(2.into()),
        "nothing was changed"
    );
    assert_eq!(run("remove 2 --yes").await.0, 0);
    assert!(run("snapshot").await.1.contains("covers everything"));
}

#[tokio::test]
async fn member_with_id_0_leads_and_is_removed() {
    let nodes = cluster_from(0, &LocalNetwork::new(), |_| NodeConfig::default()).await;
    let endpoints = endpoints(&nodes[..3]);
    for id in [1, 0] {
        let leads = format!("Node {id} leads");
        run_until(&endpoints, &format!("transfer {id}"), &leads).await;
        run_until(&endpoints, "status", &leads).await;
    }
    run_until(&endpoints, "remove 0 --yes", "Node 0 is no longer a member").await;
    let (code, members) = run_until(&endpoints, "members --json", r#""node":"1""#).await;
    assert!(code == 0 && !members.contains(r#""node":"0""#), "{members}");
}

#[tokio::test]
async fn connection_errors_name_their_cause() {
    let nodes = cluster().await;
    let address = nodes[0].1.local_addr().to_string();
    let (code, refused) = quorate(&address, "--secret-file /nowhere status").await;
    assert!(
        code == 1 && refused.contains("cannot read the shared secret from /nowhere"),
        "{refused}"
    );
    let (code, refused) = quorate(&address, "--cluster others status").await;
    assert!(
        code == 1 && refused.contains("it belongs to the cluster counters, not to others"),
        "{refused}"
    );
    let (code, refused) = quorate("127.0.0.1:1", "members").await;
    assert!(code == 1 && refused.contains("127.0.0.1:1"), "{refused}");
    assert!(refused.contains("--client-listen"), "{refused}");

    let wrong = NamedTempFile::new().unwrap();
    quorate_tests::files::write_private(&wrong, "a secret of other people");
    for command in ["status", "members", "transfer 2"] {
        let arguments = format!("--secret-file {} {command}", wrong.path().display());
        let (code, refused) = quorate(&endpoints(&nodes), &arguments).await;
        let remedies = refused.matches("--secret-file").count();
        assert_eq!((code, remedies), (1, 1), "{refused}");
    }
}

#[tokio::test]
async fn tls_connection_needs_authority_and_matching_name() {
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] = ["node.pem", "node-key.pem"].map(|name| directory.path().join(name));
    let pair = KeyPair::generate().unwrap();
    let signed = CertificateParams::new(["node-1.example".to_owned()])
        .unwrap()
        .self_signed(&pair)
        .unwrap();
    std::fs::write(&certificate, signed.pem()).unwrap();
    quorate_tests::files::write_private(&key, pair.serialize_pem());

    let nodes = cluster().await;
    let tls = ListenerTls::from_files(&certificate, &key).unwrap();
    let access = ClientAccess::default()
        .tls(tls)
        .secret(Permission::Administer, Secret::new(SECRET).unwrap());
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = ClientListenerConfig::default()
        .serve(port, nodes[0].0.clone(), access)
        .unwrap();
    let address = listener.local_addr().to_string();

    let (code, refused) = quorate(&address, "members").await;
    assert!(code == 1 && refused.contains("it demands TLS"), "{refused}");
    let ca = format!("--tls-ca {}", certificate.display());
    let (code, refused) = quorate(&address, &format!("{ca} members")).await;
    assert!(
        code == 1 && refused.contains("is only valid for DnsName(\"node-1.example\")"),
        "{refused}"
    );
    let (code, members) = quorate(
        &address,
        &format!("{ca} --tls-server-name node-1.example members"),
    )
    .await;
    assert!(code == 0 && members.contains("NODE"), "{members}");
    let (code, refused) = quorate(&address, "--tls-server-name node-1.example members").await;
    assert!(
        code == 1 && refused.contains("give it with --tls-ca"),
        "{refused}"
    );
}

#[tokio::test]
async fn backup_and_restore_bootstrap_new_cluster() {
    let nodes = cluster().await;
    let address = nodes[0].1.local_addr().to_string();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("counters");
    let path = file.display();

    let (code, output) = quorate(&address, &format!("backup {path}")).await;
    assert!(
        code == 0 && output.contains("backup of cluster counters (engine raft), taken at 20"),
        "{output}"
    );
    let (code, refused) = quorate(&address, &format!("backup {path}")).await;
    assert!(code == 1 && refused.contains("exists already"), "{refused}");
    let (code, json) = quorate(&address, &format!("backup {path} --overwrite --json")).await;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert!(
        code == 0 && json["cluster"] == "counters" && json["index"].as_u64() > Some(0),
        "{json}"
    );
    assert_eq!(
        std::fs::read_dir(directory.path()).unwrap().count(),
        1,
        "no temporary file is left"
    );

    assert_eq!(quorate("", &format!("backup {path} --check")).await.0, 0);
    let contents = std::fs::read(&file).unwrap();
    std::fs::write(&file, &contents[..contents.len() - 1]).unwrap();
    for command in ["backup --check", "restore"] {
        let (code, refused) = quorate(&address, &format!("{command} {path}")).await;
        assert!(
            code == 1 && refused.contains("is cut off after"),
            "{refused}"
        );
    }
    std::fs::write(&file, &contents).unwrap();
    let (code, refused) = quorate(&address, &format!("restore {path}")).await;
    assert!(code == 1 && refused.contains("run already"), "{refused}");
    let (code, refused) = quorate("127.0.0.1:1", &format!("restore {path}")).await;
    assert!(
        code == 1 && refused.contains("start the service there for a restore"),
        "{refused}"
    );

    let new = NewCluster {
        name: "counters-2".to_owned(),
        members: vec![1.into()],
    };
    let access =
        ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
    let listener = RestoreListener::open("127.0.0.1:0", &new.name, access)
        .await
        .unwrap();
    let address = listener.local_addr().to_string();
    let data = directory.path().join("data");
    let restoring = listener.restore(async |backup| {
        let log = FileLog::open(&data)?;
        restore_backup::<Raft, _>("counters", backup, &new, (1.into(), log), Sum::default()).await
    });
    let restore = format!("restore {path}");
    let (state, (code, output)) = tokio::join!(restoring, quorate(&address, &restore));
    assert_eq!(state.0, 1);
    assert!(
        code == 0 && output.contains("has restored the backup"),
        "{output}"
    );

    let (code, output) = quorate("", &format!("log verify {}", data.display())).await;
    assert!(code == 0 && output.contains("clean: store"), "{output}");
    let (code, json) = quorate("", &format!("--json log verify {}", data.display())).await;
    assert!(code == 0 && json.starts_with('{'), "{json}");
    let (code, refused) = quorate("", &format!("log verify {path}")).await;
    assert!(
        code == 2 && refused.starts_with("quorate log: "),
        "{refused}"
    );
}

#[tokio::test]
async fn local_backup_without_leader_succeeds() {
    let network = LocalNetwork::new();
    let nodes = cluster_on(&network).await;
    let applied = nodes[0].0.take_snapshot().await.unwrap();
    network.isolate(1);
    eventually("node 1 has no leader", async || {
        nodes[0].0.known_leader().is_none()
    })
    .await;
    let address = endpoints(&nodes[..1]);
    let directory = tempfile::tempdir().unwrap();
    let backup = format!("backup {}", directory.path().join("counters").display());

    let (code, refused) = quorate(&address, &backup).await;
    assert!(
        code == 1 && refused.contains("--local backs up without a leader"),
        "{refused}"
    );
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
    let (code, output) = quorate(&address, &format!("{backup} --local")).await;
    assert_eq!(code, 0, "{output}");
    let checked = json::json_output("", &format!("{backup} --check")).await;
    assert!(checked["index"].as_u64() >= Some(applied.0), "{checked}");

    let restore = format!(
        "{} --new-cluster new --into {}",
        backup.replacen("backup", "restore", 1),
        directory.path().join("new").display()
    );
    let (code, refused) = quorate("", &restore).await;
    assert!(
        code == 1 && refused.contains("without a majority"),
        "{refused}"
    );
    let (_, position) = refused.split_once("use the position ").unwrap();
    let position = position.split(',').next().unwrap();
    let (code, output) = quorate("", &format!("{restore} --until {position}")).await;
    assert_eq!(code, 0, "{output}");
}

#[tokio::test]
async fn completions_cover_commands_and_options() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let (code, script) = quorate("", &format!("completions {shell}")).await;
        assert!(
            code == 0 && script.contains("promote") && script.contains("learner"),
            "{shell}: {script}"
        );
    }
    let complete = r#"source <("$0" completions bash); COMP_WORDS=(quorate remove --fo) COMP_CWORD=2
        _quorate quorate --fo remove; echo "${COMPREPLY[@]}""#;
    let completed = Command::new("bash")
        .args(["-c", complete, QUORATE])
        .output()
        .await
        .unwrap();
    assert_eq!(completed.stdout, b"--force\n", "{completed:?}");
}
