//! Members come and go by the commands of docs/membership.md, while clients write and read.

use std::path::Path;
use std::thread::scope;
use std::time::{Duration, Instant};

use crate::load::Load;
use crate::processes::{Cluster, MEMBERS, wait_for};
use tests::engines::Needs;
use tests::selected;

const CLIENTS: u64 = 4;
/// The longest election timeout of these members. Long, so that no election is caused by a busy machine, and an unexpected one is noticed.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether the engine can take this test, or this part of one.
fn can_change_members(test: &str) -> bool {
    selected::can_take(&format!("replacement::{test}"), Needs::MembershipChange)
}

#[test]
fn all_three_members_are_replaced_under_load_and_nothing_is_lost() {
    if !can_change_members("all_three_members_are_replaced_under_load_and_nothing_is_lost") {
        return;
    }
    let timeout = ELECTION_TIMEOUT.as_millis().to_string();
    let mut cluster = Cluster::start_with(&["--election-timeout-ms", &timeout]);
    let load = Load::on(MEMBERS.map(|id| cluster.client_port(id)).to_vec());
    let load = &load;
    scope(|threads| {
        let client = |id| threads.spawn(move || load.run(id));
        let clients: Vec<_> = (0..CLIENTS).map(client).collect();
        load.goes_on();
        for (old, new) in [(1, 4), (2, 5), (3, 6)] {
            replace(&mut cluster, load, old, new);
        }
        load.stop();
        clients.into_iter().for_each(|client| client.join().expect("no client panics"));
    });
    load.assert_linearizable();
    let (pause, count) = (load.longest_pause(), load.answered());
    println!("{count} writes answered, none later than {} ms after the one before", pause.as_millis());
    assert!(pause < 2 * ELECTION_TIMEOUT, "writes stalled for {pause:?}, two election timeouts and more");
    let members = cluster.admin(5, &["members"]).unwrap();
    let listed: Vec<&str> = members.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(listed, ["node 4", "node 5", "node 6"], "{members}");
    assert_eq!(members.matches(": voter").count(), 3, "{members}");
}

/// Adds one, lets it catch up and vote, and removes another, which is stopped then.
fn replace(cluster: &mut Cluster, load: &Load, old: u64, new: u64) {
    let stays = new - 1;
    let begun = Instant::now();
    cluster.start_joining(new, &(old..new).collect::<Vec<_>>());
    cluster.add_voter(stays, new);
    load.ask_also(cluster.client_port(new));
    load.goes_on();
    load.ask_no_longer(cluster.client_port(old));
    cluster.admin(new, &["remove", &old.to_string()]).unwrap();
    cluster.terminate(old);
    load.goes_on();
    println!("node {new} took the place of node {old} within {} ms", begun.elapsed().as_millis());
}

#[test]
fn a_wiped_member_reports_it_and_returns_once_it_is_added_again() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let (wiped, stays) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.ask::<String>(stays, &["SET", "k", "v"]).unwrap();
    cluster.kill(wiped);
    std::fs::remove_dir_all(cluster.data(wiped)).unwrap();
    cluster.start_member(wiped);
    let told = format!("refused: node {wiped} is known by another disk");
    wait_for("the member to learn of it", || {
        cluster.admin(wiped, &["status"]).ok().filter(|status| status.contains(&told))
    });
    if !can_change_members("a_wiped_member_reports_it_and_returns_once_it_is_added_again, its return") {
        let refused = cluster.admin(stays, &["remove", &wiped.to_string()]).unwrap_err();
        assert!(refused.contains("does not support a change of membership"), "{refused}");
        return;
    }
    cluster.admin(stays, &["remove", &wiped.to_string()]).unwrap();
    cluster.add_voter(stays, wiped);
    let status = wait_for("the member to be one again", || {
        cluster.admin(wiped, &["status"]).ok().filter(|status| !status.contains("refused:"))
    });
    assert!(status.contains(&format!("node {wiped}: voter")), "{status}");
    assert_eq!(cluster.ask::<String>(wiped, &["GET", "k"]).unwrap(), "v");
}

