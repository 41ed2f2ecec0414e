//! Leader election: one instance works, and the others take over in order. Every instance can
//! observe the leader.

use std::error::Error;

use quorate::Raft;
use quorate::local::cluster_on;
use quorate_coordination::{Coordination, Store};

/// Runs an instance of the service, which works only while it is the leader.
async fn run(
    coordination: Coordination,
    name: &'static str,
) -> Result<(), quorate_coordination::Error> {
    let leadership = coordination.elect("scheduler", name).await?;
    tokio::select! {
        () = work(name) => leadership.resign().await,
        () = leadership.lost() => Ok(()), // another instance may lead now
    }
}

async fn work(name: &str) {
    println!("{name} works");
    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
}

#[tokio::main]
#[cfg_attr(test, test)]
async fn main() -> Result<(), Box<dyn Error>> {
    let [a, b, c] = cluster_on::<Raft, _, 3>(Store::default)?; // three nodes in this process
    let a = Coordination::new(a)?;
    let b = Coordination::new(b)?;
    let c = Coordination::new(c)?;
    let mut leaders = c.observe_leader("scheduler");
    assert!(leaders.next().await?.is_none());

    let first_leadership = a.elect("scheduler", "a").await?;
    let b = tokio::spawn(run(b, "b"));
    let leader = leaders.next().await?.ok_or("nobody leads")?;
    println!("{:?} leads", leader.value);
    assert_eq!(leader.value, "a");
    first_leadership.resign().await?;
    b.await??;
    Ok(())
}
