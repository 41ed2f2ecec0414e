//! `log`, `replay` and `rehearse`.

use std::fs;
use std::future::pending;

use bytes::Bytes;
use quorate::client::{ClientReply, ClientRequest, Endpoint, InProcess};
use quorate::engine::{DefaultEngine, Engine};
use quorate::machine::Payload;
use quorate::runtime::SessionAnswer;
use quorate::storage::SessionOp;
use quorate::{ApplyContext, NodeConfig, Queryable, StateMachine, snapshot_with_serde};
use quorate_tests::nodes::wait_for_agreed_version;
use quorate_tests::process::Process;
use quorate_tests::wait::eventually;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::machines::{Command, Counter, in_memory, on_disk};
use super::{Member, Shell};
use crate::state::State;

/// Sends the commands `Add(sequence)` in one session, each with its `acknowledged`.
async fn send_in_session(member: &Member<Counter>, requests: &[(u64, u64)]) {
    let endpoint = InProcess::new(member.node.clone());
    let ask = |op, command| endpoint.ask(ClientRequest::Session { op, command });
    let idle_max_ms = 3_600_000;
    let opened = ask(SessionOp::Open { idle_max_ms }, Bytes::new()).await;
    let Ok(ClientReply::Session(_, SessionAnswer::Opened(session))) = opened else {
        panic!("{opened:?}");
    };
    for &(sequence, acknowledged) in requests {
        let op = SessionOp::Command {
            session,
            sequence,
            acknowledged,
        };
        let mut command = bytes::BytesMut::new();
        Command::Add(sequence.try_into().unwrap())
            .encode(&mut command)
            .unwrap();
        drop(ask(op, command.freeze()).await);
    }
}

