//! The command ADMIN. `tests/nemesis` changes the members under load.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_tests::wait::eventually_blocking;

use crate::differential::encode;
use crate::processes::{KvCluster, MEMBERS};
use crate::selected;

/// The maximum election timeout. Long, so that a busy machine causes no election, and so that an
/// unexpected election is noticeable.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

#[test]
fn replacing_the_leader_does_not_stall_writes() {
    let timeout = ELECTION_TIMEOUT.as_millis().to_string();
    let mut cluster = KvCluster::start_with(&["--election-timeout-ms", &timeout]);
    let leader = cluster.leader();
    cluster.start_joining(4, &MEMBERS);
    cluster.add_voter(1, 4);

    let begun = Instant::now();
    cluster.admin(4, &["remove", &leader.to_string()]).unwrap();
    cluster.terminate(leader);
    eventually_blocking("a write", || cluster.query::<String>(4, &["SET", "k", "v"]));
    let pause = begun.elapsed();
    assert!(
        pause < 2 * ELECTION_TIMEOUT,
        "writes stalled for {pause:?}, two election timeouts and more"
    );

    let members = cluster.admin(4, &["members"]).unwrap();
    let listed: Vec<&str> = members
        .lines()
        .filter_map(|line| line.split(':').next())
        .collect();
    let expected: Vec<String> = cluster
        .running()
        .iter()
        .map(|id| format!("node {id}"))
        .collect();
    assert_eq!(listed, expected, "{members}");
    assert_eq!(members.matches(": voter").count(), 3, "{members}");
}

#[test]
fn wiped_member_is_refused_until_added_again() {
    let mut cluster = KvCluster::start();
    let leader = cluster.leader();
    let wiped = leader % 3 + 1;
    let remaining_member = (leader + 1) % 3 + 1;
    cluster
        .query::<String>(remaining_member, &["SET", "k", "v"])
        .unwrap();
    cluster.kill(wiped);
    std::fs::remove_dir_all(cluster.data(wiped)).unwrap();
    cluster.start_member(wiped);
    let output = format!("refused: node {wiped} is known by another disk");
    eventually_blocking("the member to report the refusal", || {
        cluster
            .admin(wiped, &["status"])
            .ok()
            .filter(|status| status.contains(&output))
    });
    cluster
        .admin(remaining_member, &["remove", &wiped.to_string()])
        .unwrap();
    cluster.add_voter(remaining_member, wiped);
    let status = eventually_blocking("the member to be readmitted", || {
        cluster
            .admin(wiped, &["status"])
            .ok()
            .filter(|status| !status.contains("refused:"))
    });
    assert!(status.contains(&format!("node {wiped}: voter")), "{status}");
    assert_eq!(cluster.query::<String>(wiped, &["GET", "k"]).unwrap(), "v");
}

#[test]
fn moved_member_is_reached_after_admin_address() {
    let mut cluster = KvCluster::start();
    let remaining_member = cluster.leader();
    let moved_member = remaining_member % 3 + 1;
    cluster.terminate(moved_member);
    cluster
        .query::<String>(remaining_member, &["SET", "k", "v"])
        .unwrap();
    cluster.change_port(moved_member, "peer");
    cluster.start_member(moved_member);
    let address = cluster.address(moved_member, "peer");
    cluster
        .admin(
            remaining_member,
            &["address", &moved_member.to_string(), &address],
        )
        .unwrap();
    let seen = || cluster.query::<String>(moved_member, &["GET", "k"]).ok();
    assert_eq!(
        eventually_blocking("the peers to connect to the new address", seen),
        "v"
    );
    let members = cluster.admin(moved_member, &["members"]).unwrap();
    assert!(
        members
            .lines()
            .any(|line| line.ends_with(&address) || line.contains(&format!("at {address},")))
    );
}

#[test]
fn remove_voter_needed_for_quorum_requires_force() {
    let mut cluster = KvCluster::start_with(&["--election-timeout-ms", "1000"]);
    let leader = cluster.leader();
    let killed = leader % 3 + 1;
    let needed = (leader + 1) % 3 + 1;
    cluster.kill(killed);
    let id = needed.to_string();
    let refused = cluster.admin(leader, &["remove", &id]).unwrap_err();
    let remedy = format!("ADMIN REMOVE {id} FORCE");
    assert!(
        refused.contains(&format!("node {killed} does not answer")) && refused.contains(&remedy),
        "{refused}"
    );
    let listed = cluster.admin(leader, &["members"]).unwrap();
    assert!(listed.contains(&format!("node {id}: voter")), "{listed}");
    let mut forcing = TcpStream::connect(cluster.address(leader, "redis")).unwrap();
    forcing
        .write_all(&encode(&["ADMIN", "REMOVE", &id, "FORCE"]))
        .unwrap();
    // Nothing commits until the killed member is back.
    cluster.start_member(killed);
    eventually_blocking("the member to be gone", || {
        cluster
            .admin(leader, &["members"])
            .ok()
            .filter(|members| !members.contains(&format!("node {id}:")))
    });
}

#[test]
fn admin_snapshot_snapshots_only_contacted_member() {
    let cluster = KvCluster::start();
    // A snapshot file is named after its last index.
    let newest = |id: u64| {
        let files = std::fs::read_dir(cluster.data(id).join("snapshots")).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names
            .filter_map(|name| u64::from_str_radix(name.strip_suffix(".snap")?, 16).ok())
            .max()
    };
    cluster.query::<String>(2, &["SET", "k", "v"]).unwrap();
    // The snapshot at index 0 is the initial state.
    let first = eventually_blocking("the first snapshot with entries in it", || {
        newest(2).filter(|entry| *entry > 0)
    });
    cluster.query::<String>(2, &["SET", "k", "v"]).unwrap();
    let output = cluster.admin(1, &["snapshot"]).unwrap();
    let upto = output
        .strip_prefix("the snapshot holds everything up to entry ")
        .expect(&output);
    assert!(
        upto.starts_with(&newest(1).unwrap().to_string()),
        "{output}"
    );
    assert_eq!(
        newest(2),
        Some(first),
        "only the contacted member takes a snapshot"
    );
}

#[test]
fn admin_invalid_request_error_names_remedy() {
    let cluster = KvCluster::start();
    let refused = |words: &[&str]| cluster.admin(1, words).unwrap_err();
    assert!(refused(&["add", "4", "nowhere"]).contains("nowhere is no address; write where"));
    let usage = cluster
        .query::<String>(1, &["ADMIN", "NONSENSE"])
        .unwrap_err()
        .to_string();
    assert!(
        usage.contains("ADMIN MEMBERS, STATUS, ADD id host:port"),
        "{usage}"
    );
    let members_reply = cluster.query::<String>(1, &["ADMIN", "MEMBERS"]).unwrap();
    assert_eq!(members_reply.lines().count(), 3, "{members_reply}");
    let leaders = usize::from(selected::capabilities().leader);
    assert_eq!(
        members_reply.matches(", leads").count(),
        leaders,
        "{members_reply}"
    );
    assert!(refused(&["promote", "9"]).contains("node 9 is no member; add it first"));
    if !selected::capabilities().leadership_transfer {
        return;
    }
    let leader = cluster.leader();
    cluster
        .admin(1, &["transfer", &(leader % 3 + 1).to_string()])
        .unwrap();
    eventually_blocking("another leader", || cluster.leader() != leader);
}
