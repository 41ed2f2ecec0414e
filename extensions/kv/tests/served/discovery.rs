//! Discovery by gossip: machines with the same options form a cluster.

pub(crate) mod machines;
mod restore;
mod voters;

use quorate_tests::process::{RERUN, output_of};
use quorate_tests::wait::eventually_blocking;

use crate::processes::kv;
use machines::Machines;

#[test]
fn discovery_bootstraps_follows_move_and_replaces_dead_member() {
    let mut machines = Machines::new();
    let options = &["--replace-after", "10", "--follow-moves"];
    machines.start_three(options);
    machines.start(3, options);
    machines.wait_for_members(1, 3, 1);

    // The first machine restarts on another port. No member is given the new address.
    machines.kill(0);
    machines.change_port(0, "peer");
    machines.start(0, options);
    let moved = machines.address(0, "peer");
    eventually_blocking("the members to learn the new address", || {
        machines.members(1)?.contains(&moved).then_some(())
    });
    machines.write(1);

    machines.kill(2);
    let dead = machines.address(2, "peer");
    machines.wait_for_page(1, "/metrics", "state=\"suspected\"} 1");
    eventually_blocking("the dead member to be replaced", || {
        machines.write(1);
        let members = machines.members(1)?;
        (!members.contains(&dead) && !members.contains("learner")).then_some(())
    });
    machines.assert_has_all_keys(3);
    let warnings = [0, 1]
        .map(|at| machines.page(at, "/status.json").unwrap())
        .concat();
    assert!(
        warnings.contains("is suspected to be dead") && warnings.contains("has been dead for"),
        "{warnings}"
    );
}

#[test]
fn waiting_machine_is_healthy_and_says_what_it_waits_for() {
    let mut machines = Machines::new();
    machines.start(0, &[]);
    let ready = machines.wait_for_page(0, "/ready", "1 of 3 expected machines");
    let silent = machines.address(2, "peer");
    assert!(
        ready.starts_with("HTTP/1.1 503 ") && ready.contains(&silent),
        "{ready}"
    );
    machines.process(0).signal("-HUP");
    machines.process(0).wait_for_log("for UDP as well as TCP");
    for (path, part) in [
        ("/health", "\nok"),
        ("/", &*silent),
        ("/metrics", "\nquorate_discovery_machines{"),
    ] {
        let page = machines.page(0, path).unwrap();
        assert!(
            page.starts_with("HTTP/1.1 200 ") && page.contains(part),
            "{page}"
        );
    }
    RERUN.until_blocking("quorate status", || {
        machines.quorate(0, &["status"]).contains("1 of 3 expected")
    });

    machines.start(1, &[]);
    machines.wait_for_page(1, "/ready", "2 of 3 expected machines");
    machines.terminate(1);
    (1..3).for_each(|at| machines.start(at, &[]));
    machines.wait_until_healthy(0);
}

#[test]
fn waiting_machine_with_ipv6_seeds_and_ipv4_listener_names_remedy() {
    let mut machines = Machines::new();
    let seed = format!("[::1]:{}", machines.port(1, "peer"));
    machines.start_plain(0, &["--expect", "3", "--seeds", &seed]);
    machines.wait_for_page(0, "/ready", "listen for members on an IPv6 address");
}

#[test]
fn http_on_port_of_listen_fails_with_address_and_options() {
    let machines = Machines::new();
    let address = machines.address(0, "peer");
    let peer = machines.address(1, "peer");
    let mut command = kv();
    command
        .args([
            "node",
            "--seeds",
            &peer,
            "--expect",
            "3",
            "--peer-listen",
            &peer,
            "--data",
        ])
        .arg(machines.data(0));
    let error = output_of(command.args(["--listen", &address, "--http", &address])).unwrap_err();
    assert!(
        error.contains(&format!(
            "--http {address} and --listen {address} use the same port"
        )),
        "{error}"
    );
}
