//! Repairs of a member's directory: by `quorate log` while the member is stopped, and by the member
//! itself.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::files::{copy_directory, flip_in_segment};
use quorate_tests::process::output_of;
use quorate_tests::programs;
use quorate_tests::wait::eventually_blocking;

use crate::processes::KvCluster;

const VALUE: &str = "a value that is found in a file";

fn log(words: &[&str], data: &Path) -> Result<String, String> {
    output_of(
        Command::new(programs::operator_tool())
            .arg("log")
            .args(words)
            .arg(data),
    )
}

/// Returns a cluster whose member 1 is stopped, and has a log that is damaged after the key
/// `before`.
fn cluster_with_damaged_member() -> KvCluster {
    let mut cluster = KvCluster::start();
    cluster.set(1, "before", "intact");
    cluster.set(1, "k", VALUE);
    let running = log(&["quarantine"], &cluster.data(1)).unwrap_err();
    assert!(
        running.contains("is in use by another process"),
        "{running}"
    );
    cluster.terminate(1);
    assert!(
        log(&["quarantine"], &cluster.data(1))
            .unwrap()
            .contains("the log is intact")
    );
    flip_in_segment(&cluster.data(1), VALUE.as_bytes());
    let refused = output_of(&mut cluster.command(1)).unwrap_err();
    let command = format!(
        "run `quorate-kv log quarantine {}`",
        cluster.data(1).display()
    );
    assert!(refused.contains(&command), "{refused}");
    cluster
}

#[test]
fn accept_moved_lets_member_start_on_copy() {
    let mut cluster = KvCluster::start();
    cluster.set(1, "k", "v");
    cluster.terminate(1);
    let data = cluster.data(1);
    let original = cluster.data(1).with_file_name("original");
    assert!(
        log(&["accept-moved"], &data)
            .unwrap()
            .starts_with("Nothing was done")
    );
    fs::rename(&data, &original).unwrap();
    copy_directory(&original, &data);
    output_of(
        Command::new(programs::operator_tool())
            .arg("recover")
            .arg(&data),
    )
    .unwrap();
    let refused =
        output_of(&mut cluster.command(1)).expect_err("an inspection does not accept the copy");
    assert!(
        refused.contains("run `quorate-kv log accept-moved`") && refused.contains("number differs"),
        "{refused}"
    );
    assert!(
        log(&["accept-moved"], &data)
            .unwrap()
            .contains("is now the directory of node 1 of cluster kv")
    );
    cluster.start_member(1);
    cluster.kill(2);
    eventually_blocking("members 1 and 3 to commit", || {
        cluster.query::<String>(1, &["SET", "l", "w"])
    });
    assert_eq!(cluster.query::<String>(1, &["GET", "k"]).unwrap(), "v");
}

#[test]
fn quarantine_lets_damaged_member_rejoin() {
    let mut cluster = cluster_with_damaged_member();
    let done = log(&["quarantine"], &cluster.data(1)).unwrap();
    assert!(
        done.contains("is damaged at byte") && done.contains("Done:"),
        "{done}"
    );
    assert!(
        log(&["quarantine"], &cluster.data(1))
            .unwrap()
            .contains("set aside already")
    );
    cluster.start_member(1);
    eventually_blocking("member 1 to catch up", || {
        cluster
            .query::<String>(1, &["GET", "k"])
            .ok()
            .filter(|value| value == VALUE)
    });
    eventually_blocking("member 1 to vote", || {
        let members = cluster.admin(2, &["members"]).ok()?;
        (!["coming", "leaving", "learner"]
            .iter()
            .any(|word| members.contains(word)))
        .then_some(())
    });
    cluster.kill(2);
    eventually_blocking("members 1 and 3 to commit", || {
        cluster.query::<String>(1, &["SET", "l", "w"])
    });
}

#[test]
fn truncate_after_confirmation_saves_data_before_damage() {
    let mut cluster = cluster_with_damaged_member();
    cluster.kill_all();
    let data = cluster.data(1);
    let survivor = cluster.data(1).with_file_name("survivor");
    fs::rename(&data, &survivor).unwrap();
    let shown = log(&["truncate"], &survivor).unwrap();
    let store = shown.rsplit(' ').next().unwrap();
    let refused = log(&["truncate", "--accept-loss-of", "1"], &survivor).unwrap_err();
    assert!(
        refused.contains("was not accepted") && log(&["verify"], &survivor).is_err(),
        "{refused}"
    );
    log(&["truncate", "--accept-loss-of", store], &survivor).unwrap();
    let mut recover = Command::new(programs::operator_tool());
    recover
        .arg("recover")
        .arg(&survivor)
        .arg("--into")
        .arg(&data);
    output_of(recover.args([
        "--new-cluster",
        "kv-2",
        "--initial-members",
        "1",
        "--accept-loss-of",
        store,
    ]))
    .unwrap();
    cluster.add_options(&["--cluster", "kv-2"]);
    cluster.start_as(1, cluster.command_as("node", 1, &[1]));
    let values = eventually_blocking("the new cluster", || {
        cluster.query::<[Option<String>; 2]>(1, &["MGET", "before", "k"])
    });
    assert_eq!(values, [Some("intact".to_owned()), None]);
}

/// The member recovers without any action of an operator.
#[test]
fn member_with_damaged_log_rejoins_automatically() {
    let mut cluster = KvCluster::start_with(&["--rejoin-if-damaged"]);
    let leader = cluster.leader();
    let damaged = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    cluster
        .query::<String>(damaged, &["SET", "k", VALUE])
        .unwrap();
    // Returns the store ID with which the member votes. `None` during a membership change, when a
    // quorum may still exclude the member.
    let disk = |cluster: &KvCluster| {
        let members = cluster.admin(leader, &["members"]).ok()?;
        let change = ["coming", "leaving", "learner"]
            .iter()
            .any(|word| members.contains(word));
        let line = members
            .lines()
            .find(|line| line.starts_with(&format!("node {damaged}: voter")))?;
        line.split_once("disk ")
            .filter(|_| !change)
            .map(|(_, disk)| disk.to_owned())
    };
    let before = eventually_blocking("the store IDs to be known", || disk(&cluster));
    cluster.terminate(damaged);
    flip_in_segment(&cluster.data(damaged), VALUE.as_bytes());
    cluster.start_member(damaged);
    eventually_blocking("the member to vote with a new store ID", || {
        disk(&cluster).filter(|disk| *disk != before)
    });
    // With the third member down, a write needs the vote and the disk of the recovered member.
    cluster.kill(other);
    eventually_blocking("the two running members to commit", || {
        cluster.query::<String>(leader, &["SET", "l", "w"])
    });
    assert_eq!(
        cluster
            .query::<(String, String)>(damaged, &["MGET", "k", "l"])
            .unwrap(),
        (VALUE.into(), "w".into())
    );
}
