//! Runs the programs of `examples/`, built with the features of this test, and checks their output.

use std::process::Command;

use quorate::engine::Engine;
use quorate_tests::programs;

/// Runs an example to completion, and returns its standard output.
fn stdout_of(example: &str) -> String {
    let program = programs::example(example);
    let output = Command::new(program)
        .current_dir(quorate_tests::root())
        .output()
        .expect("the example runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs an example, asserts that its first line names the engine of this package's features, and
/// returns its last line.
fn last_line(example: &str) -> String {
    let stdout = stdout_of(example);
    let engine = format!("engine {}", <quorate::engine_by_feature!()>::NAME);
    println!("{engine}");
    assert_eq!(stdout.lines().next(), Some(engine.as_str()));
    stdout.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn counter_in_one_process_reads_42() {
    assert_eq!(last_line("counter"), "c reads 42");
}

#[cfg(all(feature = "tcp", feature = "file"))]
#[test]
fn counter_tcp_after_restart_reads_42() {
    assert_eq!(last_line("counter_tcp"), "after a restart node 3 reads 42");
}

#[test]
fn counter_on_custom_storage_reads_42() {
    assert_eq!(last_line("custom_storage"), "42");
}

#[test]
fn counter_on_custom_engine_reads_42() {
    assert_eq!(stdout_of("custom_engine"), "42\n");
}

#[cfg(all(feature = "paxos", feature = "tcp", feature = "file"))]
#[test]
fn registers_with_killed_process_count_to_31() {
    assert_eq!(stdout_of("registers").lines().last(), Some("and then 31"));
}

#[cfg(all(feature = "tcp", feature = "file", feature = "client"))]
#[test]
fn key_value_with_killed_node_keeps_serving() {
    use quorate_tests::ports::free_ports;
    use quorate_tests::process::Process;

    let program = programs::example("key_value");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let [peers, endpoints] = [(); 2].map(|()| {
        free_ports::<3>()
            .map(|port| format!("127.0.0.1:{port}"))
            .join(",")
    });
    let command = |arguments: &str| {
        let mut command = Command::new(&program);
        command
            .args(["--endpoints", &endpoints])
            .args(arguments.split(' '));
        command
    };
    let node = |id: u64| {
        let mut node = command(&format!("node {id} --peers {peers} --data"));
        node.arg(directory.path().join(id.to_string()));
        node
    };
    let run = |mut command: Command| {
        let output = command.output().expect("the example runs");
        let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    };
    let request = |arguments: &str| run(command(arguments));

    assert_eq!(
        run(node(4)),
        Err("error: there is no node 4; choose an ID from 1 to 3".into())
    );

    // The client retries until the nodes have started and can commit.
    let [first, _second, _third] = [1, 2, 3].map(|id| Process::start(&mut node(id)));
    assert_eq!(request("put color red"), Ok("OK".into()));
    assert_eq!(request("get color"), Ok("red".into()));
    assert_eq!(
        request("compare-and-set color blue"),
        Err("error: not set: the value is \"red\"".into())
    );
    assert_eq!(
        request("compare-and-set color blue --expected red"),
        Ok("OK".into())
    );

    drop(first); // SIGKILL
    assert_eq!(request("get color"), Ok("blue".into()));
    assert_eq!(request("delete color"), Ok("OK".into()));
    assert_eq!(
        request("get color"),
        Err("error: the key \"color\" does not exist".into())
    );
}