/// A disk is damaged, and no operator repairs the machine.
#[test]
fn a_member_whose_log_is_damaged_comes_back_by_itself() {
    if !can_change_members("a_member_whose_log_is_damaged_comes_back_by_itself") {
        return;
    }
    let mut cluster = Cluster::start_with(&["--rejoin-if-damaged"]);
    let leader = cluster.leader();
    let (damaged, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let value = "a value that is found in a file";
    cluster.ask::<String>(damaged, &["SET", "k", value]).unwrap();
    // The disk it votes by. None while members change: the others may still decide without it then.
    let disk = |cluster: &Cluster| {
        let members = cluster.admin(leader, &["members"]).ok()?;
        let change = ["coming", "leaving", "learner"].iter().any(|word| members.contains(word));
        let line = members.lines().find(|line| line.starts_with(&format!("node {damaged}: voter")))?;
        line.split_once("disk ").filter(|_| !change).map(|(_, disk)| disk.to_owned())
    };
    let before = wait_for("the disks to be known", || disk(&cluster));
    cluster.terminate(damaged);
    flip_a_bit_of(value, &cluster.data(damaged));
    cluster.start_member(damaged);
    wait_for("it to vote, from another disk", || disk(&cluster).filter(|disk| *disk != before));
    // With the third one gone, its vote and its disk count.
    cluster.kill(other);
    wait_for("the two to decide", || cluster.ask::<String>(leader, &["SET", "l", "w"]).ok());
    assert_eq!(
        cluster.ask::<(String, String)>(damaged, &["MGET", "k", "l"]).unwrap(),
        (value.into(), "w".into())
    );
}

fn flip_a_bit_of(value: &str, folder: &Path) {
    for path in
        std::fs::read_dir(folder).unwrap().map(|item| item.unwrap().path()).filter(|path| path.is_file())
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
fn a_member_that_moves_is_found_where_the_operator_says() {
    if !can_change_members("a_member_that_moves_is_found_where_the_operator_says") {
        return;
    }
    let mut cluster = Cluster::start();
    let stays = cluster.leader();
    let moves = stays % 3 + 1;
    cluster.terminate(moves);
    cluster.ask::<String>(stays, &["SET", "k", "v"]).unwrap();
    cluster.relocate(moves);
    cluster.start_member(moves);
    let address = format!("127.0.0.1:{}", cluster.peer_port(moves));
    cluster.admin(stays, &["address", &moves.to_string(), &address]).unwrap();
    let seen = || cluster.ask::<String>(moves, &["GET", "k"]).ok();
    assert_eq!(wait_for("the others to call where it is", seen), "v");
    let members = cluster.admin(moves, &["members"]).unwrap();
    assert!(members.lines().any(|line| line.ends_with(&address) || line.contains(&format!("at {address},"))));
}

#[test]
fn who_is_needed_for_a_majority_is_removed_by_force_alone() {
    if !can_change_members("who_is_needed_for_a_majority_is_removed_by_force_alone") {
        return;
    }
    let mut cluster = Cluster::start_with(&["--election-timeout-ms", "1000"]);
    let leader = cluster.leader();
    let (silent, needed) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.kill(silent);
    let id = needed.to_string();
    let refused = cluster.admin(leader, &["remove", &id]).unwrap_err();
    let named = format!("ADMIN REMOVE {id} FORCE, or kv admin remove {id} --force");
    assert!(
        refused.contains(&format!("node {silent} does not answer")) && refused.contains(&named),
        "{refused}"
    );
    let listed = cluster.admin(leader, &["members"]).unwrap();
    assert!(listed.contains(&format!("node {id}: voter")), "{listed}");
    let mut forced = cluster.admin_client(leader).args(["remove", &id, "--force"]).spawn().unwrap();
    // Nothing is decided until the other is back.
    cluster.start_member(silent);
    forced.wait().unwrap();
    wait_for("the member to be gone", || {
        cluster.admin(leader, &["members"]).ok().filter(|members| !members.contains(&format!("node {id}:")))
    });
}

#[test]
fn a_member_takes_a_snapshot_when_the_operator_says() {
    let cluster = Cluster::start();
    // The newest snapshot is named after the last entry in it.
    let newest = |id: u64| {
        let files = std::fs::read_dir(cluster.data(id).join("snapshots")).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names.filter_map(|name| u64::from_str_radix(name.strip_suffix(".snap")?, 16).ok()).max()
    };
    cluster.ask::<String>(2, &["SET", "k", "v"]).unwrap();
    // That of entry 0 is the state that the cluster began with.
    let first = wait_for("the first snapshot with entries in it", || newest(2).filter(|entry| *entry > 0));
    cluster.ask::<String>(2, &["SET", "k", "v"]).unwrap();
    let said = cluster.admin(1, &["snapshot"]).unwrap();
    let upto = said.strip_prefix("the snapshot holds everything up to entry ").expect(&said);
    assert!(upto.starts_with(&newest(1).unwrap().to_string()), "{said}");
    assert_eq!(newest(2), Some(first), "only the member that is asked takes one");
}

#[test]
fn what_an_operator_gets_wrong_is_answered_with_what_to_do() {
    let cluster = Cluster::start();
    let refused = |words: &[&str]| cluster.admin(1, words).unwrap_err();
    assert!(refused(&["add", "4", "nowhere"]).contains("such as 10.0.0.4:7000"));
    let nobody =
        crate::processes::kv().args(["admin", "--endpoint", "127.0.0.1:1", "members"]).output().unwrap();
    let said = String::from_utf8_lossy(&nobody.stderr).into_owned();
    assert!(said.contains("name with --endpoint where a member that runs serves its clients"), "{said}");
    let usage = cluster.ask::<String>(1, &["ADMIN", "NONSENSE"]).unwrap_err().to_string();
    assert!(usage.contains("ADMIN MEMBERS, STATUS, ADD id host:port"), "{usage}");
    let inside = cluster.ask::<String>(1, &["ADMIN", "MEMBERS"]).unwrap();
    assert_eq!(inside.lines().count(), 3, "{inside}");
    let leaders = usize::from(selected::capabilities().leader);
    assert_eq!(inside.matches(", leads").count(), leaders, "{inside}");
    if can_change_members("what_an_operator_gets_wrong_is_answered_with_what_to_do, of members") {
        assert!(refused(&["promote", "9"]).contains("node 9 is no member; add it first"));
        let leader = cluster.leader();
        cluster.admin(1, &["transfer", &(leader % 3 + 1).to_string()]).unwrap();
        wait_for("another leader", || (cluster.leader() != leader).then_some(()));
    }
}
