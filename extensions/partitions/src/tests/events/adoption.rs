//! The restore of a single group's backup onto partitions.

use std::io::Cursor;
use std::pin::pin;

use futures::future::select;
use quorate_node::BackupError;
use quorate_testkit::hosts::{Scenario, WALL_START};

use super::cluster::{Load, MailCluster, Outside};
use super::mailbox::{Command, DUE_AT, MISTAKE, Mistake, Storage};
use super::{Disk, Memory};
use crate::Impediment;
use crate::backup::Error;
use crate::tests::table::{DUE, INDEX};
use crate::tests::world::TestEngine::Raft;
use crate::tests::world::{ClusterSpec, SECOND, TIMEOUT, Violations, World};

/// Returns empty partitions, and the backup of a single group with a timer and with pending events.
/// The group has delivered these events after the backup, and some later events.
fn group_and_partitions<S: Storage>() -> (MailCluster<S>, Vec<u8>) {
    let mut cluster = MailCluster::<S>::new(20, 4, Load::SingleGroup, Outside::default());
    let (single, outside) = (cluster.single.clone(), cluster.outside.clone());
    let backup = cluster.world.run_ok_on(1, async move |actor| {
        let node = single.lock().unwrap().take().unwrap();
        for key in ["m", "a", "m"] {
            let number = outside.get().request(key.into());
            let request = outside.get().requests[number].clone();
            let reply = node.propose_with_key(request.idempotency_key(), request.command());
            let response = reply.await.unwrap().response;
            outside.get().requests[number].response = Some(response);
        }
        node.propose(Command::Append("n".into(), DUE)).await?;
        node.propose(Command::Append("b".into(), INDEX)).await?;
        let mut backup = Vec::new();
        node.backup(&mut backup).await?;
        node.propose(Command::Append("m".into(), 1000)).await?;
        let deliver = |it| outside.clone().deliver(actor.process.clone(), it);
        let delivering = node.deliver_outbox(deliver);
        select(pin!(delivering), pin!(actor.process.sleep(SECOND))).await;
        node.shutdown().await;
        Ok(backup)
    });
    (cluster, backup)
}

/// Loses power during the first attempt, and splits the restored range before its timer is due.
pub(super) fn adoption<S: Storage>() -> Violations {
    let (mut cluster, backup) = group_and_partitions::<S>();
    cluster.outside.get().is_down = true;
    let copy = Cursor::new(backup.clone());
    cluster
        .world
        .sim
        .spawn(4, async |actor, _| actor.partitions.restore(copy).await);
    let is_fenced = cluster.world.run_ok_on(1, async |actor| {
        let replica = actor.partitions.context().replica(super::FIRST).unwrap();
        let end = actor.process.now() + TIMEOUT;
        while actor.process.now() < end {
            let impediments = replica.read(|it| it.impediments(WALL_START)).await?;
            if impediments.contains(&Impediment::Restoring) {
                return Ok(true);
            }
        }
        Ok(false)
    });
    assert!(is_fenced);
    cluster.restart_all();
    let summary = cluster.restore(&backup).unwrap();
    assert!(summary.is_single_group());
    assert_eq!(summary.version(), Some(1));
    cluster.retry_all();
    cluster.split("i");
    cluster.write("ma");
    let repeated = cluster.restore(&backup);
    assert!(
        matches!(repeated, Err(Error::AlreadyRestored)),
        "{repeated:?}"
    );
    cluster.on_last_host(async |actor| {
        actor
            .partitions
            .propose(Command::Append("b".into(), INDEX))
            .await
    });
    let rows = cluster.rows();
    assert!(
        rows[&b"b"[..]].is_sorted_by(|old, new| old < new),
        "{rows:?}"
    );
    assert_eq!((rows[&b"b"[..]].len(), &rows[&b"n"[..]]), (2, &vec![DUE]));
    cluster
        .world
        .run_for((DUE_AT.millis_since(WALL_START) / 1000) as u32 * SECOND);
    assert_eq!(cluster.rows()[&b"n"[..]], [DUE, 0]);
    cluster.finish()
}

#[track_caller]
fn assert_refused(result: Result<crate::backup::Summary, Error>, remedy: &str) {
    assert!(
        matches!(&result, Err(Error::Failed { reason }) if reason.contains(remedy)),
        "{result:?}"
    );
}

#[test]
fn backup_that_cannot_be_adopted_changes_nothing() {
    let (mut on_disk, of_disk) = group_and_partitions::<Disk>();
    let (mut in_memory, of_memory) = group_and_partitions::<Memory>();
    assert_refused(
        in_memory.restore(&of_disk),
        "start the hosts with the state on disk",
    );
    assert_refused(on_disk.restore(&of_memory), "import");
    MISTAKE.set(Some(Mistake::ForgetsEvents));
    assert_refused(on_disk.restore(&of_disk), "no page has event 1");
    MISTAKE.set(None);
    let cut_off = in_memory.restore(&of_memory[..of_memory.len() - 1]);
    assert!(matches!(
        cut_off,
        Err(Error::File(BackupError::CutOff { .. }))
    ));
    in_memory.split("i");
    assert_refused(in_memory.restore(&of_memory), "without boundaries");
    assert!(in_memory.rows().is_empty() && on_disk.rows().is_empty());
    on_disk.write("c");
    assert_refused(on_disk.restore(&of_disk), "is not empty");
    assert_eq!(on_disk.rows().len(), 1);

    let mut other_service = World::new(Raft, 21, ClusterSpec::quiet(3));
    let restored = other_service.on(1, async |actor| {
        actor.partitions.ready().await.unwrap();
        actor.partitions.restore(Cursor::new(of_memory)).await
    });
    assert_refused(restored, "use the program that wrote it");
    assert!(
        other_service
            .run_ok_on(1, async |actor| actor.scan().await)
            .is_empty()
    );
}
