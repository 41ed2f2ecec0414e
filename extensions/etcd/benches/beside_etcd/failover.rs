//! Measures the gap in the writes at a follower when the leader fails.

use std::time::{Duration, Instant};

use quorate_load::OpenLoop;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::client::{Client, VALUE};
use crate::cluster::{ComparedCluster, FEW_KEYS, TIMEOUT, uniform_network};
use crate::comparison::{Comparison, Figures, table_of_cases};
use crate::program::Program;
use crate::requests::{Request, key};
use crate::{Failure, REGION, milliseconds};

/// The writes per second. The gap has a resolution of 5 ms.
const RATE: u32 = 200;
/// How long the writes run before the fault, and after the first write that the next leader
/// commits.
const MARGIN: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
enum Fault {
    /// All packets from and to the leader are lost.
    Isolation,
    /// The leader's process gets SIGKILL, so its host closes its connections.
    Kill,
}

/// The times of a write.
struct Write {
    sent: Instant,
    succeeded: Option<Instant>,
}

/// Publishes the rows of both faults.
pub fn measure(comparison: &mut Comparison<'_>) -> Result<(), Failure> {
    let mut table = table_of_cases("failover");
    let programs = comparison.programs;
    for (fault, case) in [
        (Fault::Kill, "the leader's process is killed"),
        (Fault::Isolation, "the leader is partitioned"),
    ] {
        let figures = ["longest gap, ms", "writes without success"];
        comparison.rows(&mut table, case, &figures, |index| {
            fail_over(&programs[index], fault)
        });
    }
    Ok(table.publish()?)
}

/// Injects `fault` into a new cluster of `program`.
fn fail_over(program: &Program, fault: Fault) -> Result<Figures, Failure> {
    let cluster = ComparedCluster::start(program, uniform_network(3, REGION)?)?;
    cluster.leader()?;
    (0..cluster.network.hosts()).try_for_each(|host| cluster.wait_for_write(host))?;
    let leader = cluster.leader()?;
    let inject = || match fault {
        Fault::Isolation => {
            cluster.network.isolate(leader);
            Ok(())
        }
        Fault::Kill => {
            cluster.kill(leader);
            Ok(())
        }
    };
    cluster.with_clients(&[cluster.follower_of(leader)], 16, async |clients| {
        write_through(&clients, inject).await
    })
}

/// Writes in an open loop before, during and after the fault. Returns the longest gap, and the
/// number of writes without success.
async fn write_through(
    clients: &[Client],
    inject: impl FnOnce() -> Result<(), Failure>,
) -> Result<Figures, Failure> {
    let writes = watch::Sender::new(Vec::<Write>::new());
    let send = || {
        let index = writes.borrow().len();
        let writes = writes.clone();
        writes.send_modify(|writes| {
            writes.push(Write {
                sent: Instant::now(),
                succeeded: None,
            });
        });
        let response = Request::Write(VALUE)
            .send(clients[index % clients.len()].clone(), key(index, FEW_KEYS));
        async move {
            response.await?;
            writes.send_modify(|writes| writes[index].succeeded = Some(Instant::now()));
            Ok::<_, Failure>(())
        }
    };
    let fail_over = async {
        sleep(MARGIN).await;
        inject()?;
        let injected = Instant::now();
        let mut observed = writes.subscribe();
        observed
            .wait_for(|writes| {
                writes
                    .iter()
                    .any(|write| write.sent > injected && write.succeeded.is_some())
            })
            .await?;
        let resumed = Instant::now();
        sleep(MARGIN).await;
        Ok::<_, Failure>((injected, resumed))
    };
    let load = OpenLoop::new(TIMEOUT / 4);
    let (injected, resumed) = tokio::select! {
        times = fail_over => times?,
        step = load.run(RATE, send) => return Err(format!("the writes did not resume: {:?}", step?).into()),
    };
    let writes = writes.borrow();
    let successes = writes.iter().filter_map(|write| write.succeeded);
    let mut times: Vec<_> = successes
        .filter(|time| *time > injected)
        .chain([injected])
        .collect();
    times.sort_unstable();
    let gap = times
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .max()
        .unwrap_or_default();
    let unsuccessful = writes
        .iter()
        .filter(|write| write.sent < resumed && write.succeeded.is_none());
    Ok(vec![milliseconds(gap), unsuccessful.count() as f64])
}
