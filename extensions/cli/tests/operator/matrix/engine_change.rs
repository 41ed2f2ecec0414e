//! The procedure that changes the engine under the cluster's name.

use super::cluster::CellCluster;
use super::procedures::other_engine;
use super::service::State;

/// The maximum number of times that a test follows the advice of a refusal.
const REMEDIES_MAX: usize = 5;

/// Runs `quorate change-engine` on each member. Returns the text of a refusal.
pub(super) async fn change_engine<S: State>(cluster: &mut CellCluster<S>) -> Result<(), String> {
    let new = other_engine(cluster.engine);
    let ids = cluster.ids();
    cluster.stop(ids.clone()).await;
    let mut changed = change_each(cluster, &ids, new.name.0).await;
    // These members retain no entry behind their snapshots, so the remedy may be needed.
    for _ in 0..REMEDIES_MAX {
        if !changed
            .as_ref()
            .is_err_and(|it| it.contains("take a snapshot"))
        {
            break;
        }
        cluster.start(ids.clone()).await;
        for id in &ids {
            cluster.take_snapshot(*id).await;
        }
        cluster.stop(ids.clone()).await;
        changed = change_each(cluster, &ids, new.name.0).await;
    }
    changed?;
    cluster.engine = new;
    cluster.start(ids).await;
    Ok(())
}

async fn change_each<S: State>(
    cluster: &CellCluster<S>,
    ids: &[u64],
    engine: &str,
) -> Result<(), String> {
    let directory = |id: &u64| cluster.setup.directory(id).display().to_string();
    let all: Vec<_> = ids.iter().map(directory).collect();
    for own in &all {
        let command = format!("change-engine {own} {} --engine {engine}", all.join(" "));
        let (code, output) = crate::quorate("", &command).await;
        if code != 0 {
            return Err(output);
        }
    }
    Ok(())
}
