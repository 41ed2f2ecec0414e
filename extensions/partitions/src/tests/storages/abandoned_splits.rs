//! Splits on disk that cannot finish.

use super::cluster::StorageSimulation;
use super::disk_table::OVERSIZED_KEY;
use super::{Disk, FIRST, SECOND_GROUP};
use crate::Error;
use crate::shard::transfer::{Progress, ShardStep};
use crate::tests::assert_no_violation;

#[test]
fn split_with_oversized_key_is_abandoned_and_succeeds_once_key_fits() {
    let (mut cluster, _) = StorageSimulation::<Disk>::filled(21, 3);
    cluster
        .world
        .run_ok_on(1, async |actor| actor.write_once(&[OVERSIZED_KEY]).await);
    let abandoned = cluster
        .world
        .on(2, async |actor| actor.partitions.split("i").await);
    assert!(
        matches!(&abandoned, Err(Error::Refused { reason }) if reason.contains("abandoned")),
        "{abandoned:?}"
    );
    cluster.restart_all();
    cluster.world.run_ok_on(3, async |actor| {
        // A deposed leader repeats the seal.
        let late = actor
            .router()
            .send_step(
                FIRST,
                &ShardStep::Seal {
                    at: "i".into(),
                    to: SECOND_GROUP,
                },
            )
            .await?;
        assert_eq!(late, Progress::Abandoned);
        actor.write_once(&["a", "p"]).await?;
        actor.write_once(&[OVERSIZED_KEY]).await?;
        actor.partitions.split("i").await
    });
    assert_no_violation("an abandoned split", cluster.finish());
    assert_eq!(cluster.world.map(1).partitions().len(), 2);
}

#[test]
fn split_whose_new_group_has_declined_is_abandoned_by_next_leader() {
    let (mut cluster, _) = StorageSimulation::<Disk>::filled(22, 3);
    super::until_sealed(&mut cluster);
    let declined = cluster.world.run_ok_on(1, async |actor| {
        actor
            .router()
            .send_step(SECOND_GROUP, &ShardStep::Decline(SECOND_GROUP))
            .await
    });
    assert_eq!(declined, Progress::Abandoned);
    cluster.restart_all();
    cluster
        .world
        .run_ok_on(2, async |actor| actor.write_once(&["p"]).await);
    assert_no_violation("a declined split", cluster.finish());
    assert_eq!(cluster.world.map(1).partitions().len(), 1);
}
