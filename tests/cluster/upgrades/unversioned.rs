//! State machines without a declared version: command changes that JSON would tolerate, and those
//! that the first release documented.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use quorate::engine::Engine;
use quorate::{Error, Node, StateMachine};
use quorate_serde_check::PayloadSchema;
use quorate_tests::nodes::{wait_for_agreed_version, wait_until_stopped};
use quorate_tests::stop;
use quorate_tests::wait::eventually;
use tokio::time::timeout;

use super::{add, first, on_files, version_0};

/// A job queue whose command has an additional field.
mod longer {
    #[derive(serde::Serialize, serde::Deserialize)]
    pub(super) enum Command {
        Add {
            job: String,
            #[serde(default)]
            urgency: u8,
        },
    }

    jobs_with!(Command::Add { job, urgency } => format!("{job}{urgency}"),);
}

/// A job queue with an additional command.
mod more {
    #[derive(serde::Serialize, serde::Deserialize)]
    pub(super) enum Command {
        Add { name: Box<str> },
        AddUrgent { job: String, urgency: u8 },
    }

    jobs_with!(
        Command::Add { name } => name.into(),
        Command::AddUrgent { job, urgency } => format!("{job}{urgency}"),
    );
}

/// Proposes `command`, and returns the reason for its refusal. The node responds once it knows
/// which members can decode the command.
pub(crate) async fn refused<S: StateMachine>(node: &Node<S>, command: S::Command) -> String {
    match timeout(Duration::from_secs(60), node.propose(command))
        .await
        .expect("an answer")
    {
        Err(Error::Refused { reason }) => reason,
        Err(other) => panic!("another error: {other}"),
        Ok(_) => panic!("the command was accepted"),
    }
}

/// Members that have never run the same program have no agreed schema. Without the refusal, two
/// members would stop permanently at the third member's command.
pub(crate) async fn command_undecodable_by_peers_is_refused<E: Engine>() {
    let setup = on_files::<E>();
    let [one, two] = [1, 2].map(|id| version_0(&setup, id));
    let three = setup.start_node(3, longer::Jobs::default());
    wait_for_agreed_version([&three]).await;
    let why = refused(
        &three,
        longer::Command::Add {
            job: "b".to_owned(),
            urgency: 1,
        },
    )
    .await;
    assert!(
        why.contains("commands of another form than node 1 and node 2, which could not read them"),
        "{why}"
    );
    assert!(why.contains("start the same program here"), "{why}");
    for (node, count) in [(&one, 1), (&two, 2)] {
        assert_eq!(node.propose(add("c")).await, Ok(count));
    }
    // Node 3 cannot decode the commands of the other members either.
    wait_until_stopped(&three).await;
    three.shutdown().await;
    let three = version_0(&setup, 3);
    assert_eq!(three.propose(add("d")).await, Ok(3));
    stop([one, two, three]).await;
}

/// The first release documented this procedure: append new commands to the enum, and propose them
/// once all members are upgraded.
pub(crate) async fn appended_variant_is_refused_until_all_members_know_it<E: Engine>() {
    let setup = on_files::<E>();
    let [one, two, three] = setup.start(first::Jobs::default).into_nodes();
    let upgraded = |id| setup.start_node(id, more::Jobs::default());
    let as_before = || more::Command::Add { name: "a".into() };
    let urgent = || more::Command::AddUrgent {
        job: "b".to_owned(),
        urgency: 1,
    };
    assert_eq!(three.propose(add("a")).await, Ok(1));
    three.shutdown().await;

    let three = upgraded(3);
    assert!(
        refused(&three, urgent())
            .await
            .contains("does not know this command; upgrade it first")
    );
    assert_eq!(three.propose(as_before()).await, Ok(2));
    two.shutdown().await;
    let two = upgraded(2);
    assert_eq!(
        refused(&two, urgent()).await,
        "node 1 does not know this command; upgrade it first"
    );
    let batch = two
        .propose_batch([as_before(), urgent()])
        .await
        .unwrap_err()
        .to_string();
    assert!(
        batch.contains("node 1 does not know this command"),
        "{batch}"
    );
    assert_eq!(one.propose(add("c")).await, Ok(3));

    one.shutdown().await;
    let one = upgraded(1);
    let is_known =
        async || one.propose(urgent()).await.is_ok() && two.propose(urgent()).await.is_ok();
    eventually("all members know the command", is_known).await;
    assert!(three.read(|jobs| jobs.waiting.len()).await.unwrap() >= 5);
    stop([one, two, three]).await;
}

/// Types with the same encoding have the same schema, so a command may replace one by the other.
#[test]
fn hash_map_and_btree_map_have_same_schema() {
    let (hashed, sorted) = (
        PayloadSchema::of::<HashMap<String, u32>>(),
        PayloadSchema::of::<BTreeMap<String, u32>>(),
    );
    assert_eq!(hashed, sorted);
    assert!(PayloadSchema::of::<(SocketAddr, SystemTime)>().is_known());
}
