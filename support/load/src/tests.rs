//! Tests against simulated servers, in paused time.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    Ladder, OpenLoop, Outcome, Report, Samples, Saturation, Series, Step, Table, closed_loop, plot,
    rounds,
};

type Response = Result<(), &'static str>;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

async fn respond_after(time: Duration) -> Response {
    sleep(time).await;
    Ok(())
}

/// Runs a step of 2 s against a server that handles `workers` requests at a time, each in 10 ms.
async fn step_with_workers(workers: usize, rate: u32) -> Step {
    let workers = Arc::new(Semaphore::new(workers));
    let request = || {
        let workers = workers.clone();
        async move {
            let _worker = workers.acquire().await;
            respond_after(ms(10)).await
        }
    };
    OpenLoop::new(ms(2000))
        .run(rate, request)
        .await
        .expect("valid settings")
}

/// Runs a step of 10 s after a warm-up of 2 s, against a server that responds at once except for 1
/// s from `stall`.
async fn step_with_stall(stall: Duration, in_flight_max: usize) -> Step {
    let stall = Instant::now() + stall..Instant::now() + stall + ms(1000);
    let request = || {
        let resumed = stall.contains(&Instant::now()).then_some(stall.end);
        async move {
            if let Some(resumed) = resumed {
                sleep_until(resumed).await;
            }
            Response::Ok(())
        }
    };
    OpenLoop {
        in_flight_max,
        ..OpenLoop::new(ms(10_000))
    }
    .run(100, request)
    .await
    .expect("valid settings")
}

#[tokio::test(start_paused = true)]
async fn open_loop_with_long_round_trip_achieves_its_rate() {
    let step = OpenLoop::new(ms(1000))
        .run(500, || respond_after(ms(300)))
        .await
        .expect("valid settings");
    assert_eq!(
        (
            step.succeeded,
            step.failed,
            step.achieved_per_second.round() as i64
        ),
        (500, false, 500)
    );
    assert!(step.p50_ms >= 300.0 && step.max_ms < 302.0, "{step:?}");
}

