//! Measures the highest sustained rate of writes, and the latency at half of that rate.

use std::time::Duration;

use quorate_load::{OpenLoop, Saturation, Table, rounds};

use crate::client::VALUE;
use crate::cluster::ComparedCluster;
use crate::comparison::Comparison;
use crate::program::Kind;
use crate::requests::{CLIENTS, LATENCIES, Request, closed_writes, key, latencies};
use crate::{Failure, REGION};

/// The median latency at the sustained rate is the round trip plus this time.
const QUEUEING_DELAY: Duration = Duration::from_millis(50);
const SUSTAINED: &str = "highest sustained rate";
const RATIO: &str = "ratio to the faster etcd";

/// Publishes the rates and the latencies at a round trip of `REGION`. The first cluster must run
/// `quorate-etcd`.
pub fn measure(
    comparison: &mut Comparison<'_>,
    clusters: &[ComparedCluster],
) -> Result<(), Failure> {
    let options = comparison.options;
    clusters.iter().for_each(|it| it.set_round_trip(REGION));
    let writers = format!("{CLIENTS} writers");
    let mut rates = Table::new("beside-etcd", &["load"]);
    for load in [SUSTAINED, &writers] {
        for (_, cluster) in rounds(options.rounds.get(), clusters) {
            let name = &cluster.program.name;
            let result = cluster.at_leader(|leader| {
                let rate = if load == SUSTAINED {
                    saturate(cluster, leader, options.seconds)?
                } else {
                    closed_writes(cluster, leader, CLIENTS, options.seconds)?.per_second
                };
                Ok(vec![rate])
            });
            let rate = comparison.report(&format!("{load}: {name}"), 1, result)[0];
            rates.record(&[load], name, rate);
        }
    }
    let names: Vec<_> = clusters.iter().map(|it| it.program.name.as_str()).collect();
    let etcds = clusters.iter().filter(|it| it.program.kind == Kind::Etcd);
    let etcds: Vec<_> = etcds.map(|it| it.program.name.as_str()).collect();
    for load in [SUSTAINED, &writers] {
        if let Some(etcd) = rates.highest(&[load], &etcds) {
            let ours = rates.samples(&[load], names[0]);
            rates.set(
                &[load],
                RATIO,
                ours.relative_to(&rates.samples(&[load], etcd)),
            );
        }
    }
    rates.publish()?;
    rates.publish_plot(
        "Synced writes per second at a round trip of 1 ms: median and range",
        &names,
    )?;

    let faster_etcd = rates.highest(&[SUSTAINED], &etcds);
    let compared = clusters.iter().filter(|it| {
        it.program.kind == Kind::Quorate || Some(it.program.name.as_str()) == faster_etcd
    });
    let mut halves = Vec::new();
    for cluster in compared {
        let rate = rates.samples(&[SUSTAINED], &cluster.program.name).median();
        halves.push((cluster, half(rate.ok_or("a server has completed no run")?)));
    }
    measure_latencies(comparison, &halves)
}

/// Publishes the latencies of each cluster at its own rate, and at the lowest of those rates.
fn measure_latencies(
    comparison: &mut Comparison<'_>,
    rates: &[(&ComparedCluster, u32)],
) -> Result<(), Failure> {
    let lowest = rates.iter().map(|(_, rate)| *rate).min().unwrap_or(0);
    let mut cases = Vec::new();
    for &(cluster, rate) in rates {
        cases.push((cluster, "half of its sustained rate", rate));
        if rate > lowest {
            cases.push((cluster, "the slower server's load", lowest));
        }
    }
    let open_loop = OpenLoop::new(comparison.options.seconds);
    let mut table = Table::new("etcd-latency", &["server", "load"]);
    for (_, (cluster, load, rate)) in rounds(comparison.options.rounds.get(), cases) {
        let row = [cluster.program.name.as_str(), load];
        let result = cluster.at_leader(|leader| {
            latencies(cluster, &[leader], Request::Write(VALUE), open_loop, rate)
        });
        table.record(&row, "offered writes/s", rate.into());
        let values = comparison.report(&row.join(": "), LATENCIES.len(), result);
        for (figure, value) in LATENCIES.into_iter().zip(values) {
            table.record(&row, figure, value);
        }
    }
    Ok(table.publish()?)
}

/// Returns half of `rate`, as the rate of an open loop.
#[expect(clippy::cast_sign_loss, reason = "a rate is positive")]
pub fn half(rate: f64) -> u32 {
    (rate / 2.0).ceil() as u32
}

/// Returns the writes per second that the member on `host` sustains at a round trip of `REGION`.
pub fn saturate(cluster: &ComparedCluster, host: usize, time: Duration) -> Result<f64, Failure> {
    cluster.with_clients(&[host], CLIENTS, async |clients| {
        let mut index = 0;
        let write = || {
            index += 1;
            Request::Write(VALUE).send(clients[index % CLIENTS].clone(), key(index, cluster.keys))
        };
        let saturation = Saturation::new(time, REGION + QUEUEING_DELAY);
        Ok(saturation.run(write).await?.per_second)
    })
}
