//! A restored cluster issues no position, index, fencing token or idempotency key of the old
//! cluster again.

use std::convert::Infallible;
use std::io::Cursor;

use quorate::admin::NewCluster;
use quorate::backup::restore_backup;
use quorate::changes::{ChangeError, ChangePosition};
use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::outbox::{Delivery, Outbox};
use quorate::{ApplyContext, Node, NodeId, ReadLevel, StateMachine, snapshot_with_serde};
use quorate_node::OpenBackup;
use quorate_node::internal::{NewLog, OpenBackupInternals, Restore, Until};
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::wait::eventually;
use quorate_tests::{copy_directory, stop};
use serde::{Deserialize, Serialize};

use super::site::{Site, numbers};

/// A state of the service [`Jobs`], in memory or on disk.
pub(super) trait State:
    StateMachine<Command = Command> + Outbox<Command, Event = u64>
{
}

impl<S: StateMachine<Command = Command> + Outbox<Command, Event = u64>> State for S {}

/// Returns the site of a cluster with this name, and with the logs of a restore of `backup`.
async fn restore<E: Engine>(name: &'static str, members: &[u64], backup: &[u8]) -> Site {
    let mut site = Site::new(members);
    site.setup.name = name;
    restore_into::<E>(&site, backup).await;
    site
}

/// Restores `backup` into the logs of all members of `site`.
pub(super) async fn restore_into<E: Engine>(site: &Site, backup: &[u8]) {
    let members = &site.setup.members;
    let new = NewCluster {
        name: site.setup.name.to_owned(),
        members: members.iter().copied().map(NodeId).collect(),
    };
    for id in members {
        let opened = OpenBackup::open(Cursor::new(backup.to_vec()))
            .await
            .unwrap();
        let new_log = NewLog::new(&new, NodeId(*id), E::NAME).unwrap();
        let restore = Restore::new(opened.history(), Until::End, new_log).unwrap();
        let log = site.setup.log(id);
        let restoring = tokio::task::spawn_blocking(|| restore.defer(log));
        restoring.await.unwrap().unwrap();
    }
}

pub(super) async fn start<E: Engine, S: State>(
    site: &Site,
    state: impl Fn(&Site, u64) -> S,
) -> Vec<Node<S>> {
    let mut nodes = Vec::new();
    for id in &site.setup.members {
        let node = site.start_with::<E, _>(*id, state(site, *id)).await;
        nodes.push(node.unwrap());
    }
    nodes
}

pub(super) async fn backup_of<S: State>(node: &Node<S>) -> (Vec<u8>, Index) {
    let mut backup = Vec::new();
    let index = node.backup(&mut backup).await.unwrap().index;
    (backup, index)
}

pub(super) async fn emit<S: State>(node: &Node<S>, event: u64) -> Index {
    let (index, _) = node.propose_indexed(Command::Emit(event)).await.unwrap();
    index
}

/// Returns the first delivery of each of these `events`.
pub(super) async fn deliver<S: State, const N: usize>(
    nodes: &[Node<S>],
    events: [u64; N],
) -> [Delivery<u64>; N] {
    let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
    let deliverers = nodes.iter().map(|node| {
        Box::pin(node.deliver_outbox(|delivery| {
            sender.send(delivery).unwrap();
            std::future::ready(Ok::<_, Infallible>(()))
        }))
    });
    let mut deliveries = Vec::new();
    let receive = async {
        for event in events {
            while deliveries
                .last()
                .is_none_or(|last: &Delivery<u64>| last.event != event)
            {
                let delivery = received.recv().await.unwrap();
                if delivery.event == event {
                    deliveries.push(delivery);
                }
            }
        }
    };
    tokio::select! {
        () = receive => {}
        (error, ..) = futures::future::select_all(deliverers) => panic!("{error}"),
    }
    deliveries.try_into().unwrap()
}

async fn issue_nothing_again<E: Engine, S: State>(state: impl Fn(&Site, u64) -> S) {
    let old = Site::new(&[1]);
    let nodes = start::<E, _>(&old, &state).await;
    emit(&nodes[0], 10).await;
    let (backup, restored) = backup_of(&nodes[0]).await;
    let lost = emit(&nodes[0], 11).await;
    let [kept, lost_event] = deliver(&nodes, [10, 11]).await;
    let issued = emit(&nodes[0], 12).await;
    stop(nodes).await;

    // These restores come first, but their clusters start last.
    let prepared = [
        restore::<E>("alone", &[1], &backup).await,
        restore::<E>("pair", &[1, 2], &backup).await,
    ];

    // The new event precedes the deliverer, and has the sequence number of the lost event.
    let site = restore::<E>("second", &[1, 2, 3], &backup).await;
    let nodes = start::<E, _>(&site, &state).await;
    let first = emit(&nodes[0], 20).await;
    assert!(first > issued, "{first} after {issued}");
    for node in &nodes {
        let mut changes = node.changes(ChangePosition::after_entry(restored));
        assert_eq!(changes.next().await.unwrap().command, Command::Emit(20));
        for index in [lost, issued] {
            let refused = node
                .changes(ChangePosition::after_entry(index))
                .next()
                .await;
            assert!(
                matches!(refused, Err(ChangeError::Compacted { .. })),
                "{refused:?}"
            );
        }
    }
    let (second_backup, _) = backup_of(&nodes[0]).await;
    stop(nodes).await;
    let nodes = start::<E, _>(&site, &state).await;
    let [again, new] = deliver(&nodes, [10, 20]).await;
    assert_eq!(again.idempotency_key, kept.idempotency_key);
    assert_eq!(new.sequence, lost_event.sequence);
    assert_ne!(new.idempotency_key, lost_event.idempotency_key);
    assert!(again.fencing_token > lost_event.fencing_token);
    let issued = emit(&nodes[0], 21).await;
    stop(nodes).await;

    // The second cluster is lost too. Either backup leads beyond its numbers.
    let mut highest = issued;
    for site in prepared {
        let nodes = start::<E, _>(&site, &state).await;
        let index = emit(&nodes[0], 30).await;
        assert!(index > highest, "{index} after {highest}");
        highest = index;
        stop(nodes).await;
    }
    let site = restore::<E>("fourth", &[1], &second_backup).await;
    let nodes = start::<E, _>(&site, &state).await;
    assert!(emit(&nodes[0], 40).await > issued);
    for (index, is_kept) in [
        (restored, true),
        (lost, false),
        (first, true),
        (issued, false),
    ] {
        let read = nodes[0].read_at(ReadLevel::AtLeast(index), |_| ()).await;
        assert_eq!(read.is_ok(), is_kept, "{index}: {read:?}");
    }
    let keys = deliver(&nodes, [10, 20, 40])
        .await
        .map(|it| it.idempotency_key);
    let own = format!("{}-3", nodes[0].cluster_id().unwrap());
    assert_eq!(keys, [kept.idempotency_key, new.idempotency_key, own]);
    stop(nodes).await;
}

