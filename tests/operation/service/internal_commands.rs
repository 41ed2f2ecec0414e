//! No client can send an internal command.

use std::sync::Arc;
use std::time::Duration;

use quorate::client::{ClientAccess, Endpoint, InProcess, Remote};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::machine::Payload;
use quorate::runtime::SessionAnswer;
use quorate::{Client, Error, Node, NodeId};
use quorate_consensus_api::SessionOp;
use quorate_tests::selected::Selected;
use quorate_tests::wait::{Wait, eventually};
use quorate_tests::{ClusterSetup, lone_node};
use tokio::net::TcpListener;

use super::tasks::{Command, Tasks};
use super::{samples, start_on_disk};

const TIMEOUT: Duration = Wait::DEFAULT.timeout;

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: &Result<T, Error>) {
    assert!(
        matches!(result, Err(Error::Refused { reason }) if reason.contains("internal")),
        "{result:?}"
    );
}

/// Checks that a client cannot remove an event through `members`, and that `node` can.
async fn check_client(
    node: &Node<Tasks>,
    members: impl Iterator<Item = (NodeId, Arc<dyn Endpoint>)>,
) {
    let config = ClientConfig::default()
        .request_timeout(TIMEOUT)
        .attempt_timeout(TIMEOUT);
    let client = Client::<Tasks>::with_config(members, config);
    assert_eq!(client.execute(&Command::Emit).await, Ok(1));
    let sessions = samples(node, "quorate_sessions").await;
    assert_refused(&client.execute(&Command::Delivered(999)).await);
    assert_eq!(client.execute(&Command::Emit).await, Ok(2));
    assert_eq!(samples(node, "quorate_sessions").await, sessions);
    assert_eq!(node.propose(Command::Delivered(999)).await, Ok(0));
}

#[tokio::test]
async fn internal_command_of_a_client_is_refused_without_effect() {
    let node = lone_node("tasks", Tasks::default()).start().unwrap();
    check_client(&node, InProcess::members([node.clone()])).await;
    let config = ClientListenerConfig::default();
    let listener = config.open("127.0.0.1:0", node.clone()).await.unwrap();
    let members = [(1_u64, listener.local_addr().to_string())];
    check_client(&node, Remote::members("tasks", members)).await;
}

#[tokio::test]
async fn internal_command_on_the_listener_of_a_host_is_refused() {
    let setup = ClusterSetup::<Selected>::new("tasks", [1]).for_hosts();
    let host = setup.start_host(1);
    let node = host.group(0, [1], Tasks::default()).start().unwrap();
    let listener = ClientListenerConfig::default()
        .serve_host(
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            &host,
            ClientAccess::default(),
        )
        .unwrap();
    listener.add_group(node.clone()).unwrap();
    let members = [(1_u64, listener.local_addr().to_string())];
    check_client(&node, Remote::members("tasks", members)).await;
}

#[tokio::test]
async fn internal_command_in_a_session_on_disk_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let node = start_on_disk(directory.path());
    let opened = eventually("a session", async || node.open_session(3_600_000).await).await;
    let (_, SessionAnswer::Opened(session)) = opened else {
        panic!("{opened:?}");
    };
    let op = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 1,
    };
    let propose = |command: Command| node.propose_in_session(op, command.into_bytes().unwrap());
    assert_refused(&propose(Command::Fire).await);
    let (_, answer) = eventually("a response", async || propose(Command::Emit).await).await;
    assert_eq!(
        answer,
        SessionAnswer::Answered(1_usize.into_bytes().unwrap())
    );
    node.shutdown().await;
}
