//! The choice of the voters: replacing machines, changing the number of voters, and zones.

use quorate_tests::process::RERUN;
use quorate_tests::wait::eventually_blocking;

use super::machines::Machines;

#[test]
fn machines_replaced_as_by_autoscaler_keep_quorum() {
    let mut machines = Machines::new();
    machines.start_three(&["--leave-on-stop"]);
    // Seeds at which no machine runs any more would be reported as a problem.
    machines.seeds = machines.addresses(0..6, "peer");
    for old in 0..3 {
        machines.start(old + 3, &["--leave-on-stop", "--no-bootstrap"]);
        machines.wait_until_ready(old + 3);
        machines.terminate(old);
        machines.write(old + 3);
    }
    machines.wait_for_members(3, 3, 0);
    machines.wait_until_healthy(3);
    machines.wait_for_page(3, "/status.json", "\"failures_tolerated\":1");
    machines.kill(4);
    machines.assert_has_all_keys(5);
}

#[test]
fn rolling_restart_with_or_without_standby_keeps_members() {
    let mut machines = Machines::new();
    machines.start_three(&[]);
    for (standbys, options) in [
        (0, &["--leave-on-stop"][..]),
        (1, &[]),
        (1, &["--leave-on-stop"]),
    ] {
        for at in 0..3 {
            machines.terminate(at);
            machines.write((at + 1) % 3);
            machines.start(at, options);
            machines.wait_until_ready(at);
            machines.wait_for_members(at, 3, standbys);
        }
        if standbys == 0 {
            machines.start(3, &[]);
            machines.wait_until_ready(3);
        }
    }
    machines.assert_has_all_keys(3);
}

#[test]
fn voters_option_grows_cluster_to_five_and_shrinks_it() {
    let mut machines = Machines::new();
    machines.start_three(&["--voters", "3"]);
    (3..5).for_each(|at| machines.start(at, &["--voters", "5"]));
    machines.wait_for_members(0, 5, 0);
    machines.wait_for_problem_text(0, "discovery", "has the settings expect 3 and voters 5");
    for at in 3..5 {
        machines.terminate(at);
        machines.start(at, &["--voters", "3"]);
        machines.write(at);
    }
    machines.wait_for_members(0, 3, 2);
    machines.wait_until_healthy(0);
    machines.assert_has_all_keys(4);
}

#[test]
fn zone_majority_is_reported_until_third_zone_has_a_machine() {
    let mut machines = Machines::new();
    for (at, zone) in (0..).zip(["a", "a", "b"]) {
        machines.start(at, &["--zone", zone]);
    }
    machines.wait_for_problem_text(2, "zone_majority", "has a majority of the voters");
    machines.start(3, &["--zone", "c"]);
    machines.wait_until_healthy(2);
    (0..2).for_each(|at| machines.kill(at));
    machines.write(3);
}

#[test]
fn permanent_learner_in_its_own_zone_gets_no_vote() {
    let mut machines = Machines::new();
    machines.start(3, &["--voters", "3", "--zone", "far", "--learner"]);
    let options = &["--voters", "3", "--zone", "a"];
    (0..2).for_each(|at| machines.start(at, options));
    machines.wait_for_page(3, "/ready", "2 of 3 expected machines");
    machines.start(2, options);
    machines.write(3);
    // Each of these standbys takes a vote from zone "a", unless another learner has taken it.
    for (at, zone) in [(4, "b"), (5, "c")] {
        machines.start(at, &["--voters", "3", "--zone", zone]);
        let address = machines.address(at, "peer");
        eventually_blocking("the standby to vote", || {
            let members = machines.members(0)?;
            let mut lines = members.lines();
            (lines.any(|line| line.contains(&address) && line.contains("voter"))).then_some(())
        });
    }
    let row = format!("{} permanent learner far", machines.address(3, "peer"));
    RERUN.until_blocking("the status to show the learner", || {
        machines.quorate(0, &["status"]).contains(&row)
    });
}