pub(crate) async fn restored_state_in_memory_issues_nothing_again<E: Engine>() {
    issue_nothing_again::<E, _>(|_, _| Jobs::<false>::default()).await;
}

pub(crate) async fn restored_state_on_disk_issues_nothing_again<E: Engine>() {
    issue_nothing_again::<E, _>(Site::state).await;
}

pub(crate) async fn restored_database_behind_first_checkpoint_is_kept<E: Engine>() {
    let old = Site::new(&[1]);
    let node = old.start::<E>(1).await;
    node.propose(Command::Add(7)).await.unwrap();
    let (backup, _) = backup_of(&node).await;
    node.shutdown().await;
    let site = restore::<E>("new", &[1, 2], &backup).await;
    // Alone, the node only unpacks its database.
    site.start::<E>(1).await.shutdown().await;
    let unpacked = site.setup.directory("unpacked");
    copy_directory(&site.state_directory(1), &unpacked);
    let nodes = site.start_all::<E>().await;
    eventually("the bootstrap", async || {
        nodes
            .iter()
            .all(|node| node.status().applied > Index(1 << 40))
    })
    .await;
    stop(nodes).await;
    // The database has lost its transactions after the first checkpoint, as in a crash.
    std::fs::remove_dir_all(site.state_directory(1)).unwrap();
    copy_directory(&unpacked, &site.state_directory(1));
    let alone = site.start::<E>(1).await;
    let warnings = format!("{:?}", alone.status().warnings);
    assert!(!warnings.contains("another member"), "{warnings}");
    let other = site.start::<E>(2).await;
    assert_eq!(numbers(&alone).await, [7]);
    stop([alone, other]).await;
}

/// A service that can decode a snapshot of any other service.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Other;

impl StateMachine for Other {
    type Command = f32;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: f32) {}

    snapshot_with_serde!();
}

pub(crate) async fn restore_without_state_machine_refuses_other_service<E: Engine>() {
    let old = Site::new(&[1]);
    let nodes = start::<E, _>(&old, |_, _| Jobs::<false>::default()).await;
    emit(&nodes[0], 1).await;
    let (backup, _) = backup_of(&nodes[0]).await;
    stop(nodes).await;
    let site = restore::<E>("new", &[1], &backup).await;
    let refused = site.start_with::<E, _>(1, Other).await.unwrap_err();
    let refused = refused.to_string();
    assert!(
        refused.contains("use the program that wrote it"),
        "{refused}"
    );
    let nodes = start::<E, _>(&site, |_, _| Jobs::<false>::default()).await;
    assert_eq!(nodes[0].read(|jobs| jobs.outbox.len()).await, Ok(1));
    stop(nodes).await;
}

pub(crate) async fn failed_restore_into_any_storage_is_no_first_start<E: Engine>() {
    let old = Site::new(&[1]);
    let nodes = start::<E, _>(&old, |_, _| Jobs::<false>::default()).await;
    emit(&nodes[0], 1).await;
    let (backup, _) = backup_of(&nodes[0]).await;
    stop(nodes).await;
    let mut site = Site::new(&[1]);
    site.setup.name = "new";
    let new = NewCluster {
        name: "new".to_owned(),
        members: vec![NodeId(1)],
    };
    let restore = |bytes: &[u8]| {
        let to = (NodeId(1), site.setup.log(1));
        restore_backup::<E, _>(
            "jobs",
            Cursor::new(bytes.to_vec()),
            &new,
            to,
            Jobs::<false>::default(),
        )
    };
    restore(&backup[..backup.len() - 5]).await.unwrap_err();
    let refused = site.start_with::<E, _>(1, Jobs::<false>::default()).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("repeat the restore"), "{refused}");
    restore(&backup).await.unwrap();
    let nodes = start::<E, _>(&site, |_, _| Jobs::<false>::default()).await;
    assert_eq!(nodes[0].read(|jobs| jobs.outbox.len()).await, Ok(1));
    stop(nodes).await;
}
