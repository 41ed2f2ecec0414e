//! [`Watches`]: watchers of all keys, which resume at another member after an error, and a writer
//! that records its revisions.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_lock::lock;
use serde_json::{Value, json};

use super::{Gateway, number};
use crate::cluster::NemesisCluster;
use crate::systems::random_member;
use crate::workloads::store::REQUEST_TIMEOUT;
use crate::workloads::{Client, Successes, Verdict, Workload};

const WATCHERS: u64 = 2;
/// The revision of the first write.
const FIRST_REVISION: u64 = 2;
/// The mean number of responses after which a watcher resumes at another member.
const RESPONSES_PER_CONNECTION: u64 = 100;

#[derive(Default)]
pub(super) struct Watches {
    revisions: Mutex<Revisions>,
    successes: Successes,
}

/// What the clients know about each revision.
#[derive(Default)]
struct Revisions {
    /// The events, as the first watcher has received them.
    events: BTreeMap<u64, Vec<Value>>,
    /// The value of each acknowledged put of the writer.
    puts: BTreeMap<u64, String>,
}

impl Revisions {
    /// Records the events of a response to a watcher that expects the revision `next`. Fails if
    /// they skip or repeat a revision, or differ from the events of another watcher.
    fn record(&mut self, next: &mut u64, events: &[Value]) -> Result<()> {
        let revision_of = |event: &Value| number(&event["kv"]["mod_revision"]);
        for events in events.chunk_by(|first, second| revision_of(first) == revision_of(second)) {
            ensure!(
                revision_of(&events[0]) == Some(*next),
                "a watch got {events:?} instead of revision {next}"
            );
            let known = self.events.entry(*next).or_insert_with(|| events.to_vec());
            ensure!(known == events, "two watches got {known:?} and {events:?}");
            *next += 1;
        }
        Ok(())
    }

    /// Checks that each acknowledged put is the event of its revision, as far as the watchers have
    /// come.
    fn check_puts(&self) -> Result<(), String> {
        for (revision, value) in &self.puts {
            if let Some(events) = self
                .events
                .get(revision)
                .filter(|it| it[0]["kv"]["value"] != *value)
            {
                return Err(format!(
                    "the put of {value} has revision {revision}, whose events are {events:?}"
                ));
            }
        }
        Ok(())
    }
}

/// Watches all keys from `revision` on. Returns the events of each response, until the connection
/// fails or is silent for a timeout.
fn watch(member: u64, revision: u64) -> impl Iterator<Item = Vec<Value>> {
    let all = BASE64_STANDARD.encode([0]);
    let request =
        json!({ "create_request": { "key": all, "range_end": all, "start_revision": revision } });
    let lines = Gateway(member)
        .send("watch", &request, REQUEST_TIMEOUT)
        .into_iter()
        .flat_map(BufRead::lines);
    let responses = lines.map_while(|line| serde_json::from_str::<Value>(&line.ok()?).ok());
    responses.filter_map(|response| response["result"]["events"].as_array().cloned())
}

impl Watches {
    fn run_writer(&self, mut client: Client<'_>) -> Result<()> {
        let mut gateway = Gateway(random_member(client.cluster, &mut client.random)?);
        let mut count = 0_u64;
        while client.pace() {
            count += 1;
            let [key, value] =
                ["watched".to_owned(), count.to_string()].map(|it| BASE64_STANDARD.encode(it));
            if let Ok(response) = gateway.call(
                "kv/put",
                &json!({ "key": key, "value": value }),
                REQUEST_TIMEOUT,
            ) {
                let revision =
                    number(&response["header"]["revision"]).context("a put has no revision")?;
                let is_new = lock(&self.revisions).puts.insert(revision, value).is_none();
                ensure!(is_new, "two puts have revision {revision}");
                self.successes.count(true);
            } else {
                gateway = Gateway(random_member(client.cluster, &mut client.random)?);
            }
        }
        Ok(())
    }
}

impl Workload for Watches {
    fn name(&self) -> &'static str {
        "watches"
    }

    fn clients(&self) -> u64 {
        WATCHERS + 1
    }

    fn run_client(&self, mut client: Client<'_>) -> Result<()> {
        if client.number == WATCHERS {
            return self.run_writer(client);
        }
        let mut next = FIRST_REVISION;
        while client.pace() {
            let member = random_member(client.cluster, &mut client.random)?;
            for events in watch(member, next) {
                lock(&self.revisions)
                    .record(&mut next, &events)
                    .with_context(|| format!("member {member}"))?;
                self.successes.count(false);
                if client.is_stopped() || client.random.one_in(RESPONSES_PER_CONNECTION) {
                    break;
                }
            }
        }
        Ok(())
    }

    fn successes(&self) -> &Successes {
        &self.successes
    }

    /// Watches the whole history at each member, up to the last revision that a client knows.
    fn read_final_state(&self, cluster: &NemesisCluster) -> Result<()> {
        let mut revisions = lock(&self.revisions);
        let last = revisions
            .events
            .keys()
            .chain(revisions.puts.keys())
            .max()
            .copied()
            .unwrap_or_default();
        for member in cluster.members() {
            let mut next = FIRST_REVISION;
            cluster.retry(&format!("the history at member {member}"), || {
                let mut responses = watch(member, next);
                while next <= last {
                    let events = responses
                        .next()
                        .with_context(|| format!("revision {next} is missing"))?;
                    if let Err(anomaly) = revisions.record(&mut next, &events) {
                        return Ok(Err(anomaly.context(format!("member {member}"))));
                    }
                }
                Ok(Ok(()))
            })??;
        }
        Ok(())
    }

    fn check(&self, _: &NemesisCluster) -> Result<Vec<Verdict>> {
        let revisions = lock(&self.revisions);
        let summary = format!(
            "{} revisions, {} puts",
            revisions.events.len(),
            revisions.puts.len()
        );
        let result = revisions.check_puts().map(|()| summary);
        Ok(vec![Verdict {
            checker: "watches",
            detects_stale_reads: false,
            result,
        }])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a watcher that has received these revisions and values, after another watcher has
    /// received "a" and "b".
    fn is_accepted(second: &[(u64, &str)], put: (u64, &str)) -> bool {
        let event = |(revision, value): &(u64, &str)| json!({ "kv": { "mod_revision": revision.to_string(), "value": value } });
        let mut revisions = Revisions {
            puts: [(put.0, put.1.to_owned())].into(),
            ..Revisions::default()
        };
        let mut record = |events: &[(u64, &str)]| {
            let mut next = FIRST_REVISION;
            events
                .iter()
                .all(|it| revisions.record(&mut next, &[event(it)]).is_ok())
        };
        record(&[(2, "a"), (3, "b")]) && record(second) && revisions.check_puts().is_ok()
    }

    #[test]
    fn watch_with_seeded_anomaly_is_rejected() {
        assert!(is_accepted(&[(2, "a"), (3, "b"), (4, "c")], (4, "c")));
        assert!(!is_accepted(&[(2, "a"), (4, "c")], (2, "a")), "a gap");
        assert!(
            !is_accepted(&[(2, "a"), (2, "a")], (2, "a")),
            "a repetition"
        );
        assert!(
            !is_accepted(&[(2, "a"), (3, "c")], (2, "a")),
            "diverged members"
        );
        assert!(!is_accepted(&[(2, "a")], (3, "c")), "a lost put");
    }
}
