//! Membership changes with the commands of docs/membership.md, and the other commands of `kv admin`.

use std::path::Path;
use std::thread::scope;
use std::time::{Duration, Instant};

use crate::load::Load;
use crate::processes::{Cluster, MEMBERS, wait_for};
use crate::selected;
use tests::engines::Needs;

const CLIENTS: u64 = 4;
/// The maximum election timeout. Long, so that a busy machine causes no election, and so that an unexpected election is noticeable.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether the engine supports membership changes. If not, reports `test` as skipped.
fn can_change_members(test: &str) -> bool {
    selected::can_take(&format!("replacement::{test}"), Needs::MembershipChange)
}

#[test]
fn replacing_all_members_under_load_is_linearizable() {
    if !can_change_members("replacing_all_members_under_load_is_linearizable") {
        return;
    }
    let timeout = ELECTION_TIMEOUT.as_millis().to_string();
    let mut cluster = Cluster::start_with(&["--election-timeout-ms", &timeout]);
    let load = Load::on(MEMBERS.map(|id| cluster.client_port(id)).to_vec());
    let load = &load;
    scope(|threads| {
        let client = |id| threads.spawn(move || load.run(id));
        let clients: Vec<_> = (0..CLIENTS).map(client).collect();
        load.wait_for_progress();
        for (old, new) in [(1, 4), (2, 5), (3, 6)] {
            replace(&mut cluster, load, old, new);
        }
        load.stop();
        clients.into_iter().for_each(|client| client.join().expect("no client panics"));
    });
    load.assert_linearizable();
    let (pause, count) = (load.longest_pause(), load.acknowledged());
    println!("{count} writes acknowledged, at most {} ms apart", pause.as_millis());
    assert!(pause < 2 * ELECTION_TIMEOUT, "writes stalled for {pause:?}, two election timeouts and more");
    let members = cluster.admin(5, &["members"]).unwrap();
    let listed: Vec<&str> = members.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(listed, ["node 4", "node 5", "node 6"], "{members}");
    assert_eq!(members.matches(": voter").count(), 3, "{members}");
}

/// Adds `new` as a voter, and then removes and stops `old`.
fn replace(cluster: &mut Cluster, load: &Load, old: u64, new: u64) {
    let remaining_member = new - 1;
    let begun = Instant::now();
    cluster.start_joining(new, &(old..new).collect::<Vec<_>>());
    cluster.add_voter(remaining_member, new);
    load.add_port(cluster.client_port(new));
    load.wait_for_progress();
    load.remove_port(cluster.client_port(old));
    cluster.admin(new, &["remove", &old.to_string()]).unwrap();
    cluster.terminate(old);
    load.wait_for_progress();
    println!("node {new} took the place of node {old} within {} ms", begun.elapsed().as_millis());
}

#[test]
fn wiped_member_is_refused_until_added_again() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let (wiped, remaining_member) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.query::<String>(remaining_member, &["SET", "k", "v"]).unwrap();
    cluster.kill(wiped);
    std::fs::remove_dir_all(cluster.data(wiped)).unwrap();
    cluster.start_member(wiped);
    let output = format!("refused: node {wiped} is known by another disk");
    wait_for("the member to report the refusal", || {
        cluster.admin(wiped, &["status"]).ok().filter(|status| status.contains(&output))
    });
    if !can_change_members("wiped_member_is_refused_until_added_again, its return") {
        let refused = cluster.admin(remaining_member, &["remove", &wiped.to_string()]).unwrap_err();
        assert!(refused.contains("does not support a change of membership"), "{refused}");
        return;
    }
    cluster.admin(remaining_member, &["remove", &wiped.to_string()]).unwrap();
    cluster.add_voter(remaining_member, wiped);
    let status = wait_for("the member to be readmitted", || {
        cluster.admin(wiped, &["status"]).ok().filter(|status| !status.contains("refused:"))
    });
    assert!(status.contains(&format!("node {wiped}: voter")), "{status}");
    assert_eq!(cluster.query::<String>(wiped, &["GET", "k"]).unwrap(), "v");
}

