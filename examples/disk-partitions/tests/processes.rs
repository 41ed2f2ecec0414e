//! [`Texts`] in separate processes: unchanged as a single group, and as partitions.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::env;
use std::process::{self, Command, ExitCode};

use disk_partitions::{CLUSTER, Texts};
use quorate_service::Service;
use quorate_tests::process::output_of;
use quorate_tests::process_cluster::ProcessCluster;

/// The variable with the command line of the single group's program.
const WORDS: &str = "TEXTS_TEST_WORDS";
const SERVE: &str = "serve --id 1 --peer 1={host}:{peer} --client-listen {host}:{client} \
                     --client-admin-secret-file secret --data";
const APPEND: &str = r#"call {"Transaction":[["pears",{"Append":"+"}]]}"#;
const GET: &str = r#"query ["pears"]"#;

/// The `main` of the single group's program.
#[test]
fn child_process_runs_single_group() {
    let Ok(words) = env::var(WORDS) else { return };
    let words = [CLUSTER].into_iter().chain(words.split_whitespace());
    let code = Service::on_disk(CLUSTER, Texts::open).run_with(words);
    process::exit((code != ExitCode::SUCCESS).into());
}

fn group(line: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", "child_process_runs_single_group", "--nocapture"]);
    command.env(WORDS, line);
    command
}

fn hosts(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_disk-partitions"));
    command.args(line.split_whitespace());
    command
}

type Program = fn(&str) -> Command;

fn serve(members: &ProcessCluster, program: Program, data: &str) -> Command {
    let mut command = program(&format!("{} {data}", members.expand(1, SERVE)));
    command.current_dir(members.directory());
    command.env("RUST_LOG", "info");
    command
}

fn start(members: &mut ProcessCluster, program: Program, data: &str) {
    let mut command = serve(members, program, data);
    members
        .launch(1, &mut command)
        .wait_for_log("of cluster texts serves");
}

fn run(members: &ProcessCluster, program: Program, line: &str) -> String {
    let endpoint = members.address(1, "client");
    let mut command = program(&format!(
        "{line} --endpoint {endpoint} --secret-file secret"
    ));
    output_of(command.current_dir(members.directory())).unwrap()
}

#[test]
fn texts_run_as_single_group_and_as_partitions() {
    let mut members = ProcessCluster::default();
    members.write_file("secret", "secret".repeat(8));
    start(&mut members, group, "group");
    run(&members, group, APPEND);
    assert!(run(&members, group, GET).contains(r#"["+"]"#));
    members.terminate(1);

    let refusal = output_of(&mut serve(&members, hosts, "group")).unwrap_err();
    assert!(refusal.contains("partitions restore"), "{refusal}");

    start(&mut members, hosts, "hosts");
    run(&members, hosts, APPEND);
    run(&members, hosts, "partitions split p");
    run(&members, hosts, APPEND);
    start(&mut members, hosts, "hosts");
    assert!(run(&members, hosts, GET).contains(r#"["++"]"#));
}
