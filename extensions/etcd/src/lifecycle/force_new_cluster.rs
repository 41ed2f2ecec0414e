//! `--force-new-cluster`: turns the data directory of a survivor into that of the only member of a
//! new cluster.

use quorate::offline::{NewMember, Survivor};
use quorate_etcd::State;

use super::directory::DataDirectory;
use super::origin::{Evidence, Origin, successor_name};

/// Recovers the log if the flag is new and there are other members, or if the directory is a copy.
/// Returns the origin to start with.
///
/// The new cluster has another name, so it refuses the old members. The member keeps its ID, as in
/// etcd.
pub(super) async fn run(origin: Origin, directory: &DataDirectory) -> Result<Origin, String> {
    let unchanged = Origin {
        was_forced: true,
        ..origin.clone()
    };
    if !directory.has_log() {
        return Ok(unchanged);
    }
    // Otherwise each restart with a forgotten flag would split the cluster.
    if origin.was_forced && !directory.is_copy() {
        tracing::warn!(
            "--force-new-cluster is ignored, because the last start had it too; remove it. To force another new cluster, start once without it first"
        );
        return Ok(unchanged);
    }
    let failed = |error| format!("--force-new-cluster: {error}");
    let survivor = Survivor::open(directory.log()).await.map_err(failed)?;
    let id = survivor.node();
    if survivor.log().membership().members().eq([id]) && !survivor.is_copy() {
        tracing::info!("--force-new-cluster changes nothing, because there is no other member");
        return Ok(unchanged);
    }
    let store = survivor.log().store();
    let recovered = Origin {
        cluster: successor_name(survivor.cluster(), random_suffix()?),
        id,
        joins: false,
        members: vec![(id, origin.own_address())],
        evidence: Evidence::Log,
        has_random_id: true,
        was_forced: true,
    };
    let member = NewMember::new(&recovered.cluster, id, [], directory.new_log());
    survivor
        .unsafe_bootstrap(&member, &store.to_string(), State::default())
        .await
        .map_err(failed)?;
    directory.commit_recovery(&recovered)?;
    tracing::warn!(
        "--force-new-cluster: this is now the only member, with all entries up to {}. Writes that it had not received are lost. Stop the old \
         members, and add new members with empty data directories. Remove the flag, and delete {} once you have checked the data",
        survivor.log().last(),
        directory.old_log().display()
    );
    Ok(recovered)
}

/// Draws the suffix of the new name. Clusters that are recovered from two copies of a directory
/// must differ too.
fn random_suffix() -> Result<u64, String> {
    getrandom::u64()
        .map_err(|error| format!("--force-new-cluster: the system has no random numbers: {error}"))
}
