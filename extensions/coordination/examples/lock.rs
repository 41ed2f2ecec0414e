//! A lock with fencing tokens: the protected resource rejects a holder that was paused and has lost
//! the lock.

use std::{error::Error, sync::Mutex};

use quorate::Raft;
use quorate::local::cluster_on;
use quorate_coordination::{Coordination, Store};

/// A resource outside the cluster: the highest fencing token seen so far, and the text of the
/// report.
#[derive(Default)]
struct Report(Mutex<ReportState>);

#[derive(Default)]
struct ReportState {
    highest_token: u64,
    text: String,
}

impl Report {
    fn write(&self, token: u64, text: &str) -> Result<(), String> {
        let mut report = self.0.lock().map_err(|error| error.to_string())?;
        if token < report.highest_token {
            return Err(format!(
                "token {token} is stale, the highest token is {}",
                report.highest_token
            ));
        }
        report.highest_token = token;
        text.clone_into(&mut report.text);
        Ok(())
    }
}

#[tokio::main]
#[cfg_attr(test, test)]
async fn main() -> Result<(), Box<dyn Error>> {
    let [a, b, _c] = cluster_on::<Raft, _, 3>(Store::default)?; // three nodes in this process
    let a = Coordination::new(a)?;
    let b = Coordination::new(b)?;
    let report = Report::default();

    let lock = a.lock("report").await?;
    let stale_token = lock.fencing_token();
    report.write(stale_token, "by a")?;
    lock.release().await?; // or the lease expires while `a` is paused

    let lock = b.lock("report").await?;
    report.write(lock.fencing_token(), "by b")?;
    let refused = report.write(stale_token, "by a, too late");
    println!("{refused:?}");
    assert!(refused.is_err());
    Ok(())
}
