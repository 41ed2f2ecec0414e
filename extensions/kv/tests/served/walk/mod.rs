//! Walks through the operator's procedures with real processes in network namespaces, with TLS and secrets, while a client writes.

mod site;
mod writer;

use std::fs::{self, File};
use std::process::Stdio;

use quorate_network::Link;
use serde_json::Value;
use tests::authority::Authority;
use tests::browser::Browser;

use crate::processes::wait_for;
use crate::selected;
use site::{Site, on_site};
use writer::{Writer, assert_has};

/// Returns the arguments that start `machine` as the member with the same number, with this list of members.
fn listed(site: &Site<'_>, subcommand: &str, machine: usize, members: &[usize]) -> String {
    let peers: Vec<String> =
        members.iter().map(|member| format!("{member}={}", site.address(*member, 7000))).collect();
    format!("{subcommand} --id {machine} --peer {}", peers.join(","))
}

fn start_listed(site: &mut Site<'_>) -> Writer {
    for machine in [3, 1, 2] {
        site.start(machine, &listed(site, "node", machine, &[1, 2, 3]));
    }
    site.assert_healthy(1);
    Writer::start(site)
}

/// Restarts an initial member as the manual describes. Its new connections use the current credentials.
fn restart(site: &mut Site<'_>, machine: usize, writer: &Writer) {
    site.quorate(machine % 3 + 1, &format!("wait {machine} --timeout 20s"), "can be stopped");
    site.terminate(machine);
    writer.wait_for_progress();
    site.start(machine, &listed(site, "node", machine, &[1, 2, 3]));
}

fn can_change_members() -> bool {
    selected::capabilities().membership_change
}

/// Streams a backup to the file `backup`, and returns the keys that the backup must contain.
fn back_up(site: &Site<'_>, machine: usize, writer: &Writer) -> Vec<u64> {
    writer.wait_for_progress();
    let keys = writer.acknowledged();
    wait_for("the backup", || {
        let mut backup = site.command(machine, "backup -");
        backup.stdout(File::create(site.path("backup")).unwrap()).stderr(Stdio::inherit());
        backup.status().unwrap().success().then_some(())
    });
    keys
}

#[test]
fn walk_rotating_all_credentials_during_restarts_loses_no_write() {
    on_site(|mut site| {
        let writer = start_listed(&mut site);
        let (old, new) = ("the first secret of the members", "the second secret of the members");
        let (first, second) = (fs::read(site.path("ca.pem")).unwrap(), Authority::named("second authority"));
        let reloaded = "certificate for clients was read again";

        site.install("members", format!("{old}\naccept: {new}\n"));
        site.install("admin", "the first secret of operators\naccept: the second secret of operators\n");
        site.install("ca.pem", [first, second.pem()].concat());
        site.reload(reloaded);
        restart(&mut site, 1, &writer);

        site.install("members", format!("{new}\naccept: {old}\n"));
        site.install("operator", "the second secret of operators");
        (1..=3).for_each(|machine| site.issue(machine, &second));
        site.reload(reloaded);
        restart(&mut site, 2, &writer);

        site.install("members", new);
        site.install("admin", "the second secret of operators");
        site.install("ca.pem", second.pem());
        site.reload(reloaded);
        restart(&mut site, 3, &writer);
        site.assert_healthy(3);

        // A machine that has missed the rotation is refused, and no operator is told to remove it.
        site.terminate(3);
        site.install("members", old);
        site.start(3, &listed(&site, "node", 3, &[1, 2, 3]));
        assert!(!site.assert_shows(1, "handshake_refused", "different secrets").contains("quorate remove"));
        site.install("members", new);
        site.reload(reloaded);
        site.assert_healthy(1);
        let keys = writer.finish();
        (1..=3).for_each(|machine| assert_has(&site, machine, &keys));
    });
}

#[test]
fn walk_through_network_faults_shows_each_cause_and_loses_no_write() {
    on_site(|mut site| {
        let writer = start_listed(&mut site);
        site.network.set_between(2, 3, Link::CUT);
        let status =
            site.assert_shows(1, "broken_link", "Nodes 2 and 3 both run, but do not reach each other");
        assert!(!status.contains("quorate remove") && status.contains("Failures tolerated: 0"), "{status}");
        assert_eq!(site.command(1, "wait 1 --timeout 1s").status().unwrap().code(), Some(1));
        assert_page_fits(&site, "do not reach each other");

        site.network.set_between(1, 3, Link::CUT);
        let status = site.assert_shows(1, "member_unreachable", "Node 3 runs, but has no working connection");
        assert!(!status.contains("quorate remove"), "{status}");
        writer.wait_for_progress();
        site.network.set_all(Link::default());
        site.assert_healthy(1);

        site.kill(3);
        let status = site.assert_shows(1, "member_unreachable", "  unreachable");
        assert_eq!(status.contains("quorate remove 3"), can_change_members(), "{status}");
        site.start(3, &listed(&site, "node", 3, &[1, 2, 3]));
        site.assert_healthy(1);
        let keys = writer.finish();
        (1..=3).for_each(|machine| assert_has(&site, machine, &keys));
    });
}

