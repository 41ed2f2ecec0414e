//! Tests of results and errors with `--json`.

use quorate::backup::{BackupError, BackupUpload};
use quorate_tests::wait::eventually;
use serde_json::{Value, from_str, json};
use tokio::io::{copy, sink};
use tokio::sync::Notify;

use crate::files::{ANY_PORT, accept_backup, restore_listener};
use crate::{cluster, endpoints, run_until, run_with_streams};

/// Runs a command with `--json`, asserts that it succeeds and prints exactly one value, and returns
/// the value.
pub(crate) async fn json_output(endpoints: &str, arguments: &str) -> Value {
    let (code, [out, error]) = run_with_streams(endpoints, &format!("{arguments} --json")).await;
    assert_eq!((code, error.as_str()), (0, ""), "{arguments}");
    from_str(&out).unwrap()
}

/// Runs a command with `--json`, and asserts that it fails with `reason`. Returns the exit code and
/// `may_have_happened`.
pub(crate) async fn json_error(endpoints: &str, arguments: &str, reason: &str) -> (i32, bool) {
    let (code, [out, error]) = run_with_streams(endpoints, &format!("{arguments} --json")).await;
    assert!(out.is_empty() && error.lines().count() == 1, "{out}{error}");
    let error: Value = from_str(&error).unwrap();
    assert!(error["error"].as_str().unwrap().contains(reason), "{error}");
    (code, error["may_have_happened"].as_bool().unwrap())
}

#[tokio::test]
async fn json_flag_prints_results_as_json() {
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes[..3]);
    let value = async |arguments: &str, field: &str| {
        let (code, output) = run_until(
            &endpoints,
            &format!("{arguments} --json"),
            &format!("\"{field}\":"),
        )
        .await;
        assert_eq!(code, 0, "{output}");
        from_str::<Value>(&output).unwrap()
    };
    assert_eq!(
        value("add 4 127.0.0.1:7004 --learner", "done").await,
        json!({ "done": "Node 4 is a learner." })
    );
    let members = value("members", "votes").await;
    assert_eq!(
        (&members[0]["node"], &members[0]["votes"]),
        (&json!("1"), &json!(true))
    );
    assert_eq!(
        members[3],
        json!({ "node": "4", "address": "127.0.0.1:7004", "votes": false })
    );
    for change in [
        "address 4 127.0.0.1:7014",
        "promote 4",
        "transfer 2",
        "remove 4 --yes",
    ] {
        assert!(value(change, "done").await["done"].is_string());
    }
    let snapshot = value("snapshot", "snapshot_index").await["snapshot_index"]
        .as_u64()
        .unwrap();
    eventually("the status has the snapshot", async || {
        nodes[0].0.status().snapshot.0 == snapshot
    })
    .await;

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("counters").display().to_string();
    let backup = value(&format!("backup {file}"), "checksum").await;
    let listener = restore_listener(ANY_PORT).await;
    let address = listener.local_addr().to_string();
    let restore = format!("restore {file}");
    assert_eq!(
        tokio::join!(json_output(&address, &restore), accept_backup(listener)).0,
        backup
    );
}

#[tokio::test]
async fn json_error_of_rejected_command_reports_no_change() {
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes[..3]);
    assert_eq!(
        json_error(&endpoints, "promote 9", "it did not happen").await,
        (1, false)
    );
    assert_eq!(
        json_error(&endpoints, "--secret-file /nowhere status", "/nowhere").await,
        (1, false)
    );
    assert_eq!(
        json_error(&endpoints, "restore /nowhere", "cannot be read").await,
        (1, false)
    );
    assert_eq!(
        json_error(&endpoints, "remove node-3", "named by its number").await,
        (2, false)
    );

    // Standard output still has a single value with the status of each node, in addition to the
    // error.
    let (code, [out, error]) = run_with_streams(&endpoints, "--cluster others status --json").await;
    assert_eq!(
        (
            code,
            from_str::<Value>(&out).unwrap().as_array().unwrap().len()
        ),
        (1, 3)
    );
    assert_eq!(
        from_str::<Value>(&error).unwrap()["may_have_happened"],
        false
    );
}

#[tokio::test]
async fn json_error_of_restore_reports_whether_it_may_have_happened() {
    let nodes = cluster().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("counters").display().to_string();
    run_until(
        &endpoints(&nodes[..3]),
        &format!("backup {file}"),
        "checksum",
    )
    .await;
    let restore = format!("restore {file}");

    let [refuses, agrees, dies] = [
        restore_listener(ANY_PORT).await,
        restore_listener(ANY_PORT).await,
        restore_listener(ANY_PORT).await,
    ];
    let [refusing, agreeing, dying] =
        [&refuses, &agrees, &dies].map(|node| node.local_addr().to_string());
    tokio::spawn(refuses.restore(async |_| Err::<(), _>(BackupError::NotABackup)));
    assert_eq!(
        json_error(&refusing, &restore, "this is not a backup").await,
        (1, false)
    );

    tokio::spawn(accept_backup(agrees));
    assert_eq!(
        json_error(
            &format!("{agreeing},{refusing}"),
            &restore,
            "These nodes have restored"
        )
        .await,
        (1, true)
    );

    let upload_received = Notify::new();
    let receiving = dies.restore(async |mut backup: BackupUpload| {
        copy(&mut backup, &mut sink()).await.unwrap();
        upload_received.notify_one();
        std::future::pending().await
    });
    let crash = async {
        tokio::select! {
            () = receiving => {}
            () = upload_received.notified() => {}
        }
    };
    assert_eq!(
        tokio::join!(
            json_error(&dying, &restore, "the outcome is unknown"),
            crash
        )
        .0,
        (1, true)
    );
}
