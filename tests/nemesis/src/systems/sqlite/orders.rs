//! [`Orders`]: transactions with side effects. Each order must fire its timer once, reach the
//! webhook, and appear in the change feed.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use anyhow::{Result, bail, ensure};
use quorate_lock::lock;
use replicated_sqlite::{Command, Statement, Value};

use super::feed::Feed;
use super::webhook::Webhook;
use super::{Connector, Session, files};
use crate::cluster::{NemesisCluster, TIMEOUT};
use crate::systems::random_member;
use crate::workloads::{Client, Successes, Workload};

const WRITERS: usize = 2;
/// The difference between the numbers of the first orders of two writers.
const NUMBERS_PER_WRITER: i64 = 1_000_000_000;

/// An order has the time of its entry, which must be the same on all members. Its timer is due
/// after 1 to 2 s.
pub(super) const SCHEMA: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, number CHECK (number > 0), at DEFAULT (datetime('subsec')))",
    "CREATE TABLE IF NOT EXISTS reminders (number, at DEFAULT (datetime('subsec')))",
    "CREATE TRIGGER IF NOT EXISTS ordered AFTER INSERT ON orders BEGIN
        INSERT INTO quorate_outbox (body) VALUES (NEW.number);
        INSERT INTO quorate_timers (due_ms, sql)
        VALUES ((unixepoch() + 2) * 1000, 'INSERT INTO reminders (number) VALUES (' || NEW.number || ')');
    END",
];
/// With `ROLLBACK`, an invalid number makes SQLite undo the whole batch, which includes the
/// transactions of other clients.
pub(super) const INSERT: &str = "INSERT OR ROLLBACK INTO orders (number) VALUES (?)";

pub(super) struct Orders<'a> {
    connector: Arc<Connector<'a>>,
    webhook: Webhook,
    /// The number of acknowledged orders of each writer.
    counts: [AtomicI64; WRITERS],
    feed: Mutex<Feed>,
    successes: Successes,
}

impl Session<'_> {
    /// Returns the values that a query selects.
    pub(super) fn select(&self, sql: &str) -> Result<Vec<Value>> {
        let results = self
            .runtime
            .block_on(self.client.query(&vec![Statement::new(sql)]))??;
        Ok(results
            .into_iter()
            .flat_map(|result| result.rows.concat())
            .collect())
    }

    fn numbers(&self, sql: &str) -> Result<Vec<i64>> {
        let number = |value| {
            if let Value::Integer(it) = value {
                Ok(it)
            } else {
                bail!("{sql}: {value:?}")
            }
        };
        self.select(sql)?.into_iter().map(number).collect()
    }

    /// Inserts orders in one transaction. Returns false if the transaction was rejected.
    fn order(&self, numbers: &[i64]) -> Result<bool> {
        let statements = numbers
            .iter()
            .map(|number| Statement::new(INSERT).bind(*number))
            .collect();
        Ok(self
            .runtime
            .block_on(self.client.execute(&Command::Transaction(statements)))?
            .is_ok())
    }
}

/// Fails unless `found` has exactly the `expected` numbers, in their order.
fn expect_same(subject: &str, found: &[i64], expected: &[i64]) -> Result<()> {
    let same = found
        .iter()
        .zip(expected)
        .take_while(|(found, expected)| found == expected)
        .count();
    let found = found.get(same);
    let expected = expected.get(same);
    ensure!(
        found == expected,
        "{subject}: order {same} is {found:?}, not {expected:?}"
    );
    Ok(())
}

impl<'a> Orders<'a> {
    /// Starts the receiver of the webhook. The tables must exist.
    pub(super) fn start(connector: Arc<Connector<'a>>) -> Result<Self> {
        let feed = connector
            .cluster
            .retry("the start of the feed", || Feed::read_state(&connector))?;
        let webhook = Webhook::start()?;
        Ok(Self {
            connector,
            webhook,
            counts: Default::default(),
            feed: Mutex::new(feed),
            successes: Successes::default(),
        })
    }

