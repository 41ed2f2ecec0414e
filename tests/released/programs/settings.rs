//! The options, parsers and load generators of 0.1.2, which need no running node.

use std::io;
use std::time::Duration;

use quorate::ApplyContext;
use quorate::config::{
    ClientConfig, ClientListenerConfig, FileLogConfig, HostConfig, LeaderPlacement, NodeConfig, TcpConfig,
};
use quorate::health::ProblemKind;
use quorate::machine::{Failure, Index, LogTime};
use quorate_coordination::{Command, LeaseId, LeaseTimer, Put, Store, Transaction};
use quorate_discovery::DiscoveryConfig;
use quorate_load::{Ladder, OpenLoop, Report, Series, closed_loop};
use quorate_partitions::{PartitionsConfig, PlannerConfig};
use quorate_program::{address, duration, list, name, size};

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const SECOND: Duration = Duration::from_secs(1);
/// The values of the label `kind` of `quorate_problems`, on which alert rules depend.
const PROBLEMS: &str = "stopped removed cluster_mismatch no_leader store_refused member_unreachable
    member_unresponsive handshake_refused broken_link disk_full disk_low slow_sync data_damaged
    snapshot_failed replication_lag apply_lag certificate_expiry clock_skew version_skew zone_majority
    discovery partition_unavailable under_replicated stuck_locks other";

/// Each setter with a usual name sets the field that has the earlier name.
fn usual_names() {
    let node = NodeConfig::default().request_timeout(7 * SECOND).membership_timeout(8 * SECOND);
    assert_eq!((node.request_deadline, node.change_deadline), (7 * SECOND, 8 * SECOND));
    let host = HostConfig::default().quiesce(false).quiesce_after_heartbeats(7);
    assert_eq!((host.rests, host.rest_after_heartbeats), (false, 7));

    let tcp = TcpConfig::default()
        .connect_timeout(2 * SECOND)
        .handshake_timeout(3 * SECOND)
        .backoff_min(4 * SECOND)
        .backoff_max(6 * SECOND)
        .idle_timeout(7 * SECOND);
    let found = [
        tcp.dial_wait_max,
        tcp.handshake_wait_max,
        tcp.reconnect_wait_min,
        tcp.reconnect_wait_max,
        tcp.silence_max,
    ];
    assert_eq!(found.map(|time| time.as_secs()), [2, 3, 4, 6, 7]);

    let client = ClientConfig::default()
        .request_timeout(9 * SECOND)
        .attempt_timeout(8 * SECOND)
        .backoff(7 * SECOND)
        .session_timeout(66 * SECOND);
    let found = [client.deadline, client.attempt_max, client.pause, client.session_idle_max];
    assert_eq!(found.map(|time| time.as_secs()), [9, 8, 7, 66]);

    let listener = ClientListenerConfig::default().idle_timeout(7 * SECOND).io_timeout(8 * SECOND);
    assert_eq!((listener.idle_max, listener.frame_max), (7 * SECOND, 8 * SECOND));
    let listener =
        listener.advertised_address(Some("orders.example:6400".parse().expect("it is an address")));
    assert!(listener.advertised_address.is_some());
}

fn options() -> Fallible {
    let node = NodeConfig::default()
        .batch_delay_max(Duration::ZERO)
        .snapshot_interval_grows(false)
        .leader_priority(9)
        .leader_placement("latency".parse()?)
        .health_interval(3 * SECOND)
        .health_timeout(2 * SECOND)
        .sync_latency_max(SECOND)
        .disk_free_bytes_min(1 << 20)
        .certificate_validity_min(3600 * SECOND)
        .version_skew_max(60 * SECOND);
    assert_eq!((node.leader_placement, node.leader_priority), (LeaderPlacement::Latency, 9));
    node.check()?;
    assert!(node.label("large", "x".repeat(2048)).check().is_err());

    let log =
        FileLogConfig::default().scrub_bytes_per_second(1 << 20).scrub_interval(SECOND).owner_only(false);
    log.check()?;
    let planner = PlannerConfig::default()
        .balance_replicas(true)
        .replace_after(Some(1800 * SECOND))
        .dead_hosts_max(2)
        .transfers_max(8)
        .moves_max(4)
        .splits_max(2);
    PartitionsConfig::default().inflight_pieces_max(4).planner(planner.clone()).check()?;
    assert!(PartitionsConfig::default().planner(planner.moves_max(0)).check().is_err());
    let discovery = DiscoveryConfig::default().zone(Some("a".to_owned())).follow_moves(false);
    assert_eq!((discovery.zone.as_deref(), discovery.follow_moves), (Some("a"), false));
    Ok(())
}

fn names() {
    for name in PROBLEMS.split_whitespace() {
        assert!(ProblemKind::ALL.iter().any(|kind| kind.name() == name), "{name}");
    }
    let failure = Failure::with_sources(&io::Error::other("the disk is on fire"));
    assert!(failure.to_string().contains("the disk is on fire"));
}

fn parsers() -> Fallible {
    assert_eq!(duration::seconds("1h30m")?, 5400 * SECOND);
    assert_eq!(duration::milliseconds("1.5s")?, duration::milliseconds("1500")?);
    assert_eq!(duration::hours("2")?, 7200 * SECOND);
    assert_eq!((size::bytes("512Mi")?, size::count("10_000")?), (512 << 20, 10_000));
    assert_eq!(address::connect("tcp://orders.example:7000")?, "orders.example:7000");
    assert!(address::listen("7000")?.ends_with(":7000") && address::advertised("no port").is_err());
    assert_eq!(list::split("a, b c"), ["a", "b", "c"]);
    assert_eq!(name::parse(" orders\r"), "orders");
    Ok(())
}

fn coordination() {
    let at = |index| ApplyContext { index: Index(index), offset: 0, time: LogTime(1) };
    let puts = || Command::Transaction(Transaction::new().then(Put::new("a", "1")).then(Put::new("b", "2")));
    let mut store = Store::default();
    let empty_bytes = store.size_bytes();
    assert!(store.apply_with_limit(at(1), puts(), 1).is_err());
    assert!(store.apply_with_limit(at(2), puts(), 2).is_ok());
    assert!((1..=puts().added_bytes_max()).contains(&(store.size_bytes() - empty_bytes)));

    let mut timer = LeaseTimer::default();
    assert!(timer.poll(&store, SECOND, true).is_none());
    assert_eq!(timer.remaining(&store, LeaseId(7), SECOND), None);
}

async fn load() -> Fallible {
    let request = || async { Ok::<(), io::Error>(()) };
    let bound = 60 * SECOND;
    let ladder = Ladder::doubling(50, 100, bound).bisections(0);
    let mut series = Series::new("writes");
    let rate = ladder.next_rate(&series).ok_or("the ladder has no step")?;
    series.steps.push(OpenLoop::new(SECOND / 5).run(rate, request).await?);
    assert_eq!((series.steps[0].offered_per_second, series.steps[0].errors), (50, 0));
    let report = Report::new("nothing to do", bound, vec![series]);
    assert!(report.to_string().contains("writes") && quorate_load::plot(&[report])?.starts_with("<svg"));

    let request = |_| async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        Ok::<(), io::Error>(())
    };
    assert!(closed_loop(2, SECOND / 5, 1, request).await?.per_second > 0.0);
    Ok(())
}

#[tokio::main]
async fn main() -> Fallible {
    usual_names();
    options()?;
    names();
    parsers()?;
    coordination();
    load().await
}