#[tokio::test(start_paused = true)]
async fn stall_shows_in_p99_even_with_one_request_in_flight() {
    for in_flight_max in [1, 1000] {
        let step = step_with_stall(ms(5000), in_flight_max).await;
        assert!(
            step.p50_ms < 2.0 && (880.0..920.0).contains(&step.p99_ms),
            "{step:?}"
        );
        assert_eq!(step.send_lag_p99_ms > 800.0, in_flight_max == 1, "{step:?}");
        assert!(!step.failed && !step.is_within(ms(100)), "{step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stall_in_warm_up_is_not_counted() {
    let step = step_with_stall(ms(500), 1000).await;
    assert!(step.succeeded == 1000 && step.max_ms < 2.0, "{step:?}");
}

#[tokio::test(start_paused = true)]
async fn overloaded_server_fails_the_step() {
    let step = step_with_workers(1, 120).await;
    assert!(step.failed && step.errors + step.timeouts == 0, "{step:?}");
    assert!(
        (99.0..101.0).contains(&step.achieved_per_second),
        "{step:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn one_error_fails_the_step() {
    let mut number = 0;
    let request = || {
        number += 1;
        std::future::ready(if number == 50 { Err("refused") } else { Ok(()) })
    };
    let step = OpenLoop::new(ms(1000))
        .run(100, request)
        .await
        .expect("valid settings");
    assert_eq!((step.succeeded, step.errors, step.failed), (99, 1, true));
    assert_eq!(step.first_error.as_deref(), Some("refused"));
}

#[tokio::test(start_paused = true)]
async fn silent_server_gets_bounded_requests_and_times_out() {
    let mut sent = 0;
    let request = || {
        sent += 1;
        pending::<Response>()
    };
    let load = OpenLoop {
        in_flight_max: 7,
        ..OpenLoop::new(ms(1000))
    };
    let step = load.run(100, request).await.expect("valid settings");
    assert_eq!((sent, step.timeouts, step.failed), (7, 100, true));
}

#[tokio::test]
async fn zero_or_huge_setting_is_refused() {
    for (rate, duration) in [(0, ms(1)), (1, ms(0)), (1, Duration::MAX)] {
        assert!(
            OpenLoop::new(duration)
                .run(rate, pending::<Response>)
                .await
                .is_err()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn ladder_stops_at_the_knee_and_bisects() {
    let ladder = Ladder::doubling(100, 100_000, ms(20));
    let mut series = Series::new("5 workers");
    while let Some(rate) = ladder.next_rate(&series) {
        series.steps.push(step_with_workers(5, rate).await);
    }
    let rates: Vec<u32> = series
        .steps
        .iter()
        .map(|step| step.offered_per_second)
        .collect();
    assert_eq!(rates, [100, 200, 400, 800, 600, 500]);
    assert_eq!(
        series
            .highest_within(ms(20))
            .map(|step| step.offered_per_second),
        Some(500)
    );
}

fn step(offered_per_second: u32, p99_ms: f64, failed: bool) -> Step {
    Step {
        offered_per_second,
        p50_ms: 1.0,
        p99_ms,
        p999_ms: p99_ms,
        succeeded: 1,
        failed,
        ..Step::default()
    }
}

#[test]
fn ladder_continues_after_high_p99_and_ends_at_last_rate() {
    let ladder = Ladder::doubling(100, 150, ms(20));
    let mut series = Series::new("a");
    series.steps.push(step(100, 50.0, false));
    assert_eq!(ladder.next_rate(&series), Some(150));
    series.steps.push(step(150, 5.0, false));
    assert_eq!(ladder.next_rate(&series), None);
}

#[test]
fn ladder_ends_after_second_missed_rate() {
    let ladder = Ladder::of([100, 200, 400], ms(20));
    let mut series = Series::new("a");
    series.steps.push(step(100, 5.0, true));
    assert_eq!(ladder.next_rate(&series), Some(200));
    series.steps.push(step(200, 5.0, true));
    assert_eq!(ladder.next_rate(&series), None);
}

#[test]
fn report_marks_failed_steps_and_survives_json() {
    let steps = vec![
        step(100, 2.0, false),
        step(400, 3.0, true),
        step(200, 30.0, false),
    ];
    let report = Report::new(
        "title",
        ms(10),
        vec![Series {
            name: "a<b".to_owned(),
            steps,
        }],
    );
    let text = report.to_string();
    let results: Vec<_> = text
        .lines()
        .skip(2)
        .filter_map(|row| row.rsplit('|').nth(1))
        .map(str::trim)
        .collect();
    assert_eq!(
        results,
        ["ok", "p99 above the bound", "failed: rate missed"]
    );
    assert!(
        text.ends_with("* a<b: 100/s (p50 1.00 ms, p99 2.00 ms)"),
        "{text}"
    );
    let json = serde_json::to_string(&report).expect("a report is JSON");
    assert_eq!(
        serde_json::from_str::<Report>(&json).expect("the JSON is a report"),
        report
    );
    assert!(plot(&[report]).expect("a plot").contains("a&lt;b"));
}

#[test]
fn plot_without_usable_points_is_drawn() {
    let extremes = vec![
        Step::default(),
        step(0, 0.0, false),
        step(u32::MAX, f64::MAX, true),
    ];
    for steps in [Vec::new(), extremes] {
        let report = Report::new(
            "title",
            ms(0),
            vec![Series {
                name: "a".to_owned(),
                steps,
            }],
        );
        assert!(plot(&[report]).expect("a plot").contains("p99.9 latency"));
    }
}

#[tokio::test(start_paused = true)]
async fn closed_loop_rate_is_clients_over_latency() {
    let outcome = closed_loop(4, ms(1000), 1, |_| respond_after(ms(10)))
        .await
        .expect("no request fails");
    assert!(
        (396.0..=404.0).contains(&outcome.per_second),
        "{}",
        outcome.per_second
    );
    assert!((10.0..10.1).contains(&outcome.latency.ms_at(0.99)));
}

#[test]
fn ladder_with_stall_in_low_step_bisects_below_the_knee() {
    let ladder = Ladder::of([100, 200, 400], ms(20)).bisections(1);
    let mut series = Series::new("a");
    series.steps.push(step(100, 5.0, false));
    series.steps.push(step(200, 300.0, false));
    series.steps.push(Step {
        p50_ms: 21.0,
        ..step(400, 30.0, false)
    });
    assert_eq!(ladder.next_rate(&series), Some(300));
    let summary = Report::new("title", ms(20), vec![series]).summary();
    let sustained = summary.lines().nth(1);
    assert_eq!(sustained, Some("* a: 200/s (p50 1.00 ms, p99 300.00 ms)"));
}

/// Saturates a server that handles `workers` requests at a time, each in 10 ms. The server stalls
/// for `stall`, 5 s after the start.
async fn saturate(load: Saturation, workers: usize, stall: Duration) -> Outcome {
    let workers = Arc::new(Semaphore::new(workers));
    let stalled = Instant::now() + ms(5000)..Instant::now() + ms(5000) + stall;
    let request = || {
        let workers = workers.clone();
        let stalled = stalled.clone();
        async move {
            let _worker = workers.acquire().await;
            if stalled.contains(&Instant::now()) {
                sleep_until(stalled.end).await;
            }
            respond_after(ms(10)).await
        }
    };
    load.run(request).await.expect("no request fails")
}

#[tokio::test(start_paused = true)]
async fn saturation_finds_capacity_and_holds_median_at_bound() {
    // The first capacity needs fewer requests in flight than the run starts with, and the second
    // capacity needs more.
    for (workers, capacity) in [(10, 1000.0), (300, 30_000.0)] {
        let mut load = Saturation::new(ms(2000), ms(50));
        load.warm_up = ms(2000);
        let outcome = saturate(load, workers, Duration::ZERO).await;
        let share = outcome.per_second / capacity;
        assert!((0.98..1.02).contains(&share), "{share}");
        let median = outcome.latency.ms_at(0.5);
        assert!((40.0..61.0).contains(&median), "{median}");
    }
}

#[tokio::test(start_paused = true)]
async fn saturation_with_stall_loses_only_its_duration() {
    let outcome = saturate(Saturation::new(ms(10_000), ms(50)), 10, ms(1000)).await;
    let rate = outcome.per_second;
    assert!((890.0..910.0).contains(&rate), "{rate}");
}

#[tokio::test(start_paused = true)]
async fn saturation_continues_until_requests_min() {
    let mut load = Saturation::new(ms(100), ms(50));
    load.requests_min = 700;
    let outcome = saturate(load, 10, Duration::ZERO).await;
    assert_eq!(outcome.latency.count(), 700);
}

#[tokio::test(start_paused = true)]
async fn saturation_with_error_or_without_response_fails() {
    let load = Saturation::new(ms(100), ms(50));
    let failed = load.run(|| async { Response::Err("refused") }).await;
    assert_eq!(failed.expect_err("an error").to_string(), "refused");
    let silent = load.run(pending::<Response>).await;
    assert_eq!(
        silent.expect_err("a timeout").kind(),
        std::io::ErrorKind::TimedOut
    );
}

#[test]
fn rounds_alternate_and_rotate_the_cases() {
    let order: Vec<_> = rounds(3, ['a', 'b']).collect();
    assert_eq!(
        order,
        [(0, 'a'), (0, 'b'), (1, 'b'), (1, 'a'), (2, 'a'), (2, 'b')]
    );
    assert_eq!(rounds(3, "".chars()).count(), 0);
}

fn samples(values: &[f64]) -> Samples {
    values.iter().copied().collect()
}

#[test]
fn samples_print_median_range_and_missing_rounds() {
    for (values, text) in [
        (
            &[1_234_567.0, 0.012_34, 999.6][..],
            "1,000 (0.0123–1,230,000)",
        ),
        (&[4.0, 1.0, 2.0, 100.0], "3 (1–100)"),
        (&[-1500.0, -1501.0], "-1,500"),
        (&[0.0, f64::NAN, f64::INFINITY], "0 in 1 of 3 rounds"),
        (&[f64::NAN], "no result"),
        (&[], "no result"),
    ] {
        assert_eq!(samples(values).to_string(), text);
    }
}

#[test]
fn ratio_pairs_the_values_of_each_round() {
    let base = samples(&[10.0, f64::NAN, 1.0, 5.0]);
    let ratio = samples(&[20.0, 7.0, 4.0, 15.0]).relative_to(&base);
    assert_eq!(ratio.to_string(), "3 (2–4) in 3 of 4 rounds");
}

#[test]
fn table_with_unused_cell_prints_and_plots_the_others() {
    let mut table = Table::new("name", &["case"]);
    table.record(&["x"], "a", 6000.0);
    table.record(&["y"], "b", 1.0);
    table.record(&["x"], "b", 2000.0);
    table.add_ratio("a/b", "a", "b");
    let text =
        "| case | a | b | a/b |\n|---|---|---|---|\n| x | 6,000 | 2,000 | 3 |\n| y |  | 1 |  |\n";
    assert_eq!(table.to_string(), text);
    assert_eq!(table.highest(&["x"], &["b", "a", "c"]), Some("a"));
    assert_eq!(table.highest(&["y"], &["a"]), None);
    let svg = table.plot("title", &["a"]).expect("a plot");
    assert!(svg.contains("6,000") && !svg.contains("2,000"), "{svg}");
}
