//! Tests with hosts that serve several groups on a single port each.

use quorate::client::{ClientAccess, Permission, Remote, Secret};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::host::SharedFileLog;
use quorate::{Client, ClientListener, Error, Host, Node, Raft, Tcp};
use quorate_tests::ClusterSetup;
use quorate_tests::sum::Sum;
use quorate_tests::wait::eventually;
use serde_json::{Value, from_str, json};
use tokio::net::TcpListener;

use crate::json::{json_error, json_output};
use crate::{SECRET, cluster, endpoints, quorate, run_until};

struct Machine {
    host: Host<Raft>,
    listener: ClientListener,
    /// The host's replicas of the groups 0, 7 and 8.
    replicas: Vec<Node<Sum>>,
}

fn setup() -> ClusterSetup<Raft, SharedFileLog, Tcp> {
    ClusterSetup::new("counters", 1..=3)
        .for_hosts_on_files()
        .on_tcp()
}

/// Starts three hosts, and returns them with their endpoints. Each group's sum starts at the
/// group's number.
async fn machines(setup: &ClusterSetup<Raft, SharedFileLog, Tcp>) -> (Vec<Machine>, String) {
    let mut machines = Vec::new();
    for id in 1..=3 {
        let host = setup.start_host(id);
        let access =
            ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
        let access = access.anonymous(Permission::Write);
        let listener = ClientListenerConfig::default()
            .serve_host(
                TcpListener::bind("127.0.0.1:0").await.unwrap(),
                &host,
                access,
            )
            .unwrap();
        let replicas = [0, 7, 8].map(|group| {
            host.group(group, [1, 2, 3], Sum::default())
                .start()
                .unwrap()
        });
        replicas
            .iter()
            .for_each(|node| listener.add_group(node.clone()).unwrap());
        machines.push(Machine {
            host,
            listener,
            replicas: replicas.into(),
        });
    }
    for group in [0, 7, 8] {
        assert_eq!(
            client(&machines, group, ClientConfig::default())
                .execute(&group.into())
                .await,
            Ok(group.into())
        );
    }
    let endpoints = addresses(&machines)
        .into_iter()
        .map(|(_, address)| address)
        .collect::<Vec<_>>()
        .join(",");
    (machines, endpoints)
}

fn addresses(machines: &[Machine]) -> Vec<(u64, String)> {
    machines
        .iter()
        .map(|it| (it.host.id().0, it.listener.local_addr().to_string()))
        .collect()
}

fn client(machines: &[Machine], group: u32, config: ClientConfig) -> Client<Sum> {
    Client::of_group("counters", group, addresses(machines), config)
}

#[tokio::test]
async fn clients_reach_named_group_while_groups_are_added_and_removed() {
    let setup = setup();
    let (machines, endpoints) = machines(&setup).await;
    let default_group_client = Client::<Sum>::with_config(
        Remote::members("counters", addresses(&machines)),
        ClientConfig::default(),
    );
    assert_eq!(
        default_group_client.execute(&100).await,
        Ok(100),
        "a client that names no group uses group 0"
    );
    let secret = Secret::new(SECRET).unwrap();
    let members = Remote::members_of_group("counters", 7, addresses(&machines), secret);
    let group_7_client = Client::<Sum>::with_config(members, ClientConfig::default());
    assert_eq!(group_7_client.execute(&1).await, Ok(8));

    // Removing a group also affects open connections.
    let first = Remote::new("counters", addresses(&machines)[0].1.clone()).in_group(7);
    let ask = async || {
        let request = quorate::client::ClientRequest::Query {
            level: group_7_client.own_writes(),
            query: Vec::new().into(),
        };
        quorate::client::Endpoint::ask(&first, request).await
    };
    ask().await.unwrap();
    assert!(machines[0].listener.remove_group(7) && !machines[0].listener.remove_group(7));
    eventually("the refusal", async || {
        ask()
            .await
            .is_err_and(|error| error.to_string().contains("it does not serve group 7"))
    })
    .await;
    assert_eq!(
        group_7_client.execute(&1).await,
        Ok(9),
        "the other hosts serve group 7"
    );
    machines[0]
        .listener
        .add_group(machines[0].replicas[1].clone())
        .unwrap();
    run_until(
        &addresses(&machines)[0].1,
        "--group 7 members",
        "Group 7:\nNODE",
    )
    .await;

    let foreign = machines[0]
        .listener
        .add_group(machines[1].replicas[1].clone());
    assert!(
        matches!(&foreign, Err(Error::Refused { reason }) if reason.contains("not to node 2")),
        "{foreign:?}"
    );
    assert_eq!(
        json_error(&endpoints, "--group 9 members", "it does not serve group 9").await,
        (1, false)
    );
}

