//! Measures leader placement: writes at two close members when the third member is far away and
//! leads at first.

use std::time::{Duration, Instant};

use quorate_load::OpenLoop;
use quorate_network::{Link, Network};

use crate::client::VALUE;
use crate::cluster::ComparedCluster;
use crate::comparison::{Comparison, table_of_cases};
use crate::program::{Kind, Program};
use crate::requests::{LATENCIES, PACED_RATE, Request, open_loop, paced};
use crate::{Failure, REGION};

const FAR_HOST: usize = 0;
const CLOSE_HOSTS: [usize; 2] = [1, 2];
const FAR_ROUND_TRIP: Duration = Duration::from_millis(80);
/// Maximum number of elections that are forced to make the far member the leader.
const ELECTIONS_MAX: usize = 10;
/// Timeout for the leadership to move to a close member.
const MOVE_TIMEOUT: Duration = Duration::from_secs(90);

/// Publishes the rows with the default flags, and the rows with leader placement.
pub fn measure(comparison: &mut Comparison<'_>) -> Result<(), Failure> {
    if comparison.options.engine == "paxos" {
        return Ok(());
    }
    let mut table = table_of_cases("placement");
    let programs = comparison.programs;
    let time = comparison.options.seconds / 2;
    let write =
        |cluster: &ComparedCluster| paced(cluster, &CLOSE_HOSTS, Request::Write(VALUE), time);
    let clusters = programs
        .iter()
        .map(start_with_far_leader)
        .collect::<Result<Vec<_>, _>>()?;
    comparison.rows(&mut table, "the far member leads", &LATENCIES, |index| {
        let figures = write(&clusters[index])?;
        if clusters[index].leader()? == FAR_HOST {
            Ok(figures)
        } else {
            Err("the leader changed".into())
        }
    });
    drop(clusters);

    let figures = [&LATENCIES[..], &["seconds until leadership has moved"]].concat();
    comparison.rows(&mut table, "placement by latency", &figures, |index| {
        let Some((cluster, move_time)) = start_placed(&programs[index])? else {
            return Ok(Vec::new());
        };
        Ok([write(&cluster)?, vec![move_time.as_secs_f64().round()]].concat())
    });
    Ok(table.publish()?)
}

fn set_links(network: &Network) {
    network.set_all(Link::with_round_trip(FAR_ROUND_TRIP));
    network.set_between(
        CLOSE_HOSTS[0],
        CLOSE_HOSTS[1],
        Link::with_round_trip(REGION),
    );
}

/// Starts a cluster in which the far member has won an election. A transfer by the operator would
/// suspend leader placement.
fn start_with_far_leader(program: &Program) -> Result<ComparedCluster, Failure> {
    let network = Network::new(3)?;
    set_links(&network);
    let cluster = ComparedCluster::start(program, network)?;
    for _ in 0..ELECTIONS_MAX {
        cluster.leader()?;
        (0..cluster.network.hosts()).try_for_each(|host| cluster.wait_for_write(host))?;
        let leader = cluster.leader()?;
        if leader == FAR_HOST {
            return Ok(cluster);
        }
        // The close follower misses a write, so that it cannot win a Raft election.
        cluster
            .network
            .set_between(CLOSE_HOSTS[0], CLOSE_HOSTS[1], Link::CUT);
        cluster.wait_for_write(leader)?;
        cluster.network.isolate(leader);
        cluster.wait_for_write(FAR_HOST)?;
        set_links(&cluster.network);
    }
    Err(format!(
        "the far member of {} has lost {ELECTIONS_MAX} elections",
        program.name
    )
    .into())
}

/// Starts a cluster with leader placement, and writes until a close member leads. Returns the
/// cluster and the time that the move took, or `None` if the program has no leader placement.
fn start_placed(program: &Program) -> Result<Option<(ComparedCluster, Duration)>, Failure> {
    if program.kind == Kind::Etcd {
        return Ok(None);
    }
    let Some(program) = program.with_flag("leader-placement", "latency")? else {
        return Ok(None);
    };
    let cluster = start_with_far_leader(&program)?;
    let begin = Instant::now();
    while cluster.leader()? == FAR_HOST {
        if begin.elapsed() > MOVE_TIMEOUT {
            return Err(format!(
                "the far member of {} still leads after {MOVE_TIMEOUT:?}",
                program.name
            )
            .into());
        }
        let load = OpenLoop::new(Duration::from_secs(1));
        open_loop(
            &cluster,
            &CLOSE_HOSTS,
            Request::Write(VALUE),
            load,
            PACED_RATE,
        )?;
    }
    Ok(Some((cluster, begin.elapsed())))
}
