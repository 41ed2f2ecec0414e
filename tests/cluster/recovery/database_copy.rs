//! The copy of a survivor's state directory in an offline recovery.

use std::fs;
use std::path::Path;

use quorate::offline::{DatabaseCopy, NewMember, OfflineError, Survivor};
use quorate::{FileLog, NodeId};
use quorate_tests::lone_node;
use quorate_tests::strace::check_directory_creation;
use quorate_tests::sum::Sum;
use tokio::runtime::Runtime;

/// Recovers a cluster of one member, and copies its state directory to `destination`.
async fn recover(destination: &Path) -> Result<(), OfflineError> {
    let root = tempfile::tempdir().unwrap();
    let log = root.path().join("log");
    let node = lone_node("old", Sum::default())
        .storage(FileLog::open(&log).unwrap())
        .start()
        .unwrap();
    node.propose(1).await.unwrap();
    node.shutdown().await;

    // The copy does not open the database, so any files will do.
    let state = root.path().join("state");
    fs::create_dir_all(state.join("db-1")).unwrap();
    fs::write(state.join("db-1/rows"), "rows").unwrap();

    let survivor = Survivor::open(&log).await?;
    let member = NewMember::new("new", NodeId(1), [], root.path().join("new"));
    let store = survivor.log().store().to_string();
    let copy = DatabaseCopy::new(state, destination);
    survivor
        .unsafe_bootstrap_deferred(&member, &store, Some(&copy))
        .await
}

#[test]
fn database_copy_is_durable_on_any_file_system() {
    check_directory_creation(|destination| Runtime::new().unwrap().block_on(recover(destination)));
}