#[tokio::test]
async fn group_option_affects_and_names_only_that_group() {
    let setup = setup();
    let (machines, endpoints) = machines(&setup).await;
    let (code, status) = run_until(&endpoints, "status --group 7", "No problems.").await;
    assert!(
        code == 0 && status.starts_with("Group 7: Node "),
        "{status}"
    );
    assert!(status.contains("\nEngine raft\n"), "{status}");
    let (_, status) = run_until(&endpoints, "status -g 7 --json", "\"status\"").await;
    assert!(status.matches("\"group\":7").count() >= 3, "{status}");

    let backup = format!("backup {}", setup.directory("backup").display());
    let (_, output) = run_until(
        &endpoints,
        &format!("--group 8 {backup}"),
        "backup of group 8 of cluster counters",
    )
    .await;
    assert!(output.starts_with("Group 8: "), "{output}");
    let written = json_output(
        &endpoints,
        &format!("--group 8 {backup} --overwrite --local"),
    )
    .await;
    assert!(
        written["group"] == 8
            && json_output("", &format!("--group 7 {backup} --check")).await["group"].is_null()
    );
    assert_eq!(
        json_error(&endpoints, "--group 8 restore nothing", "leave out --group").await,
        (1, false)
    );
    assert_eq!(
        json_output(&endpoints, "--group 8 snapshot").await["group"],
        8
    );
    assert_eq!(
        machines[0]
            .replicas
            .iter()
            .map(|it| it.status().snapshot.0 > 0)
            .collect::<Vec<_>>()[..2],
        [false; 2]
    );

    machines[2].host.shutdown().await;
    let (_, done) = run_until(&endpoints, "--group 7 remove 3 --yes --json", "\"done\"").await;
    let expected = json!({ "done": "Node 3 is no longer a member. Remove its replica from its host.", "group": 7 });
    assert_eq!(from_str::<Value>(&done).unwrap(), expected);
    for (group, count) in [(7, 2), (8, 3)] {
        let (_, members) = run_until(
            &endpoints,
            &format!("--group {group} members --json"),
            "votes",
        )
        .await;
        assert_eq!(
            members.matches(&format!("\"group\":{group}")).count(),
            count,
            "{members}"
        );
    }
    assert!(
        !run_until(&endpoints, "--group 8 status", "Node 3 has stopped")
            .await
            .1
            .contains("remove 3")
    );
    machines[2].listener.remove_group(8);
    // A remedy without `--group` would change group 0.
    run_until(&endpoints, "--group 8 status", "quorate --group 8 remove 3").await;
}

#[tokio::test]
async fn groups_command_lists_groups_of_all_hosts() {
    let setup = setup();
    let (machines, hosts) = machines(&setup).await;
    assert!(machines.iter().all(|it| it.listener.remove_group(0)));
    machines[1].replicas[2].shutdown().await;
    machines[2].listener.remove_group(8);
    machines[2].host.remove(8).await.unwrap();
    let (code, output) = run_until(&format!("{hosts},127.0.0.1:1"), "groups", "leader").await;
    let rows: Vec<Vec<&str>> = output
        .lines()
        .map(|line| {
            line.split("  ")
                .map(str::trim)
                .filter(|it| !it.is_empty())
                .collect()
        })
        .collect();
    assert_eq!(
        (code, rows[0].join(",")),
        (0, format!("GROUP,{hosts},LEADER,TERM,APPLIED"))
    );
    assert_eq!(
        rows[1],
        ["0", "not served", "not served", "not served", "-", "-", "-"]
    );
    assert_eq!(
        (rows[2][0], rows[3][0], &rows[3][2..4]),
        ("7", "8", &["stopped", "-"][..]),
        "{output}"
    );
    assert!(rows[5][0].contains("127.0.0.1:1"), "{output}");
    let listed = json_output(&hosts, "groups").await;
    assert_eq!(
        (&listed[2]["groups"][1]["group"], &listed[2]["groups"][2]),
        (&json!(7), &Value::Null)
    );
    assert!(
        quorate(&hosts, "status")
            .await
            .1
            .contains("it does not serve group 0")
    );
    assert_eq!(quorate("127.0.0.1:1", "groups").await.0, 1);

    let nodes = cluster().await;
    let listed = json_output(&endpoints(&nodes[..1]), "groups").await;
    assert_eq!(
        listed[0]["groups"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| &it["group"])
            .collect::<Vec<_>>(),
        [0]
    );
}

#[tokio::test]
async fn log_export_selects_group_and_reports_errors_as_json() {
    let setup = setup();
    let host = setup.start_host(1);
    host.group(7, [1], Sum::default())
        .start()
        .unwrap()
        .propose(7)
        .await
        .unwrap();
    let path = setup.directory(1).display().to_string();
    assert_eq!(
        json_error(
            "",
            &format!("log export {path}"),
            "in use by another process"
        )
        .await,
        (2, false)
    );
    host.shutdown().await;
    for arguments in [
        format!("--group 7 log export {path}"),
        format!("log export {path} --group 7"),
    ] {
        let (code, entries) = quorate("", &arguments).await;
        assert!(
            code == 0 && entries.contains("\"kind\":\"Commands\""),
            "{entries}"
        );
    }
    assert_eq!(
        quorate("", &format!("log export {path}")).await,
        (0, String::new())
    );
    assert_eq!(
        json_error(
            "",
            &format!("--group 9 log export {path}"),
            "this group has no log"
        )
        .await,
        (2, false)
    );
}
