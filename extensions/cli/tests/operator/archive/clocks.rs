//! Tests of times after a step of the wall clocks, in archives and in stopped directories.

use std::time::Duration;

use quorate::archive::Archive;
use quorate::health::ProblemKind;
use quorate::machine::{Index, LogTime};
use quorate::offline::{Loss, Survivor, Until, replay};
use quorate::runtime::EngineChoice;
use quorate::transport::Clock;
use quorate::{MultiPaxos, Node, NodeConfig, Paxos, Raft};
use quorate_tests::ClusterSetup;
use quorate_tests::skewed_clock::SkewedClock;
use quorate_tests::sum::Sum;
use quorate_tests::wait::eventually;
use tokio::time::sleep;

use super::{Running, checked, listen, restored, write};
use crate::json::json_output;

const HOUR_MS: i64 = 3_600_000;

quorate_tests::each!(raft, super::Raft, async time_after_forward_step_undoes_mistake);
quorate_tests::each!(multi_paxos, super::MultiPaxos, async time_after_forward_step_undoes_mistake);
quorate_tests::each!(paxos, super::Paxos, async time_after_forward_step_undoes_mistake);

/// Corrects `clock`, and waits until every node reports that log time is about `ahead_ms` ahead.
async fn correct(clock: &SkewedClock, nodes: &[Node<Sum>], ahead_ms: i64) {
    write(&nodes[0]).await;
    // Log time follows a step of the clock at once until it has settled.
    sleep(3 * NodeConfig::default().election_timeout_max).await;
    write(&nodes[0]).await;
    clock.set_ahead_ms(0);
    for node in nodes {
        eventually("the problem and the metric", async || {
            let health = node.health().await;
            let gauges = health.gauges();
            let name = "quorate_log_time_ahead_seconds";
            let seconds = gauges.iter().find(|it| it.name == name).unwrap().samples[0].1;
            let mut problems = health.problems.iter();
            problems.any(|it| it.kind == ProblemKind::ClockSkew && it.subject == "log time")
                && seconds.abs_diff(ahead_ms / 1000) < 60
        })
        .await;
    }
}

async fn time_after_forward_step_undoes_mistake<E: EngineChoice + 'static>() {
    let config = NodeConfig::default().keep_bytes(0);
    let setup = ClusterSetup::<E>::new("sums", 1..=3).config(config);
    let setup = setup.on_files();
    let archive = setup.directory("archive");
    let clock = SkewedClock::default();
    clock.set_ahead_ms(-HOUR_MS);
    let start = |id| setup.builder(id, Sum::default()).clock(clock.clone());
    let nodes = [1, 2, 3].map(|id| start(id).start().unwrap());
    correct(&clock, &nodes, -HOUR_MS).await;
    // The base and the snapshots include the first record of the step.
    let (_listeners, addresses) = listen(&nodes).await;
    let archiver = Running::start(&archive, &addresses).await;
    archiver.reach(Index(1)).await;
    let (_, sum) = write(&nodes[1]).await;
    // A wall time is exact to a second.
    sleep(Duration::from_millis(1500)).await;
    let before = Until::Time(clock.wall());
    sleep(Duration::from_millis(1500)).await;
    let (mistake, _) = write(&nodes[1]).await;
    let after = clock.wall();
    archiver.reach(mistake).await;
    archiver.stop().await;
    for node in &nodes {
        node.shutdown().await;
    }

    assert_eq!(restored(&archive, before, Sum::default()).await.0, sum);
    let directory = setup.directory(2);
    for source in [&archive, &directory] {
        let steps = replay(source).from(before).open(Sum::default());
        let step = steps.unwrap().step().unwrap().unwrap();
        assert_eq!(step.response, sum + 1);
        assert!(step.wall.0.abs_diff(after.0) < 60_000, "{step:?}");
        let until_printed = replay(source).until(step.wall).open(Sum::default());
        let mut until_printed = until_printed.unwrap();
        until_printed.skip_until(Until::End).unwrap();
        assert_eq!(until_printed.state().0, sum);
    }
    let recover = format!("recover {} --until {before}", directory.display());
    let loss = Survivor::open(&directory).await.unwrap().loss(before);
    let loss = loss.unwrap();
    assert!(loss.from.index <= mistake && loss.commands > 0, "{loss}");
    assert!(loss.state_time.0.abs_diff(after.0) < 600_000, "{loss}");
    let (_, output) = crate::quorate("", &recover).await;
    assert!(output.contains(&loss.to_string()), "{output}");
    let listed = json_output("", &format!("archive {} --list", archive.display())).await;
    let last_time = LogTime(listed["ranges"][0]["last_time_ms"].as_u64().unwrap());
    assert!(last_time.0.abs_diff(after.0) < 60_000, "{listed}");
    Loss::of(&mut Archive::open(&archive).unwrap(), last_time.into()).unwrap();
}

#[tokio::test]
async fn time_that_clocks_went_back_over_is_refused() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]).on_files();
    let archive = setup.directory("archive");
    let clock = SkewedClock::default();
    clock.set_ahead_ms(HOUR_MS);
    let builder = setup.builder(1, Sum::default()).clock(clock.clone());
    let nodes = [builder.start().unwrap()];
    let (_listeners, addresses) = listen(&nodes).await;
    let archiver = Running::start(&archive, &addresses).await;
    archiver.reach(Index(1)).await;
    write(&nodes[0]).await;
    let repeated = Until::Time(clock.wall());
    correct(&clock, &nodes, HOUR_MS).await;
    archiver.reach(write(&nodes[0]).await.0).await;
    archiver.stop().await;
    nodes[0].shutdown().await;

    checked(&archive);
    let survivor = Survivor::open(setup.directory(1)).await.unwrap();
    for loss in [
        Loss::of(&mut Archive::open(&archive).unwrap(), repeated),
        survivor.loss(repeated),
    ] {
        let error = loss.unwrap_err().to_string();
        assert!(error.contains("went back over"), "{error}");
    }
}
