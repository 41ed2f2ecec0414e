//! A backup through the client port, and its restore by `quorate-kv` and by `quorate`.

use std::fs;
use std::process::Command;

use quorate_tests::process::output_of;
use quorate_tests::programs;
use quorate_tests::wait::eventually_blocking;

use crate::files::Files;
use crate::processes::{KvCluster, MEMBERS, kv};

#[test]
fn restore_after_cluster_loss_bootstraps_new_cluster() {
    let directory = Files::new();
    let secret = directory.write("secret", "secret of the operators");
    let backup = directory.path("backup");
    let mut cluster = KvCluster::start_with(&[
        "--client-listen",
        "{host}:{client}",
        "--client-admin-secret-file",
        &secret,
    ]);
    cluster.set(1, "k", "v");
    let endpoint = cluster.address(2, "client");
    output_of(kv().args([
        "--endpoint",
        &endpoint,
        "--secret-file",
        &secret,
        "backup",
        &backup,
    ]))
    .unwrap();

    cluster.kill_all();
    for id in MEMBERS {
        fs::remove_dir_all(cluster.data(id)).expect("the path exists");
        // The initial members compare their states, so both programs must yield the same result.
        let mut restore = if id == 1 {
            kv()
        } else {
            Command::new(programs::operator_tool())
        };
        restore.args([
            "restore",
            &backup,
            "--new-cluster",
            "kv-2",
            "--initial-members",
            "1,2,3",
            "--id",
            &id.to_string(),
        ]);
        let output = output_of(
            restore
                .args(crate::processes::engine_option())
                .arg("--into")
                .arg(cluster.data(id)),
        );
        let is_complete = |steps: &String| steps.contains("3=HOST:PORT --listen ADDR");
        assert!(
            id != 1 || output.as_ref().is_ok_and(is_complete),
            "{output:?}"
        );
        let expected = if id == 1 {
            "On the machine of node 2: quorate-kv restore "
        } else {
            "the cluster name kv-2"
        };
        assert!(
            output
                .as_ref()
                .is_ok_and(|output| output.contains(expected)),
            "{output:?}"
        );
    }
    cluster.add_options(&["--cluster", "kv-2"]);
    MEMBERS.into_iter().for_each(|id| cluster.start_member(id));
    let value = eventually_blocking("the new cluster", || {
        cluster.query::<String>(3, &["GET", "k"])
    });
    assert_eq!(value, "v");
    cluster.assert_converged();
}