    /// Places orders with consecutive numbers. The client must get a response to each request, and
    /// each order must exist once.
    fn run_writer(&self, mut client: Client<'_>) -> Result<()> {
        let count = &self.counts[client.number as usize];
        let base = client.number.cast_signed() * NUMBERS_PER_WRITER;
        let select = format!(
            "SELECT count(*) FROM orders WHERE number / {NUMBERS_PER_WRITER} = {}",
            client.number
        );
        while client.pace() {
            let members = client.cluster.members();
            let first = random_member(client.cluster, &mut client.random)?;
            let session = self.connector.session(first, Some(TIMEOUT))?;
            while client.pace() && client.cluster.members() == members {
                let next = count.load(Relaxed) + 1;
                if client.random.one_in(5) {
                    ensure!(
                        !session.order(&[base + next, 0])?,
                        "an invalid order was accepted"
                    );
                }
                ensure!(
                    session.order(&[base + next])?,
                    "order {} was rejected",
                    base + next
                );
                count.store(next, Relaxed);
                self.successes.count(true);
                let found = session.numbers(&select)?;
                ensure!(
                    found == [next],
                    "writer {} finds {found:?} of its {next} orders",
                    client.number
                );
                self.successes.count(false);
            }
        }
        Ok(())
    }
}

impl Workload for Orders<'_> {
    fn name(&self) -> &'static str {
        "orders"
    }

    fn clients(&self) -> u64 {
        WRITERS as u64 + 1
    }

    fn run_client(&self, mut client: Client<'_>) -> Result<()> {
        if client.number < WRITERS as u64 {
            return self.run_writer(client);
        }
        while client.pace() {
            let member = random_member(client.cluster, &mut client.random)?;
            if let Err(error) = lock(&self.feed).advance(&self.connector, member) {
                client
                    .cluster
                    .log(format_args!("the feed at member {member}: {error:#}"));
            }
        }
        Ok(())
    }

    fn successes(&self) -> &Successes {
        &self.successes
    }

    /// A member that has installed a snapshot lacks the earlier changes. So a single member may have
    /// the next page of the feed.
    fn catch_up(&self, cluster: &NemesisCluster) -> Result<()> {
        let mut members = cluster.members();
        cluster.retry("the next page of the feed", || {
            members.rotate_left(1);
            lock(&self.feed).advance(&self.connector, members[0])
        })
    }

    fn read_final_state(&self, cluster: &NemesisCluster) -> Result<()> {
        let mut members = cluster.members();
        let session = self.connector.session(members[0], Some(TIMEOUT))?;
        cluster.retry("all timers and events", || {
            let pending = session.numbers(
                "SELECT count(*) FROM quorate_timers UNION ALL SELECT count(*) FROM quorate_outbox",
            )?;
            ensure!(
                pending == [0, 0],
                "{pending:?} timers and events are pending"
            );
            Ok(())
        })?;
        let numbers_of = |(writer, count): (i64, &AtomicI64)| {
            (1..=count.load(Relaxed)).map(move |number| writer * NUMBERS_PER_WRITER + number)
        };
        let acknowledged: Vec<_> = (0..).zip(&self.counts).flat_map(numbers_of).collect();
        for table in ["orders", "reminders"] {
            let found = session.numbers(&format!("SELECT number FROM {table} ORDER BY number"))?;
            expect_same(&format!("the table {table}"), &found, &acknowledged)?;
        }
        let committed = session.numbers("SELECT number FROM orders ORDER BY id")?;
        expect_same("the webhook", &self.webhook.events()?, &committed)?;
        let mut feed = lock(&self.feed);
        cluster.retry("the end of the feed", || {
            members.rotate_left(1);
            if feed.numbers.last() != committed.last() {
                feed.advance(&self.connector, members[0])?;
            }
            expect_same("the feed", &feed.numbers, &committed)
        })?;
        feed.check_gaps()?;
        files::check(cluster)?;
        cluster.announce(format_args!(
            "{} orders have had their effects; the databases are equal",
            committed.len()
        ));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_doubled_or_reordered_number_is_rejected() {
        assert!(expect_same("test", &[1, 2], &[1, 2]).is_ok());
        for found in [&[1][..], &[2], &[1, 1, 2], &[1, 2, 2], &[2, 1]] {
            assert!(expect_same("test", found, &[1, 2]).is_err(), "{found:?}");
        }
    }
}
