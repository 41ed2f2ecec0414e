//! Members that lose their volumes, and rejoin with `--rejoin-if-empty`.

use std::fs;

use quorate_tests::files::write_private;
use quorate_tests::process::RERUN;
use quorate_tests::wait::eventually_blocking;

use crate::discovery::machines::Machines;

/// The way in which the machines 0 to 2 find each other.
#[derive(Clone, Copy)]
enum Mode {
    List,
    Seeds,
}

fn start(machines: &mut Machines, mode: Mode, at: u64) {
    match mode {
        Mode::List => {
            let peers = machines.address_list(0..3, "peer");
            machines.start_plain(at, &["--id", &at.to_string(), "--peer", &peers]);
        }
        Mode::Seeds => {
            let name = format!("localhost:{}", machines.port(at, "peer"));
            machines.start(at, &["--voters", "3", "--peer-advertise", &name]);
        }
    }
}

/// Starts a new cluster with a secret, and writes a key.
fn new_cluster(mode: Mode) -> Machines {
    let mut machines = Machines::new();
    write_private(machines.path("secret"), "0123456789abcdef".repeat(4));
    machines.add_options(&["--rejoin-if-empty", "--secret-file", "{dir}/secret"]);
    (0..3).for_each(|at| start(&mut machines, mode, at));
    (0..3).for_each(|at| machines.write(at));
    machines
}

fn start_empty(machines: &mut Machines, mode: Mode, at: u64) {
    machines.kill(at);
    fs::remove_dir_all(machines.data(at)).unwrap();
    start(machines, mode, at);
}

fn every_member_is_emptied_in_turn(mode: Mode) {
    let mut machines = new_cluster(mode);
    for at in 0..3 {
        start_empty(&mut machines, mode, at);
        machines.write((at + 1) % 3);
        if at == 1 {
            machines.process(at).wait_for_log("asks to be readmitted");
            start_empty(&mut machines, mode, at);
        } else if at == 2 {
            machines.process(at).wait_for_log("asks to be readmitted");
            machines.kill(at);
            start(&mut machines, mode, at);
        }
        // The node serves reads only after its demotion.
        machines.assert_has_all_keys(at);
        // While the promotion is joint, the cluster still needs both other voters.
        eventually_blocking("the promotion to end", || {
            let members = machines.members(at)?;
            let is_settled = members.matches(": voter").count() == 3 && !members.contains("coming");
            is_settled.then_some(())
        });
    }
    machines.kill(0);
    machines.write(1);
    machines.assert_has_all_keys(2);
}

#[test]
fn listed_members_emptied_in_turn_lose_no_write() {
    every_member_is_emptied_in_turn(Mode::List);
}

#[test]
fn discovered_members_emptied_in_turn_lose_no_write() {
    every_member_is_emptied_in_turn(Mode::Seeds);
}

#[test]
fn emptied_majority_waits_until_a_volume_returns() {
    for (mode, reason) in [
        (Mode::List, "asks to be readmitted"),
        (Mode::Seeds, "has no leader"),
    ] {
        let mut machines = new_cluster(mode);
        let volume = machines.path("volume");
        (0..2).for_each(|at| machines.kill(at));
        fs::rename(machines.data(0), &volume).unwrap();
        fs::remove_dir_all(machines.data(1)).unwrap();
        (0..2).for_each(|at| start(&mut machines, mode, at));
        (0..2).for_each(|at| _ = machines.process(at).wait_for_log(reason));
        assert!(machines.query::<usize>(2, &["DBSIZE"]).is_err());
        for at in 0..2 {
            machines.wait_for_page(at, "/ready", "HTTP/1.1 503 ");
        }

        machines.kill(0);
        fs::remove_dir_all(machines.data(0)).unwrap();
        fs::rename(&volume, machines.data(0)).unwrap();
        start(&mut machines, mode, 0);
        machines.assert_has_all_keys(1);
        machines.wait_for_members(1, 3, 0);
    }
}

/// Nothing links the machine to its former node, so it joins as a new member.
#[test]
fn machine_emptied_at_new_address_replaces_its_former_node() {
    let mut machines = Machines::new();
    let options = &["--rejoin-if-empty", "--replace-after", "10"];
    machines.start_three(options);
    let former = machines.address(2, "peer");
    machines.kill(2);
    fs::remove_dir_all(machines.data(2)).unwrap();
    machines.change_port(2, "peer");
    machines.start(2, options);
    eventually_blocking("the former node to be replaced", || {
        (!machines.members(0)?.contains(&former)).then_some(())
    });
    machines.wait_for_members(0, 3, 0);
    machines.assert_has_all_keys(2);
}

#[test]
fn remove_without_quorum_names_lost_majority() {
    let mut machines = Machines::new();
    machines.start_three(&[]);
    (1..3).for_each(|at| machines.kill(at));
    RERUN.until_blocking("the cause", || {
        let output = machines.quorate(0, &["remove", "2"]);
        output.contains("2 of the 3 voters cannot be reached") && output.contains("recover`")
    });
}
