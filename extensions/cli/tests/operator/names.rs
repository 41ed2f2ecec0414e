//! Names and paths with control characters stay text, in results and in errors.

use std::path::Path;

use quorate::client::{ClientAccess, Permission};
use quorate::config::ClientListenerConfig;
use quorate::local::LocalNetwork;
use quorate::{FileLog, Node, Raft};
use quorate_tests::sum::Sum;
use quorate_tests::wait::eventually;
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::QUORATE;

/// A value that would forge a line, clear a terminal, and reverse the following text.
const HOSTILE: &str = "a\nFORGED\u{1b}[2J\u{202e}b";
const ESCAPED: &str = r"a\nFORGED\u001b[2J\u202eb";

/// Runs `line`, in which `~` stands for [`HOSTILE`]. Checks the exit code, and that the value
/// appears only with its escapes. Returns both streams.
async fn run(directory: &Path, line: &str, code: i32) -> String {
    let words = line.split(' ').map(|word| word.replace('~', HOSTILE));
    let mut command = Command::new(QUORATE);
    let output = command.args(words).current_dir(directory).output();
    let output = output.await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    assert!(text.contains(ESCAPED), "{line}: {text}");
    let unescaped = text.replace(r"a\nFORGED", "").replace(r"a\012FORGED", "");
    assert!(
        !unescaped.contains("FORGED") && !text.contains(['\u{1b}', '\u{202e}']),
        "{line}: {text:?}"
    );
    text
}

#[tokio::test]
async fn hostile_cluster_name_and_paths_are_escaped_and_quoted() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let log = FileLog::open(directory.join(format!("data-{HOSTILE}"))).unwrap();
    let builder = Node::builder(HOSTILE, 1, [1], Sum::default()).engine::<Raft>();
    let builder = builder.transport(LocalNetwork::new().transport(1));
    let node = builder.storage(log).start().unwrap();
    eventually("a write", async || node.propose(1).await).await;
    let access = ClientAccess::default().anonymous(Permission::Administer);
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = ClientListenerConfig::default().serve(port, node.clone(), access);
    let listener = listener.unwrap();
    let address = listener.local_addr();
    run(directory, &format!("status -e {address}"), 0).await;
    run(directory, &format!("backup ~ -e {address}"), 0).await;
    run(directory, &format!("backup ~ -e {address}"), 1).await;
    listener.close().await;
    node.shutdown().await;

    run(directory, "backup --check ~", 0).await;
    run(directory, "backup --check ~ --json", 0).await;
    run(directory, "recover data-~", 0).await;
    run(directory, "recover data-~ --cluster other", 1).await;
    run(
        directory,
        "restore ~ --cluster c --new-cluster n --into n",
        1,
    )
    .await;
    let refusal = run(directory, "restore ~ --new-cluster new-~ --into n", 1).await;
    assert!(refusal.contains("has a control character"), "{refusal}");
    let restore = "restore ~ --new-cluster it's --into new-~ --initial-members 1,2";
    let text = run(directory, restore, 0).await;
    for word in [
        r"restore $'a\012FORGED\033[2J\342\200\256b' --until",
        r"--new-cluster 'it'\''s' ",
    ] {
        assert!(text.contains(word), "{word}: {text}");
    }
}
