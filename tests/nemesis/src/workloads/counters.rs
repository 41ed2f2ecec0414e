//! [`Counters`]: each process of `quorate-kv client` increments its own counter, and each increment
//! must take effect exactly once.

use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::{Context, Result, ensure};
use quorate_tests::process::Dialog;

use super::{Client, Successes, Workload};
use crate::cluster::{CLIENT_PORT, NemesisCluster, SECRET_FILE, TIMEOUT, address_list};

const CLIENTS: usize = 2;

#[derive(Default)]
pub(crate) struct Counters {
    /// The number of acknowledged increments of each counter.
    increments: [AtomicU64; CLIENTS],
    successes: Successes,
}

/// A process of `quorate-kv client`.
struct Session(Dialog);

impl Session {
    fn open(cluster: &NemesisCluster, members: &[u64]) -> Result<Self> {
        let mut command = Command::new(cluster.program("quorate-kv")?);
        command.args([
            "client",
            "--servers",
            &address_list(members, CLIENT_PORT),
            "--secret-file",
            SECRET_FILE,
        ]);
        command
            .args(["--deadline", &TIMEOUT.as_secs().to_string()])
            .current_dir(&cluster.directory);
        Ok(Self(Dialog::start(&mut command)?))
    }

    /// Sends a command for a counter, and fails unless the reply is `expected`.
    fn expect(&mut self, command: &str, counter: u64, expected: u64) -> Result<()> {
        self.0.send(&format!("{command} counter-{counter}"))?;
        let reply = self.0.receive().context("`quorate-kv client` has ended")?;
        ensure!(
            reply == expected.to_string(),
            "{command} counter-{counter} returned {reply:?}, not {expected}"
        );
        Ok(())
    }
}

impl Workload for Counters {
    fn name(&self) -> &'static str {
        "counters"
    }

    fn clients(&self) -> u64 {
        CLIENTS as u64
    }

    fn run_client(&self, mut client: Client<'_>) -> Result<()> {
        let increments = &self.increments[client.number as usize];
        // The program takes its members from its command line, so it is restarted after a change of
        // the members.
        while client.pace() {
            let members = client.cluster.members();
            let mut session = Session::open(client.cluster, &members)?;
            while client.pace() && client.cluster.members() == members {
                session.expect("INCR", client.number, increments.load(Relaxed) + 1)?;
                self.successes.count(true);
                session.expect("GET", client.number, increments.fetch_add(1, Relaxed) + 1)?;
                self.successes.count(false);
            }
        }
        Ok(())
    }

    fn successes(&self) -> &Successes {
        &self.successes
    }

    fn read_final_state(&self, cluster: &NemesisCluster) -> Result<()> {
        let mut session = Session::open(cluster, &cluster.members())?;
        let mut counters = (0..)
            .zip(&self.increments)
            .filter(|(_, count)| count.load(Relaxed) > 0);
        counters
            .try_for_each(|(counter, count)| session.expect("GET", counter, count.load(Relaxed)))
    }
}
