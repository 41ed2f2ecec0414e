//! `kv unsafely-recover`: bootstraps a new cluster from a surviving member, after the majority is lost.

use quorate::admin::{NewCluster, UnsafeRecovery};
use quorate::config::{FileLogConfig, RecoveryMode};
use quorate::engine::Engine;
use quorate::runtime::StoreId;
use quorate::storage::{LogStorage, StorageError};
use quorate::{FileLog, NodeId, StartError};

use crate::cli::options::Recovery;
use crate::console;
use crate::state::store::Store;

/// Prints what the surviving member holds and what may be lost. Creates the new log if the operator has accepted the loss.
pub(crate) async fn run(options: &Recovery) -> Result<(), String> {
    let directory = options.data.display();
    if !options.data.is_dir() {
        return Err(format!(
            "{directory} is not a directory; name the surviving member's directory with --data"
        ));
    }
    let engine =
        FileLog::open(&options.data).and_then(|log| log.engine()).map_err(|error| error.to_string())?;
    let outcome = match engine.as_deref() {
        #[cfg(feature = "__raft")]
        Some(name) if name == quorate::Raft::NAME.0 => run_with::<quorate::Raft>(options).await,
        #[cfg(feature = "__multi-paxos")]
        Some(name) if name == quorate::MultiPaxos::NAME.0 => run_with::<quorate::MultiPaxos>(options).await,
        #[cfg(feature = "__paxos")]
        Some(name) if name == quorate::Paxos::NAME.0 => run_with::<quorate::Paxos>(options).await,
        Some(name) => {
            return Err(format!("this kv was built without the engine {name}, which wrote the log"));
        }
        None => {
            return Err(format!(
                "there is no log in {directory}; name the surviving member's directory with --data"
            ));
        }
    };
    outcome.map_err(|error| error.to_string())
}

/// Opens the log of the surviving member. Accepts a copy of its directory, because no member will run on that directory again.
async fn open<E: Engine>(options: &Recovery) -> Result<UnsafeRecovery<E, FileLog>, StartError> {
    let open = |confirmed| async move {
        let log = FileLogConfig::default().confirmed(confirmed);
        UnsafeRecovery::open(&options.cluster, options.id, FileLog::open_with_config(&options.data, log)?)
            .await
    };
    match open(RecoveryMode::Strict).await {
        Err(StartError::Storage(StorageError::Foreign { field: "file number" | "volume", .. })) => {
            let survivor = open(RecoveryMode::AcceptMoved).await?;
            console::print(format_args!(
                "{} is a copy: the member may have written more after it was made. Recover from the original if there is one, and \
                 start no member on the copy.",
                options.data.display()
            ));
            Ok(survivor)
        }
        opened => opened,
    }
}

async fn run_with<E: Engine>(options: &Recovery) -> Result<(), StartError> {
    let survivor = open::<E>(options).await?;
    console::print(&survivor);
    let store = survivor.store();
    let (Some(into), Some(name), Some(accepted)) =
        (&options.into, &options.new_cluster, &options.accept_loss_of)
    else {
        console::print(format_args!(
            "Nothing was done. To bootstrap a cluster from it: --new-cluster NAME --into EMPTY-DIRECTORY --accept-loss-of {store}"
        ));
        return Ok(());
    };
    let accepted = StoreId(u128::from_str_radix(accepted, 16).unwrap_or_default());
    let node = NodeId(options.initial_member.unwrap_or(options.id));
    let members: Vec<NodeId> = options.initial_members.iter().copied().map(NodeId).collect();
    let members = if members.is_empty() { vec![node] } else { members };
    let new_cluster = NewCluster { name: name.clone(), members };
    let new = FileLog::open(into)?;
    survivor.unsafe_bootstrap(&new_cluster, (node, new), accepted, Store::default()).await?;
    console::print(format_args!(
        "Done: {} is the data directory of node {node} of cluster {name}, and holds every entry up to {}.",
        into.display(),
        survivor.last()
    ));
    Ok(())
}
