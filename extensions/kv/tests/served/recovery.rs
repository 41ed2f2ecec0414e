//! `kv recover`, which bootstraps a new cluster from the disk of one member.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::copy_directory;
use quorate_tests::process::output_of;
use quorate_tests::programs;
use quorate_tests::wait::eventually_blocking;

use crate::processes::kv;
use crate::processes::{KvCluster, MEMBERS};

/// Runs `kv recover` on the data directory of member 1.
fn recover(data: &Path, words: &[&str]) -> Result<String, String> {
    output_of(kv().arg("recover").arg(data).args(words))
}

#[test]
fn recovery_needs_confirmation_for_its_disk_and_keeps_data() {
    let mut cluster = KvCluster::start();
    cluster.set(1, "k", "v");
    cluster.assert_converged();
    let contents = cluster.contents(1);
    cluster.kill_all();
    let survivor = cluster.data(1).with_file_name("left-of-1");
    fs::rename(cluster.data(1), &survivor).unwrap();

    let shown = recover(&survivor, &[]).unwrap();
    assert!(
        shown.contains("is lost, and it is unknown") && shown.contains("Nothing was done."),
        "{shown}"
    );
    let refused = recover(&survivor, &["--cluster", "other"]).unwrap_err();
    assert!(
        refused.contains("belongs to cluster kv, not other"),
        "{refused}"
    );
    let copy = survivor.with_file_name("copy-of-1");
    copy_directory(&survivor, &copy);
    let copy_output = recover(&copy, &[]).unwrap();
    assert!(
        copy_output.contains("copy-of-1 is a copy") && copy_output.contains("Nothing was done."),
        "{copy_output}"
    );
    let store = shown.trim_end().rsplit(' ').next().unwrap();
    let new_data = cluster.data(1);
    let recover_accepting = |accepted: &str| {
        recover(
            &survivor,
            &[
                "--new-cluster",
                "kv-2",
                "--into",
                new_data.to_str().unwrap(),
                "--accept-loss-of",
                accepted,
            ],
        )
    };
    let refused = recover_accepting("00").unwrap_err();
    assert!(
        refused.contains("was not accepted for its disk"),
        "{refused}"
    );
    let new = [
        "--new-cluster",
        "kv-2",
        "--into",
        new_data.to_str().unwrap(),
        "--accept-loss-of",
        store,
    ];
    let refused = recover(
        &survivor,
        &[&new[..], &["--initial-members", "2,3"]].concat(),
    )
    .unwrap_err();
    assert!(
        refused.contains("choose one of them with --id"),
        "{refused}"
    );
    cluster.add_options(&["--cluster", "kv-2"]);
    recover_accepting(store).unwrap();
    // The shared mark of a recovery that was interrupted just before its end.
    fs::write(new_data.join("RESTORING"), "").unwrap();
    let refused = output_of(&mut cluster.command(1)).unwrap_err();
    assert!(refused.contains("run the same command again"), "{refused}");
    recover_accepting(store).unwrap();
    let refused = output_of(&mut cluster.command(1)).unwrap_err();
    assert!(refused.contains("only the members 1,"), "{refused}");
    cluster.start_as(1, cluster.command_as("node", 1, &[1]));
    assert_eq!(cluster.contents(1), contents);
}

/// Initial members compare their states and their sessions. So the cluster starts only if both
/// programs yield the same result.
#[test]
fn recovery_by_quorate_equals_recovery_by_kv() {
    let mut cluster = KvCluster::start_with(&["--client-listen", "{host}:{client}"]);
    for key in ["in the snapshot", "in the log"] {
        output_of(cluster.session_client().args(["INCR", key])).unwrap();
        if key == "in the snapshot" {
            cluster.assert_converged();
            cluster.admin(1, &["snapshot"]).unwrap();
        }
    }
    // The entries after the snapshot need several reads.
    (0..6).for_each(|number| cluster.set(1, &number.to_string(), &"v".repeat(400_000)));
    cluster.assert_converged();
    let contents = cluster.contents(1);
    cluster.kill_all();
    let survivor = cluster.data(1).with_file_name("left-of-1");
    fs::rename(cluster.data(1), &survivor).unwrap();
    let quorate = |words: &[&str]| {
        output_of(
            Command::new(programs::operator_tool())
                .arg("recover")
                .arg(&survivor)
                .args(words),
        )
    };
    let shown = quorate(&[]).unwrap();
    assert_eq!(shown, recover(&survivor, &[]).unwrap());
    let store = shown.rsplit(' ').next().unwrap();
    for id in MEMBERS {
        let data = cluster.data(id);
        let id = id.to_string();
        drop(fs::remove_dir_all(&data));
        let new = [
            "--new-cluster",
            "kv-2",
            "--initial-members",
            "1,2,3",
            "--accept-loss-of",
            store,
            "--into",
            data.to_str().unwrap(),
        ];
        let done = match &*id {
            "1" => recover(&survivor, &new),
            "2" => recover(&survivor, &[&new[..], &["--id", "2"]].concat()),
            _ => quorate(&[&new[..], &["--id", &id]].concat()),
        };
        assert!(
            done.as_ref().is_ok_and(|done| done.contains("Next steps:")),
            "{done:?}"
        );
    }
    cluster.add_options(&["--cluster", "kv-2"]);
    // A restart between the replay and the bootstrap applies nothing twice.
    cluster.start_member(2);
    cluster.kill(2);
    MEMBERS.into_iter().for_each(|id| cluster.start_member(id));
    eventually_blocking("the new cluster", || {
        cluster.query::<String>(3, &["GET", "in the log"])
    });
    assert!(
        MEMBERS
            .into_iter()
            .all(|id| cluster.contents(id) == contents)
    );
}

/// `quorate recover` of commit 8f89056 wrote the directory, from a Raft survivor with a snapshot
/// and two later writes. No node has started on it.
#[cfg(feature = "raft")]
#[test]
fn deferred_replay_of_8f89056_applies_snapshot_and_entries() {
    let mut cluster = KvCluster::unstarted(&[]);
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/served/data/8f89056/recovered.tar.gz");
    output_of(
        Command::new("tar")
            .arg("-xzf")
            .arg(archive)
            .current_dir(cluster.directory()),
    )
    .unwrap();
    let arguments = "node --engine raft --cluster kv-2 --id 1 --data recovered \
                     --listen {host}:{redis} --peer-listen {host}:{peer} --peer 1={host}:{peer}";
    let mut command = cluster.command_for(1, crate::processes::KV, arguments);
    let refused = output_of(&mut command).expect_err("the unpacked directory is a copy");
    let (_, copy) = refused.split_once("copy ID ").expect(&refused);
    let mut command = cluster.command_for(1, crate::processes::KV, arguments);
    cluster.launch(1, command.args(["--accept-moved-data", &copy[..8]]));
    let values: Vec<String> = eventually_blocking("the recovered keys", || {
        cluster.query(1, &["MGET", "in-snapshot", "in-log"])
    });
    assert_eq!(values, ["2", "2"]);
}
