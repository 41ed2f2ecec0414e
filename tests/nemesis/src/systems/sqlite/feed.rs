//! [`Feed`]: a consumer of the change feed, which collects the numbers of the orders.

use std::io::Read;

use anyhow::{Context, Result, bail, ensure};
use replicated_sqlite::Value;

use super::orders::INSERT;
use super::{Connector, FEED_PORT};
use crate::cluster::{TIMEOUT, address};
use crate::http::{self, Status};
use crate::workloads::store::REQUEST_TIMEOUT;

/// The status of a member that no longer has a position.
const GONE: Status = Status(410);
/// Selects the position of the feed, and then the orders before it, from one state.
const STATE: &str = "SELECT value FROM (
    SELECT 0 AS id, next AS value FROM quorate_feed UNION ALL SELECT id, number FROM orders
) ORDER BY id";

pub(super) struct Feed {
    position: String,
    /// The numbers of the orders before `position`.
    pub(super) numbers: Vec<i64>,
    /// For each gap, how many of `numbers` come from the table, because no member had their page.
    gaps: Vec<usize>,
}

impl Feed {
    /// Returns a consumer that begins after the current state.
    pub(super) fn read_state(connector: &Connector<'_>) -> Result<Self> {
        let member = connector.cluster.members()[0];
        let values = connector.session(member, Some(TIMEOUT))?.select(STATE)?;
        let [Value::Text(position), numbers @ ..] = &values[..] else {
            bail!("the feed has no position");
        };
        let number = |value: &Value| match value {
            Value::Integer(number) => Ok(*number),
            _ => bail!("an order has the number {value:?}"),
        };
        Ok(Self {
            position: position.clone(),
            numbers: numbers.iter().map(number).collect::<Result<_>>()?,
            gaps: Vec::new(),
        })
    }

    /// Reads the next page from `member`, or from another member if `member` no longer has it.
    ///
    /// A member loses its earlier log when it receives a snapshot. If all members lack the page, the
    /// consumer reads the state again, and [`check_gaps`](Self::check_gaps) fails the run.
    pub(super) fn advance(&mut self, connector: &Connector<'_>, member: u64) -> Result<()> {
        let mut members = connector.cluster.members();
        members.sort_by_key(|other| *other != member);
        for member in members {
            match self.read_page(member) {
                Err(error) if error.downcast_ref() == Some(&GONE) => {}
                result => return result,
            }
        }
        let state = Self::read_state(connector)?;
        connector.cluster.announce(format_args!(
            "no member has the feed at {}; it continues at {}",
            self.position, state.position
        ));
        self.skip_to(state);
        Ok(())
    }

    /// Continues after `state`. The numbers from earlier pages stay, so that they are still checked.
    fn skip_to(&mut self, state: Self) {
        let missed = state.numbers.get(self.numbers.len()..).unwrap_or_default();
        self.gaps.push(missed.len());
        self.numbers.extend(missed);
        self.position = state.position;
    }

    /// Fails after any gap: no crash drops the log that the members retain.
    pub(super) fn check_gaps(&self) -> Result<()> {
        let (gaps, total) = (&self.gaps, self.numbers.len());
        ensure!(
            gaps.is_empty(),
            "the feed has skipped {gaps:?} of {total} orders"
        );
        Ok(())
    }

    fn read_page(&mut self, member: u64) -> Result<()> {
        let request = format!("GET /changes/{}", self.position);
        let mut page = String::new();
        http::send(address(member, FEED_PORT), &request, "", REQUEST_TIMEOUT)?
            .read_to_string(&mut page)?;
        let page: serde_json::Value = serde_json::from_str(&page)?;
        page["next"]
            .as_str()
            .context("the page has no position")?
            .clone_into(&mut self.position);
        let statements = page["changes"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|it| &it["statements"][0]);
        self.numbers.extend(
            statements
                .filter(|it| it[0] == INSERT)
                .filter_map(|it| it[1].as_i64()),
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(numbers: &[i64]) -> Feed {
        Feed {
            position: format!("{}.0", numbers.len()),
            numbers: numbers.to_vec(),
            gaps: Vec::new(),
        }
    }

    #[test]
    fn gap_keeps_wrong_numbers_of_earlier_pages() {
        let mut consumer = feed(&[2, 1]);
        consumer.skip_to(feed(&[1, 2, 3]));
        assert_eq!(consumer.numbers, [2, 1, 3]);
        assert_eq!(consumer.position, "3.0");
    }

    #[test]
    fn any_gap_is_rejected() {
        let mut consumer = feed(&[1, 2]);
        assert!(consumer.check_gaps().is_ok());
        consumer.skip_to(feed(&[1, 2]));
        assert!(consumer.check_gaps().is_err());
    }
}
