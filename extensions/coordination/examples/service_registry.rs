//! A service registry: each instance is registered under a lease, and clients watch for changes.

use std::error::Error;
use std::time::Duration;

use quorate::Raft;
use quorate::local::cluster_on;
use quorate_coordination::{Coordination, KeyRange, RangeQuery, Store};

#[tokio::main]
#[cfg_attr(test, test)]
async fn main() -> Result<(), Box<dyn Error>> {
    let [a, b, _c] = cluster_on::<Raft, _, 3>(Store::default)?; // three nodes in this process
    let a = Coordination::new(a)?;
    let b = Coordination::new(b)?;

    // An instance registers. If the instance dies, its key expires with the lease after 10 s.
    let registration = a.lease(Duration::from_secs(10)).await?;
    registration.put("services/web/1", "10.0.0.1:80").await?;

    // A client lists all instances, then watches from the next revision.
    let web = KeyRange::prefix("services/web/");
    let listed = b.range(RangeQuery::new(web.clone())).await?;
    println!("{:?}", listed.pairs);
    assert_eq!(listed.pairs.len(), 1);
    let mut changes = b.watch(web, Some(listed.revision.next())).await?;

    registration.revoke().await?; // graceful shutdown
    for event in changes.next().await?.events {
        println!(
            "{:?} is {}",
            event.now.key,
            if event.is_delete { "gone" } else { "there" }
        );
        assert!(event.is_delete);
    }
    Ok(())
}
