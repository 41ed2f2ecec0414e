//! Dynamic configuration: every instance of a service observes a value while it runs.

use std::error::Error;

use quorate::Raft;
use quorate::local::cluster_on;
use quorate_coordination::{Condition, Coordination, Put, Store, Transaction};

#[tokio::main]
#[cfg_attr(test, test)]
async fn main() -> Result<(), Box<dyn Error>> {
    let [a, b, _c] = cluster_on::<Raft, _, 3>(Store::default)?; // three nodes in this process
    let a = Coordination::new(a)?;
    let b = Coordination::new(b)?;
    a.put("settings/limit", "100").await?;

    // An instance receives the current value, then each new value.
    let mut limit = b.observe("settings/limit");
    let current = limit.next().await?.ok_or("no limit is set")?;
    println!("the limit is {:?}", current.value);

    // An operator updates the value by compare-and-swap.
    let change = Transaction::new()
        .when(Condition::unchanged_since(
            "settings/limit",
            current.mod_revision,
        ))
        .then(Put::new("settings/limit", "200"));
    assert!(a.transaction(change).await?.succeeded);

    let current = limit.next().await?.ok_or("no limit is set")?;
    println!("the limit is {:?}", current.value);
    assert_eq!(current.value, "200");
    Ok(())
}
