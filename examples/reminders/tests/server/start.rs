//! The start and the stop of `serve` and `dev`.

use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use quorate_tests::ports::consecutive_ports;
use quorate_tests::process::{RERUN, output_of};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::{help, http};
use serde_json::Value;

use crate::cluster::{PROGRAM, RemindersCluster};

const ALONE: &str =
    "serve --id 1 --data {data} --peer 1={host}:{peer} --client-listen {host}:{client}";

#[test]
fn dev_after_restart_has_its_data() {
    let mut process = ProcessCluster::default();
    let client = consecutive_ports(9);
    let [gateway, page] = [client + 3, client + 6];
    let dev = format!("dev --client-port {client} --gateway-port {gateway} --http-port {page}");
    for expected in ["1", "2"] {
        let mut command = process.command_for(1, PROGRAM, &dev);
        process.launch(1, &mut command).wait_for_output("Ctrl-C");
        let mut call = process.command_for(1, PROGRAM, &format!("call -e {client}"));
        let id = output_of(call.arg(r#"{"Add": {"after_ms": 86400000, "text": "tea"}}"#));
        assert_eq!(id.as_deref(), Ok(expected));
        let answer = http::send(
            &format!("127.0.0.1:{}", gateway + 2),
            "POST /v1/queries",
            "",
            "",
        );
        assert!(answer.unwrap().contains(&format!("\"id\":{expected}")));
        let mut snapshot =
            process.command_for(1, PROGRAM, &format!("--endpoint {client} snapshot"));
        output_of(&mut snapshot).expect("every client may administer");
        process.terminate(1);
    }
}

#[test]
fn dev_with_overlapping_ports_names_its_own_flags() {
    let process = ProcessCluster::default();
    let gateway = consecutive_ports(8);
    let [client, page] = [gateway + 2, gateway + 5];
    let dev = format!("dev --client-port {client} --gateway-port {gateway} --http-port {page}");
    let message = output_of(&mut process.command_for(1, PROGRAM, &dev)).unwrap_err();
    let expected = format!("--gateway-port {gateway} and --client-port {client} overlap");
    assert!(message.contains(&expected), "{message}");
}

#[test]
fn dev_refuses_variables_that_it_would_ignore() {
    let process = ProcessCluster::default();
    for (variable, expected) in [
        ("REMINDERS_CLIENT_SECRET", "REMINDERS_CLIENT_SECRET_FILE?"),
        (
            "REMINDERS_CLIENT_SECRET_FILE",
            "only the subcommand `serve`",
        ),
    ] {
        // The overlapping ports end a start that has accepted the variable.
        let mut dev = process.command_for(1, PROGRAM, "dev --client-port 8000");
        let message = output_of(dev.env(variable, "a")).unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn discovery_runs_restored_database() {
    let mut process = ProcessCluster::default();
    process.write_file("operator.secret", "the secret of the operators");
    let serve = "serve --seeds {host}:{peer} --peer-listen {host}:{peer} --expect 1 \
                 --client-listen {host}:{client} --client-admin-secret-file operator.secret";
    let operate = |process: &ProcessCluster, words: &str| {
        let mut command = process.command_for(1, PROGRAM, "");
        command.args(words.split(' '));
        command.env("QUORATE_ENDPOINTS", process.address(1, "client"));
        output_of(command.env("QUORATE_SECRET_FILE", "operator.secret")).unwrap()
    };
    let add = r#"call {"Add":{"after_ms":86400000,"text":"tea"}}"#;
    let mut first = process.command_for(1, PROGRAM, &format!("{serve} --data first"));
    process
        .launch(1, &mut first)
        .wait_for_log(" serves members on ");
    assert_eq!(operate(&process, add), "1");
    operate(&process, "backup backup");
    process.terminate(1);

    operate(
        &process,
        "restore backup --new-cluster second --into second",
    );
    let words = format!("{serve} --data second --cluster second --no-bootstrap");
    let mut second = process.command_for(1, PROGRAM, &words);
    process
        .launch(1, &mut second)
        .wait_for_log("of cluster second serves");
    assert_eq!(operate(&process, add), "2");
}

#[test]
fn serve_with_no_bootstrap_refuses_directory_without_log() {
    let mut process = ProcessCluster::default();
    let forbidden = format!("{ALONE} --no-bootstrap");
    let mut command = process.command_for(1, PROGRAM, &forbidden);
    let refusal = output_of(&mut command).unwrap_err();
    assert!(refusal.contains("holds no log"), "{refusal}");
    for words in [ALONE, &forbidden] {
        let mut command = process.command_for(1, PROGRAM, words);
        process.launch(1, &mut command).wait_for_log(" serves ");
        process.terminate(1);
    }
}

#[test]
fn serve_under_systemd_notifies_once_ports_are_open() {
    let mut process = ProcessCluster::default();
    let socket = UnixDatagram::bind(process.path("notify")).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(120)))
        .unwrap();
    let words = format!("{ALONE} --http {{host}}:{{page}} --log-format json");
    let mut command = process.command_for(1, PROGRAM, &words);
    process.launch(1, command.env("NOTIFY_SOCKET", "notify"));
    let mut message = [0; 16];
    let length = socket.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"READY=1\n");
    http::get(&process.address(1, "page"), "/health").unwrap();
    process.terminate(1);
    for line in process.log(1).lines() {
        serde_json::from_str::<Value>(line).expect(line);
    }
}

#[test]
fn serve_with_insecure_ports_warns_about_each() {
    let mut process = ProcessCluster::default();
    let words = format!(
        "{ALONE} --peer-listen {{peer}} --client-listen {{client}} --gateway-listen {{gateway}} --http {{page}} --insecure"
    );
    let mut command = process.command_for(1, PROGRAM, &words);
    process
        .launch(1, &mut command)
        .wait_for_log(" serves members on ");
    let log = process.log(1);
    for name in ["peer", "client", "gateway", "page"] {
        let address = format!("0.0.0.0:{}", process.port(1, name));
        let warns =
            |line: &str| line.contains("WARN") && line.contains(&address) && line.contains("--");
        assert!(log.lines().any(warns), "{name}: {log}");
    }
}

#[test]
fn sighup_reloads_secret_of_operators() {
    let mut cluster = RemindersCluster::new("raft");
    cluster.start(1, "--peer 1={host}:{peer}");
    cluster
        .members
        .write_file("operator.secret", "the next secret of the operators");
    assert!(cluster.operate(1, "members").is_err());
    let process = cluster.members.process(1);
    process.signal("-HUP");
    process.wait_for_log("--client-admin-secret-file was read again");
    cluster.operate(1, "wait").unwrap();
}

#[test]
fn serve_passes_quorums_to_each_paxos_engine() {
    for engine in ["multi-paxos", "paxos"] {
        let process = ProcessCluster::default();
        let flags = format!("{ALONE} --engine {engine} --{engine}.phase-1-quorum 2");
        let message = output_of(&mut process.command_for(1, PROGRAM, &flags)).unwrap_err();
        assert!(message.contains("of 1 voters"), "{message}");
    }
}

#[test]
fn serve_with_mistake_fails_before_it_creates_data() {
    let process = ProcessCluster::default();
    for (flags, expected) in [
        ("--gateway-listen {host}:{client}", "use the same port"),
        ("--node.heartbeat 5s", "--node."),
        ("--archive {data}", "the same directory"),
        ("--secret-file missing", "missing"),
        ("--id 2", "--peer does not list this member, 2"),
    ] {
        let mut command = process.command_for(1, PROGRAM, &format!("{ALONE} {flags}"));
        let message = output_of(&mut command).unwrap_err();
        assert!(
            message.starts_with("reminders: ") && message.contains(expected),
            "{message}"
        );
        assert!(!process.data(1).exists(), "{flags}");
    }
}

#[test]
fn help_of_each_command_is_wrapped() {
    let process = ProcessCluster::default();
    for words in [
        "--help",
        "serve --help",
        "serve --help-all",
        "dev --help",
        "restore --help",
    ] {
        let help = output_of(&mut process.command_for(1, PROGRAM, words)).unwrap();
        let too_long = help.lines().find(|line| line.chars().count() > 100);
        assert_eq!(too_long, None, "{words}");
    }
}

#[test]
fn help_of_serve_has_usual_flags_and_config_has_all() {
    let rare = ["--client-read-ca"];
    help::assert_help_of_serve_is_short(PROGRAM, &["--gateway-listen"], &rare);
    let config = output_of(Command::new(PROGRAM).arg("config")).unwrap();
    for key in ["#data = ", "#client-read-ca = ", "#heartbeat = "] {
        assert!(config.contains(key), "{key}");
    }
}

#[test]
fn help_lists_commands_under_headings() {
    let help = output_of(Command::new(PROGRAM).arg("--help")).unwrap();
    let heading = |name| help::heading_of(&help, name).unwrap();
    assert_eq!(
        ["serve", "call", "add"].map(heading),
        ["Run", "Requests", "Membership"]
    );
    // The service has no commands of its own.
    assert!(!help.contains("Service:"), "{help}");
}

#[test]
fn operator_command_at_another_port_names_endpoint_flag() {
    let mut process = ProcessCluster::default();
    let flags = format!("{ALONE} --http {{host}}:{{page}}");
    process.launch(1, &mut process.command_for(1, PROGRAM, &flags));
    let status = |port| {
        let words = format!("status --endpoint {}", process.address(1, port));
        output_of(&mut process.command_for(1, PROGRAM, &words))
    };
    RERUN.until_blocking("the status", || status("client"));
    for port in ["peer", "page"] {
        let error = status(port).unwrap_err();
        assert!(error.contains("check that --endpoint names"), "{error}");
    }
}

#[test]
fn program_without_domain_logic_has_at_most_40_lines() {
    let lines = include_str!("../../src/main.rs").lines().map(str::trim);
    let code = lines.filter(|line| !line.is_empty() && !line.starts_with("//"));
    assert!(code.count() <= 40);
}
