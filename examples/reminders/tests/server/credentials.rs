//! The command `credentials` of a service.

use quorate_tests::process::output_of;
use quorate_tests::process_cluster::ProcessCluster;

use crate::cluster::PROGRAM;

/// Returns the flags that `output` lists for `audience`.
fn flags(output: &str, audience: &str) -> String {
    let (_, rest) = output.split_once(&format!("Flags of {audience}:")).unwrap();
    rest.split("\n\n").next().unwrap().replace('\\', "")
}

#[test]
fn printed_flags_give_each_client_its_permission() {
    let mut process = ProcessCluster::default();
    let run = |process: &ProcessCluster, words: &str| {
        output_of(&mut process.command_for(1, PROGRAM, words))
    };
    let first = run(&process, "credentials keys --node 1").unwrap();
    let mut serve = format!(
        "serve --id 1 --data data --peer 1={{host}}:{{peer}} --client-listen {{host}}:{{client}} {} {}",
        flags(&first, "every node"),
        flags(&first, "node 1")
    );
    let mut clients = vec![(flags(&first, "the commands of operators"), true)];
    for (name, may_administer) in [("read", false), ("write", false), ("admin", true)] {
        let words = format!("credentials keys --client {name} --permission {name}");
        let output = run(&process, &words).unwrap();
        serve += &flags(&output, "every node, for these clients");
        clients.push((
            flags(&output, &format!("the client {name}")),
            may_administer,
        ));
    }
    let mut serve = process.command_for(1, PROGRAM, &serve);
    process
        .launch(1, &mut serve)
        .wait_for_log(" serves members on ");
    let trust = flags(&first, "every client with TLS");
    for (identity, may_administer) in clients {
        let client = format!("--endpoint {{host}}:{{client}} {trust} {identity}");
        run(&process, &format!("members {client}")).unwrap();
        let snapshot = run(&process, &format!("snapshot {client}"));
        assert_eq!(snapshot.is_ok(), may_administer, "{identity}: {snapshot:?}");
    }
}
