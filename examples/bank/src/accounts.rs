//! The bank's transactions. They work the same on the table of a host and on a remote table.

use quorate_partitions::KeyRange;
use quorate_transactions::{Error, Table, Transaction, TransactionName};

const PREFIX: &str = "account/";
/// Number of accounts that a single transaction opens.
const BATCH: usize = 100;

/// Returns the key of an account. The leading zeros sort the keys by number.
pub(crate) fn key(account: u32) -> String {
    format!("{PREFIX}{account:08}")
}

/// Opens the accounts below `count` with `balance`. An account that exists keeps its balance.
pub(crate) async fn open(table: &Table, count: u32, balance: u64) -> Result<(), Error> {
    for first in (0..count).step_by(BATCH) {
        let open_batch = async |t: &mut Transaction| {
            let keys: Vec<String> = (first..count).take(BATCH).map(key).collect();
            let balances = t.get_many::<u64>(&keys).await?;
            for (key, existing) in keys.iter().zip(balances) {
                if existing.is_none() {
                    t.put(key, balance)?;
                }
            }
            Ok::<_, Error>(())
        };
        table.transact(open_batch).await?;
    }
    Ok(())
}

/// Transfers `amount` at most once under `name`. Returns `false` if the balance of `from` is too
/// low.
pub(crate) async fn transfer(
    table: &Table,
    name: &TransactionName,
    from: u32,
    to: u32,
    amount: u64,
) -> Result<bool, Error> {
    table
        .transact_as(name, async |t| {
            // One round trip reads both accounts. The run answers each later `get` itself, and
            // includes its own writes, so `from` and `to` may be equal.
            t.get_many::<u64>([key(from), key(to)]).await?;
            let Some(left) = existing_balance(t, from).await?.checked_sub(amount) else {
                return Ok(false);
            };
            t.put(key(from), left)?;
            let balance = existing_balance(t, to).await?.checked_add(amount);
            t.put(
                key(to),
                balance.ok_or_else(|| refused(to, "cannot hold that much"))?,
            )?;
            Ok(true)
        })
        .await
}

async fn existing_balance(transaction: &mut Transaction, account: u32) -> Result<u64, Error> {
    transaction
        .get(key(account))
        .await?
        .ok_or_else(|| refused(account, "does not exist"))
}

/// Returns the current balance of an account.
pub(crate) async fn balance(table: &Table, account: u32) -> Result<u64, Error> {
    table
        .read([key(account)])
        .await?
        .get(key(account))?
        .ok_or_else(|| refused(account, "does not exist"))
}

/// Scans all accounts at a single timestamp, without locks, and passes each number and balance to
/// `visit`. Returns the number of accounts and the sum of their balances.
pub(crate) async fn audit(
    table: &Table,
    mut visit: impl FnMut(u32, u64),
) -> Result<(u64, u128), Error> {
    let mut scan = table
        .scan(KeyRange::new(key(0), format!("{PREFIX}~")))
        .await?;
    let mut accounts = 0;
    let mut total = 0;
    while let Some(page) = scan.next_page().await? {
        for entry in page {
            let number = String::from_utf8_lossy(&entry.key().as_ref()[PREFIX.len()..]).parse();
            let Ok(account) = number else { continue };
            let balance: u64 = entry.value()?;
            visit(account, balance);
            (accounts, total) = (accounts + 1, total + u128::from(balance));
        }
    }
    Ok((accounts, total))
}

fn refused(account: u32, problem: &str) -> Error {
    Error::Refused {
        reason: format!("account {account} {problem}"),
    }
}