/// Checks in a browser that the page of machine 1 shows `problem` and each member's version and free space, at desktop and phone width.
fn assert_page_fits(site: &Site<'_>, problem: &str) {
    let Some(mut browser) = Browser::start("walk_through_network_faults_shows_each_cause_and_loses_no_write")
    else {
        return;
    };
    browser.open(&site.page_url(1));
    for width in [1000, 375] {
        browser.resize(width, "light");
        browser.wait_for(&format!("document.body?.innerText.includes({problem:?}) === true"));
        for text in [env!("CARGO_PKG_VERSION"), " free"] {
            browser.wait_for(&format!(
                "document.getElementById('members').innerText.split({text:?}).length === 4"
            ));
        }
        assert_eq!(
            browser.value("document.documentElement.scrollWidth <= innerWidth"),
            true,
            "at {width} px"
        );
        let is_port_split = "[...document.querySelectorAll('.port')].some(port => port.offsetHeight > 30)";
        assert_eq!(browser.value(is_port_split), false, "at {width} px");
        browser.screenshot(&format!("broken-link-{width}"));
    }
}

#[test]
fn walk_replacing_a_member_and_losing_the_majority_loses_no_write() {
    on_site(|mut site| {
        let writer = start_listed(&mut site);
        if can_change_members() {
            site.start(4, &listed(&site, "join", 4, &[1, 2, 3]));
            site.quorate(1, &format!("add 4 {}", site.address(4, 7000)), "is a voter");
            site.quorate(1, "transfer 4", "Node 4 leads.");
            site.quorate(1, "remove 2 --yes", "no longer a member");
            site.terminate(2);
        }
        let backed_up = back_up(&site, 1, &writer);
        let keys = writer.finish();
        site.quorate(1, "wait --timeout 20s", "No problems.");
        site.running().into_iter().for_each(|machine| site.kill(machine));

        let survivor = site.data(1);
        let described: Value =
            serde_json::from_str(&site.quorate(1, &format!("recover {survivor} --json"), "store")).unwrap();
        site.cluster = "recovered";
        let (store, into) = (described["store"].as_str().unwrap(), site.data(1));
        let new = "--new-cluster recovered --initial-members 1";
        site.quorate(
            1,
            &format!("recover {survivor} {new} --into {into} --accept-loss-of {store}"),
            "recovered",
        );
        site.start(1, &listed(&site, "node", 1, &[1]));
        assert_has(&site, 1, &keys);
        site.kill(1);

        site.cluster = "restored";
        let new = format!("--new-cluster restored --initial-members 1 --into {}", site.data(1));
        site.quorate(1, &format!("restore backup {new}"), "restored");
        site.start(1, &listed(&site, "node", 1, &[1]));
        assert_has(&site, 1, &backed_up);
    });
}

#[test]
fn walk_through_life_of_discovered_cluster_loses_no_write() {
    on_site(|mut site| {
        let seeds: Vec<String> = (1..=3).map(|machine| site.address(machine, 7000)).collect();
        let node = format!("node --seeds {} --expect 3 --leave-on-stop", seeds.join(","));
        let wait_until_ready = |site: &Site<'_>, machine| {
            wait_for("/ready", || site.get(machine, "/ready").filter(|it| it.0 == 200))
        };
        site.start(1, &node);
        wait_for("the reason", || site.get(1, "/ready").filter(|it| it.0 == 503 && it.1.contains("1 of 3")));
        [2, 3].into_iter().for_each(|machine| site.start(machine, &node));
        site.assert_healthy(3);
        let writer = Writer::start(&site);
        for (new, old) in [(4, 1), (5, 2)].into_iter().filter(|_| can_change_members()) {
            site.start(new, &format!("{node} --no-bootstrap"));
            wait_until_ready(&site, new);
            site.terminate(old);
            writer.wait_for_progress();
        }
        site.assert_healthy(3);
        site.page(3, |page| {
            page["failures_tolerated"] == 1 && page["members"].as_array().unwrap().len() == 3
        });
        let backed_up = back_up(&site, 3, &writer);
        assert_has(&site, 3, &writer.finish());
        site.running().into_iter().for_each(|machine| site.kill(machine));

        // The restored machine starts last.
        site.cluster = "restored";
        let others: &[usize] = if can_change_members() { &[1, 2] } else { &[] };
        others.iter().for_each(|machine| site.start(*machine, &format!("{node} --no-bootstrap")));
        let new = format!("--new-cluster restored --initial-members 1 --into {}", site.data(3));
        site.quorate(3, &format!("restore backup {new}"), "restored");
        site.start(3, &format!("{node} --no-bootstrap"));
        for machine in site.running() {
            wait_until_ready(&site, machine);
            assert_has(&site, machine, &backed_up);
        }
    });
}
