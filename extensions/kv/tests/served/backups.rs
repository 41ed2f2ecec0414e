//! A backup through the clients' port, and a new cluster that begins with it.

use std::fs;

use quorate::{AdminClient, Secret};

use crate::files::Files;
use crate::processes::{Cluster, MEMBERS, answer_of, kv, wait_for};

#[test]
fn a_backup_of_a_cluster_that_is_lost_begins_another() {
    let folder = Files::new();
    let (secret, backup) = (folder.write("secret", "secret of the operators"), folder.path("backup"));
    let mut cluster =
        Cluster::start_with(&["--client-listen", "{sessions}", "--client-admin-secret-file", &secret]);
    cluster.set(1, "k", "v");
    let back_up = async {
        let secret = Secret::from_file(&secret).expect("it is one");
        let member = format!("127.0.0.1:{}", cluster.session_port(2));
        let mut file = tokio::fs::File::create(&backup).await.expect("a file can be written");
        AdminClient::remote("kv", [member], Some(secret)).backup(&mut file).await.expect("a healthy cluster");
        file.sync_all().await.expect("the disk takes it");
    };
    tokio::runtime::Runtime::new().expect("a runtime").block_on(back_up);

    cluster.kill_all();
    for id in MEMBERS {
        fs::remove_dir_all(cluster.data(id)).expect("it is there");
        let mut restore = kv();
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
        let said =
            answer_of(restore.args(crate::processes::engine_option()).arg("--into").arg(cluster.data(id)));
        assert!(said.as_ref().is_ok_and(|said| said.ends_with("Number of keys: 1.")), "{said:?}");
    }
    cluster.add_options(&["--cluster", "kv-2"]);
    MEMBERS.into_iter().for_each(|id| cluster.start_member(id));
    let value = wait_for("the new cluster", || cluster.ask::<String>(3, &["GET", "k"]).ok());
    assert_eq!(value, "v");
    cluster.assert_converged();
}
