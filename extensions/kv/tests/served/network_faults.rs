//! The diagnosis of lost packets between members, which run in network namespaces.

use std::io::ErrorKind;

use quorate_network::{Link, Network};
use quorate_tests::browser::Browser;
use quorate_tests::process::run_to_end;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::programs::operator_tool;

use crate::health::OBSERVED;
use crate::processes::{KvCluster, MEMBERS};

const TEST: &str = "cut_link_isolation_and_crash_have_different_diagnoses";

#[test]
fn cut_link_isolation_and_crash_have_different_diagnoses() {
    // Host 0 is the operator's machine.
    let network = match Network::new(MEMBERS.len() + 1) {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            return println!("skipped: {TEST}: {error}");
        }
        network => network.unwrap(),
    };
    // Cargo may have to build the program, which needs the network of this machine.
    operator_tool();
    network.run_on(0, || check_diagnoses(&network)).unwrap();
}

fn check_diagnoses(network: &Network) {
    let hosts = MEMBERS.map(|id| (id, network.address(id as usize).into()));
    let mut cluster = KvCluster::unstarted_on(ProcessCluster::in_namespaces(hosts), &OBSERVED);
    cluster.write_file("operator", "the secret of members and operators");
    cluster.add_options(&[
        "--secret-file",
        "operator",
        "--client-admin-secret-file",
        "operator",
    ]);
    cluster.add_options(&["--plaintext-passwords"]);
    cluster = cluster.with_password("sesame");
    for id in MEMBERS {
        network
            .run_on(id as usize, || cluster.start_member(id))
            .unwrap();
    }
    cluster.wait_until_healthy(1);

    network.set_between(2, 3, Link::CUT);
    let problem = "Nodes 2 and 3 both run, but do not reach each other";
    let status = cluster.wait_for_problem(1, "broken_link", problem);
    assert!(
        !status.contains("quorate remove") && status.contains("Failures tolerated: 0"),
        "{status}"
    );
    assert_eq!(
        run_to_end(cluster.operator(1).args(["wait", "1", "--timeout", "1s"]))
            .status
            .code(),
        Some(1)
    );
    assert_page_fits(
        &format!("http://operator:sesame@{}/", cluster.address(1, "page")),
        "do not reach each other",
    );

    network.set_between(1, 3, Link::CUT);
    let status = cluster.wait_for_problem(
        1,
        "member_unreachable",
        "Node 3 runs, but has no working connection",
    );
    assert!(!status.contains("quorate remove"), "{status}");
    network.set_all(Link::default());
    cluster.wait_until_healthy(1);

    cluster.kill(3);
    let row = format!("{} unreachable", cluster.address(3, "peer"));
    let status = cluster.wait_for_problem(1, "member_unreachable", &row);
    assert!(status.contains("quorate remove 3"), "{status}");
}

/// Checks in a browser that the page shows `problem` and each member's version and free space, at
/// the widths of a desktop and of a phone.
fn assert_page_fits(url: &str, problem: &str) {
    let Some(mut browser) = Browser::start(TEST) else {
        return;
    };
    browser.open(url);
    for width in [1000, 375] {
        browser.resize(width, "light");
        browser.wait_for(&format!(
            "document.body?.innerText.includes({problem:?}) === true"
        ));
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
        let is_port_split =
            "[...document.querySelectorAll('.port')].some(port => port.offsetHeight > 30)";
        assert_eq!(browser.value(is_port_split), false, "at {width} px");
        browser.screenshot(&format!("broken-link-{width}"));
    }
}
