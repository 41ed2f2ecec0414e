//! A backup through the client port, and its restore by `kv restore` and by `quorate restore`.

use std::fs;
use std::process::Command;

use quorate::admin::AdminClient;
use quorate::client::Secret;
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
    let back_up = async {
        let secret = Secret::from_file(&secret).expect("the secret is valid");
        let member = cluster.address(2, "client");
        let mut file = tokio::fs::File::create(&backup)
            .await
            .expect("a file can be written");
        AdminClient::remote("kv", [member], Some(secret))
            .backup(&mut file)
            .await
            .expect("a healthy cluster");
        file.sync_all().await.expect("the sync succeeds");
    };
    tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(back_up);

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
        let expected = if id == 1 {
            "keys: 1.\nOn the machine of node 2: quorate-kv restore "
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