async fn log_omits_retries_as_replay_does<E: Engine>() {
    let state = in_memory();
    let mut shell = Shell::new(&state);
    let config = NodeConfig::default();
    let member = shell.serve_with::<E, _>(&state, "a", "data", config).await;
    send_in_session(&member, &[(1, 0), (1, 0), (2, 0), (1, 0), (3, 3), (2, 0)]).await;
    let note = Command::Note("a\nb".to_owned());
    member.node.propose(note).await.unwrap();
    let expected = [
        json!({"Add": 1}),
        json!({"Add": 2}),
        json!({"Add": 3}),
        json!({"Note": "a\nb"}),
    ];
    eventually("the log", async || {
        shell.column("log", "command") == expected
    })
    .await;
    let positions = shell.column("log", "position");
    let [second, last] = [1, 3].map(|at| positions[at].as_str().unwrap());
    let range = format!("--from {second} --until {last}");
    assert_eq!(
        shell.column(&format!("log {range}"), "command"),
        expected[1..3]
    );
    shell.fails("log data", 1, "leave out the directory");

    member.stop().await;
    assert_eq!(shell.column("log data", "position"), positions);
    assert_eq!(shell.column("replay data", "position"), positions);
    let replayed = shell.ok(&format!("replay data {range} --query Total"));
    let lines: Vec<_> = replayed.lines().collect();
    assert!(lines[0].contains("Z Add(2) -> Total(3)"), "{replayed}");
    assert_eq!(lines[2..], ["6"]);
    shell.ok("log verify data");
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_and_typed_times_after_clock_step_are_wall_times() {
    let state = in_memory();
    let mut shell = Shell::new(&state);
    shell.clock.set_ahead_ms(-3_600_000);
    let member = shell.serve(&state, "a", "data").await;
    // Log time follows a step of the clock at once until it has settled.
    tokio::time::sleep(3 * NodeConfig::default().election_timeout_max).await;
    member.node.propose(Command::Add(1)).await.unwrap();
    tokio::time::sleep(NodeConfig::default().heartbeat).await;
    shell.clock.set_ahead_ms(0);
    eventually("the problem", async || {
        !member.node.health().await.problems.is_empty()
    })
    .await;
    member.node.propose(Command::Add(2)).await.unwrap();
    let [first, second] = [1, 2].map(|number| json!({ "Add": number }));
    let recent = shell.column("log --from 10m~ago", "command");
    assert_eq!(recent, std::slice::from_ref(&second));
    let times = shell.column("log", "time");

    member.stop().await;
    let time = times[1].as_str().unwrap();
    for command in ["log data", "replay data"] {
        assert_eq!(shell.column(command, "time"), times);
        let listed = |range: &str| shell.column(&format!("{command} {range}"), "command");
        assert_eq!(
            listed(&format!("--until {time}")),
            std::slice::from_ref(&first)
        );
        // The clock has skipped that time.
        assert_eq!(listed("--from 10m~ago"), [first.clone(), second.clone()]);
        shell.fails(&format!("{command} --until 10m~ago"), 1, "stepped forward");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_on_each_engine_omits_retries_as_replay_does() {
    #[cfg(feature = "raft")]
    log_omits_retries_as_replay_does::<quorate::Raft>().await;
    #[cfg(feature = "multi-paxos")]
    log_omits_retries_as_replay_does::<quorate::MultiPaxos>().await;
    #[cfg(feature = "paxos")]
    log_omits_retries_as_replay_does::<quorate::Paxos>().await;
}

/// The service of an earlier program, whose amounts had no sign.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Unsigned;

#[derive(Serialize, Deserialize, Debug)]
enum UnsignedCommand {
    Add(u64),
}

impl StateMachine for Unsigned {
    type Command = UnsignedCommand;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: UnsignedCommand) {}

    snapshot_with_serde!();
}

impl Queryable for Unsigned {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn log_of_program_with_changed_commands_is_refused() {
    for place in ["entry", "the snapshot"] {
        let mut shell = Shell::new(&in_memory());
        let member = shell
            .serve(&State::in_memory(|| Unsigned), "a", "data")
            .await;
        wait_for_agreed_version([&member.node]).await;
        if place == "the snapshot" {
            member.node.take_snapshot().await.unwrap();
        }
        member
            .node
            .propose(UnsignedCommand::Add(300))
            .await
            .unwrap();
        shell.fails("log", 1, "differs from the type of the service's commands");
        member.stop().await;
        shell.fails("log data", 1, &format!("the earlier type, as {place}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_follows_member_and_lists_command_that_panics() {
    let mut shell = Shell::new(&in_memory());
    let member = shell.serve(&in_memory(), "a", "data").await;
    let follower = Process::start(&mut shell.command("log --follow"));
    for amount in 1..=2 {
        member.node.propose(Command::Add(amount)).await.unwrap();
        follower.wait_for_output(&format!("Z Add({amount})"));
    }
    member.node.propose(Command::Panic).await.unwrap_err();
    // The proposal fails before the node has recorded the command, and a shutdown would not wait.
    member.node.run_until(pending::<()>()).await.unwrap_err();
    member.stop().await;
    assert_eq!(follower.wait().code(), Some(1));
    assert_eq!(shell.column("log data", "command")[2..], ["Panic"]);
    shell.fails("replay data", 1, "is Panic");
    assert!(
        shell
            .ok("recover data")
            .contains("counter recover data --until")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_on_stopped_node_reach_before_backup() {
    let mut shell = Shell::new(&in_memory());
    let member = shell.serve(&in_memory(), "a", "data").await;
    for (number, command) in [(1, "snapshot"), (2, "backup backup")] {
        shell.ok(&format!(r#"call {{"Add":{number}}}"#));
        shell.ok(command);
    }
    shell.ok(r#"call {"Add":4}"#);
    member.stop().await;
    let positions = shell.column("log data", "position");
    assert_eq!(shell.column("replay data", "position"), positions);
    let second = positions[1].as_str().unwrap();
    let replayed = shell.column(&format!("replay data --from {second}"), "position");
    assert_eq!(replayed, positions[1..]);
    shell.ok(&format!("rehearse data --from {second} --record responses"));
    let loss = shell.ok(&format!("recover data --until {second}"));
    assert!(loss.contains("has 2 commands of it"), "{loss}");
    for shown in [loss, shell.ok("log data"), shell.ok("recover data")] {
        let doubts = ["not known", "does not know", "may never have been"];
        assert!(!doubts.iter().any(|doubt| shown.contains(doubt)), "{shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_of_state_on_disk_reaches_before_checkpoint() {
    let mut shell = Shell::new(&on_disk());
    let member = shell.serve(&on_disk(), "a", "data").await;
    shell.ok("call 1");
    shell.ok("backup backup");
    shell.ok("snapshot");
    shell.ok("call 2");
    member.stop().await;
    assert_eq!(shell.column("log data", "command"), [1, 2]);
    assert_eq!(shell.ok("replay data --query"), "3");
    assert_eq!(
        shell.column("replay backup --query null --scratch kept", "answer"),
        [1]
    );
    shell.ok("rehearse backup --record responses");
    shell.ok("rehearse backup --compare responses");
    let count = |name| fs::read_dir(shell.path().join(name)).unwrap().count();
    assert!(count("tmp") == 0 && count("kept") > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn log_after_compaction_says_where_it_begins() {
    let state = in_memory();
    let mut shell = Shell::new(&state);
    let config = NodeConfig::default().keep_bytes(0).keep_bytes_max(0);
    let serving = shell.serve_with::<DefaultEngine, _>(&state, "a", "data", config);
    let member = serving.await;
    shell.ok(r#"call {"Add":1}"#);
    // A node compacts its log in steps of many bytes.
    for _ in 0..3 {
        let note = Command::Note("x".repeat(100_000));
        member.node.propose(note).await.unwrap();
    }
    shell.ok("snapshot");
    shell.ok(r#"call {"Add":2}"#);
    let is_compacted = |log: String| log.contains("Add(2)") && !log.contains("Add(1)");
    eventually("the log", async || is_compacted(shell.ok("log"))).await;
    shell.fails("log --from 1", 1, "the log begins at");
    member.stop().await;
    let ran = shell.run("log data --from 1h~ago");
    assert!(
        ran.out.contains("Add(2)") && ran.err.contains("are missing"),
        "{ran:?}"
    );
}
