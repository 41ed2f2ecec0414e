//! [`Ledger`]: the history of transfers and audits, and its checker.
//!
//! Each teller makes its transfers one after another, and each transfer also increments the
//! teller's counter. So the counters in an audit say exactly which transfers the audit includes,
//! and these transfers determine every balance.

use std::ops::Range;
use std::time::Instant;

pub(super) const ACCOUNTS: u64 = 16;
pub(super) const OPENING_BALANCE: u64 = 100;
pub(super) const TELLERS: usize = 3;

/// A transfer that a teller repeats until it has a result.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) amount: u64,
    pub(super) invoked: Instant,
    /// The time of the result, and whether the funds were sufficient. `None` while the transfer is
    /// in flight.
    pub(super) result: Option<(Instant, bool)>,
}

/// A snapshot of all counters and balances.
#[derive(Clone, Debug)]
pub(super) struct Audit {
    /// How the snapshot was read.
    pub(super) source: &'static str,
    pub(super) time: Range<Instant>,
    pub(super) counters: Vec<u64>,
    pub(super) balances: Vec<u64>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Ledger {
    pub(super) transfers: [Vec<Transfer>; TELLERS],
    pub(super) audits: Vec<Audit>,
}

impl Ledger {
    /// Returns the first anomaly of an audit.
    pub(super) fn check(&self) -> Result<(), String> {
        self.audits
            .iter()
            .enumerate()
            .try_for_each(|(index, audit)| {
                self.check_audit(audit)
                    .map_err(|anomaly| format!("audit {index} ({}): {anomaly}", audit.source))
            })
    }

    fn check_audit(
        &self,
        Audit {
            time,
            counters,
            balances,
            ..
        }: &Audit,
    ) -> Result<(), String> {
        let sum: u64 = balances.iter().sum();
        if sum != ACCOUNTS * OPENING_BALANCE {
            return Err(format!(
                "the sum is {sum}, not {}: {balances:?}",
                ACCOUNTS * OPENING_BALANCE
            ));
        }
        let mut included = Vec::new();
        for (teller, (transfers, counter)) in self.transfers.iter().zip(counters).enumerate() {
            let acknowledged =
                transfers.partition_point(|it| it.result.is_some_and(|(at, _)| at < time.start));
            let invoked = transfers.partition_point(|it| it.invoked <= time.end);
            if *counter < acknowledged as u64 {
                return Err(format!(
                    "lost: teller {teller} has {counter} of {acknowledged} acknowledged transfers"
                ));
            }
            if *counter > invoked as u64 {
                return Err(format!(
                    "doubled: teller {teller} has {counter} of {invoked} transfers"
                ));
            }
            included.extend(&transfers[..*counter as usize]);
        }
        let mut expected = vec![OPENING_BALANCE; ACCOUNTS as usize];
        for Transfer {
            from,
            to,
            amount,
            result,
            ..
        } in included
        {
            // Only a run that has failed for another reason leaves a transfer without a result.
            let Some((_, is_covered)) = result else {
                return Ok(());
            };
            // The tellers' transfers are not in their serial order here, so a balance may be
            // negative meanwhile.
            let amount = if *is_covered { *amount } else { 0 };
            expected[*from as usize] = expected[*from as usize].wrapping_sub(amount);
            expected[*to as usize] = expected[*to as usize].wrapping_add(amount);
        }
        if *balances != expected {
            return Err(format!(
                "the transfers {counters:?} result in {expected:?}, not in {balances:?}"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Checks an audit from time 5 to 6. Teller 0 transfers 10 from account 0 to account 1 at time
    /// 1, has insufficient funds at time 3, and transfers 10 again at time 6 and at time 8.
    fn check(counter: u64, balances: [u64; 2]) -> Result<(), String> {
        let start = Instant::now();
        let at = |time| start + Duration::from_secs(time);
        let transfer = |(time, is_covered)| Transfer {
            from: 0,
            to: 1,
            amount: 10,
            invoked: at(time),
            result: Some((at(time + 1), is_covered)),
        };
        let mut ledger = Ledger::default();
        ledger.transfers[0] = [(1, true), (3, false), (6, true), (8, true)]
            .map(transfer)
            .into();
        let mut all = vec![OPENING_BALANCE; ACCOUNTS as usize];
        all[..2].copy_from_slice(&balances);
        ledger.audits.push(Audit {
            source: "test",
            time: at(5)..at(6),
            counters: vec![counter, 0, 0],
            balances: all,
        });
        ledger.check()
    }

    #[test]
    fn audit_with_or_without_concurrent_transfer_is_accepted() {
        assert_eq!(check(2, [90, 110]), Ok(()));
        assert_eq!(check(3, [80, 120]), Ok(()));
    }

    #[test]
    fn seeded_anomalies_are_rejected() {
        for (anomaly, counter, balances, expected) in [
            ("half a transfer", 3, [80, 110], "the sum is"),
            ("lost transfer", 0, [100, 100], "lost"),
            ("lost transfer without funds", 1, [90, 110], "lost"),
            ("doubled transfer", 4, [70, 130], "doubled"),
            ("balances without their counter", 2, [80, 120], "result in"),
            ("counter without its balances", 3, [90, 110], "result in"),
        ] {
            let result = check(counter, balances);
            assert!(
                result.as_ref().is_err_and(|text| text.contains(expected)),
                "{anomaly}: {result:?}"
            );
        }
    }
}