/// The member recovers without any action of an operator.
#[test]
fn member_with_damaged_log_rejoins_automatically() {
    if !can_change_members("member_with_damaged_log_rejoins_automatically") {
        return;
    }
    let mut cluster = Cluster::start_with(&["--rejoin-if-damaged"]);
    let leader = cluster.leader();
    let (damaged, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let value = "a value that is found in a file";
    cluster.query::<String>(damaged, &["SET", "k", value]).unwrap();
    // Returns the store ID with which the member votes. `None` during a membership change, when a quorum may still exclude the member.
    let disk = |cluster: &Cluster| {
        let members = cluster.admin(leader, &["members"]).ok()?;
        let change = ["coming", "leaving", "learner"].iter().any(|word| members.contains(word));
        let line = members.lines().find(|line| line.starts_with(&format!("node {damaged}: voter")))?;
        line.split_once("disk ").filter(|_| !change).map(|(_, disk)| disk.to_owned())
    };
    let before = wait_for("the store IDs to be known", || disk(&cluster));
    cluster.terminate(damaged);
    flip_a_bit_of(value, &cluster.data(damaged));
    cluster.start_member(damaged);
    wait_for("the member to vote with a new store ID", || disk(&cluster).filter(|disk| *disk != before));
    // With the third member down, a write needs the vote and the disk of the recovered member.
    cluster.kill(other);
    wait_for("the 2 running members to commit", || cluster.query::<String>(leader, &["SET", "l", "w"]).ok());
    assert_eq!(
        cluster.query::<(String, String)>(damaged, &["MGET", "k", "l"]).unwrap(),
        (value.into(), "w".into())
    );
}

pub(crate) fn flip_a_bit_of(value: &str, directory: &Path) {
    for path in
        std::fs::read_dir(directory).unwrap().map(|item| item.unwrap().path()).filter(|path| path.is_file())
    {
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(value.len()).position(|window| window == value.as_bytes()) {
            bytes[at] ^= 1;
            return std::fs::write(&path, bytes).unwrap();
        }
    }
    panic!("{value:?} is in no file");
}

#[test]
fn moved_member_is_reached_after_admin_address() {
    if !can_change_members("moved_member_is_reached_after_admin_address") {
        return;
    }
    let mut cluster = Cluster::start();
    let remaining_member = cluster.leader();
    let moved_member = remaining_member % 3 + 1;
    cluster.terminate(moved_member);
    cluster.query::<String>(remaining_member, &["SET", "k", "v"]).unwrap();
    cluster.relocate(moved_member);
    cluster.start_member(moved_member);
    let address = format!("127.0.0.1:{}", cluster.peer_port(moved_member));
    cluster.admin(remaining_member, &["address", &moved_member.to_string(), &address]).unwrap();
    let seen = || cluster.query::<String>(moved_member, &["GET", "k"]).ok();
    assert_eq!(wait_for("the peers to connect to the new address", seen), "v");
    let members = cluster.admin(moved_member, &["members"]).unwrap();
    assert!(members.lines().any(|line| line.ends_with(&address) || line.contains(&format!("at {address},"))));
}

#[test]
fn remove_voter_needed_for_quorum_requires_force() {
    if !can_change_members("remove_voter_needed_for_quorum_requires_force") {
        return;
    }
    let mut cluster = Cluster::start_with(&["--election-timeout-ms", "1000"]);
    let leader = cluster.leader();
    let (killed, needed) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.kill(killed);
    let id = needed.to_string();
    let refused = cluster.admin(leader, &["remove", &id]).unwrap_err();
    let remedy = format!("ADMIN REMOVE {id} FORCE, or kv admin remove {id} --force");
    assert!(
        refused.contains(&format!("node {killed} does not answer")) && refused.contains(&remedy),
        "{refused}"
    );
    let listed = cluster.admin(leader, &["members"]).unwrap();
    assert!(listed.contains(&format!("node {id}: voter")), "{listed}");
    let mut forced = cluster.admin_client(leader).args(["remove", &id, "--force"]).spawn().unwrap();
    // Nothing commits until the killed member is back.
    cluster.start_member(killed);
    forced.wait().unwrap();
    wait_for("the member to be gone", || {
        cluster.admin(leader, &["members"]).ok().filter(|members| !members.contains(&format!("node {id}:")))
    });
}

#[test]
fn admin_snapshot_snapshots_only_contacted_member() {
    let cluster = Cluster::start();
    // A snapshot file is named after its last index.
    let newest = |id: u64| {
        let files = std::fs::read_dir(cluster.data(id).join("snapshots")).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names.filter_map(|name| u64::from_str_radix(name.strip_suffix(".snap")?, 16).ok()).max()
    };
    cluster.query::<String>(2, &["SET", "k", "v"]).unwrap();
    // The snapshot at index 0 is the initial state.
    let first = wait_for("the first snapshot with entries in it", || newest(2).filter(|entry| *entry > 0));
    cluster.query::<String>(2, &["SET", "k", "v"]).unwrap();
    let output = cluster.admin(1, &["snapshot"]).unwrap();
    let upto = output.strip_prefix("the snapshot holds everything up to entry ").expect(&output);
    assert!(upto.starts_with(&newest(1).unwrap().to_string()), "{output}");
    assert_eq!(newest(2), Some(first), "only the contacted member takes a snapshot");
}

#[test]
fn admin_invalid_request_error_names_remedy() {
    let cluster = Cluster::start();
    let refused = |words: &[&str]| cluster.admin(1, words).unwrap_err();
    assert!(refused(&["add", "4", "nowhere"]).contains("it has no port; write nowhere:PORT"));
    let unreachable =
        crate::processes::kv().args(["admin", "--endpoint", "127.0.0.1:1", "members"]).output().unwrap();
    let output = String::from_utf8_lossy(&unreachable.stderr).into_owned();
    assert!(output.contains("give the client address of a running member with --endpoint"), "{output}");
    let usage = cluster.query::<String>(1, &["ADMIN", "NONSENSE"]).unwrap_err().to_string();
    assert!(usage.contains("ADMIN MEMBERS, STATUS, ADD id host:port"), "{usage}");
    let members_reply = cluster.query::<String>(1, &["ADMIN", "MEMBERS"]).unwrap();
    assert_eq!(members_reply.lines().count(), 3, "{members_reply}");
    let leaders = usize::from(selected::capabilities().leader);
    assert_eq!(members_reply.matches(", leads").count(), leaders, "{members_reply}");
    if can_change_members("admin_invalid_request_error_names_remedy, of members") {
        assert!(refused(&["promote", "9"]).contains("node 9 is no member; add it first"));
        let leader = cluster.leader();
        cluster.admin(1, &["transfer", &(leader % 3 + 1).to_string()]).unwrap();
        wait_for("another leader", || (cluster.leader() != leader).then_some(()));
    }
}
