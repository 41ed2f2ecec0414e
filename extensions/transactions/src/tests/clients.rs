//! Simulated clients that transact, read, cancel at any point, and retry on other hosts. They
//! record the [`History`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use quorate_partitions::KeyRange;
use quorate_testkit::Random;
use quorate_testkit::hosts::Process;
use quorate_tests::simulation::nemesis::FaultState;

use super::backups;
use super::history::{History, Key, Lists, Operation, Response, SCANNED};
use crate::{Entry, Error, HybridTime, Scan, Table, Transaction, TransactionName, View};

pub(super) const KEYS: Key = 12;

pub(super) const fn key(key: Key) -> [u8; 1] {
    [b'a' + key]
}

/// Returns the key to which a list is moved when its key is deleted, or `None` for keys that are
/// never deleted. The checkers join both parts into one list, so a lost, early or undone deletion
/// shows as missing or duplicate numbers.
fn archive(list_key: Key) -> Option<Vec<u8>> {
    (list_key % 4 == 3).then(|| [&key(list_key)[..], b"'"].concat())
}

/// Returns the table keys that store the lists of `keys`, the archive of each list first.
pub(super) fn stored(keys: &[Key]) -> Vec<Vec<u8>> {
    keys.iter()
        .flat_map(|list_key| {
            archive(*list_key)
                .into_iter()
                .chain([key(*list_key).to_vec()])
        })
        .collect()
}

/// Returns the range of the rows of a list in [`SCANNED`].
fn rows_of(list_key: Key) -> KeyRange {
    KeyRange::new(
        [&key(list_key)[..], b"/"].concat(),
        [&key(list_key)[..], b"0"].concat(),
    )
}

/// Returns the key of a row that the transaction `number` writes. Consecutive numbers are far
/// apart, so that splits separate them.
pub(super) fn row_key(list_key: Key, number: u32, suffix: u8) -> Vec<u8> {
    [
        &key(list_key)[..],
        &[b'/', (number % 4) as u8],
        &number.to_be_bytes(),
        &[suffix],
    ]
    .concat()
}

/// Returns the list in `rows`, each of which holds a position and a number.
fn list_of_rows<'a>(rows: impl IntoIterator<Item = &'a Entry>) -> Vec<u32> {
    let mut rows: Vec<(usize, u32)> = rows.into_iter().map(|row| row.value().unwrap()).collect();
    rows.sort_unstable();
    rows.into_iter().map(|(_, number)| number).collect()
}

pub(super) async fn scan_all(mut scan: Scan) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    while let Some(page) = scan.next_page().await? {
        entries.extend(page);
    }
    Ok(entries)
}

/// Returns the smallest range that holds the lists of `keys`.
fn range_of(keys: &[Key]) -> KeyRange {
    KeyRange::new(
        key(*keys.iter().min().unwrap()).to_vec(),
        key(keys.iter().max().unwrap() + 1).to_vec(),
    )
}

/// Returns the lists of `keys` in `entries`. A key that occurs twice has its values twice.
pub(super) fn lists_of_entries(entries: &[Entry], keys: impl IntoIterator<Item = Key>) -> Lists {
    let list = |list_key: Key| {
        if SCANNED.contains(&list_key) {
            return list_of_rows(
                entries
                    .iter()
                    .filter(|entry| rows_of(list_key).contains(&entry.key().0)),
            );
        }
        let named = |name: Vec<u8>| entries.iter().filter(move |entry| entry.key().0 == name);
        let parts = stored(&[list_key]).into_iter().flat_map(named);
        parts
            .flat_map(|entry| entry.value::<Vec<u32>>().unwrap())
            .collect()
    };
    keys.into_iter()
        .map(|list_key| (list_key, list(list_key)))
        .collect()
}

async fn scan_lists(scan: Scan, keys: &[Key]) -> Result<(Lists, HybridTime), Error> {
    let timestamp = scan.timestamp();
    Ok((
        lists_of_entries(&scan_all(scan).await?, keys.iter().copied()),
        timestamp,
    ))
}

/// Reads the lists of `keys` at `timestamp`, or at a current timestamp. Uses a scan if any list has
/// rows.
pub(super) async fn read_lists(
    table: &Table,
    keys: &[Key],
    timestamp: Option<HybridTime>,
) -> Result<(Lists, HybridTime), Error> {
    let view = match (
        keys.iter().any(|list_key| SCANNED.contains(list_key)),
        timestamp,
    ) {
        (true, Some(timestamp)) => {
            return scan_lists(table.scan_at(timestamp, range_of(keys)), keys).await;
        }
        (true, None) => return scan_lists(table.scan(range_of(keys)).await?, keys).await,
        (false, Some(timestamp)) => table.read_at(timestamp, stored(keys)).await?,
        (false, None) => table.read(stored(keys)).await?,
    };
    Ok((lists(&view, keys.iter().copied()), view.moment()))
}

/// State shared by the clients of all processes.
#[derive(Default)]
pub(super) struct ClientState {
    pub(super) history: History,
    /// Named transactions that clients may retry.
    pub(super) names: Vec<(TransactionName, Plan)>,
    timestamps: Vec<HybridTime>,
    /// The results of the backups, in a run that takes backups.
    pub(super) backups: Option<backups::Results>,
    pub(super) is_over: bool,
}

/// The reads and appends of one transaction.
#[derive(Clone)]
pub(super) struct Plan {
    pub(super) number: u32,
    pub(super) reads: Vec<Key>,
    pub(super) appends: Vec<Key>,
    /// If true, the closure returns an error when the total length of the lists that it read is
    /// odd.
    pub(super) fails_if_odd: bool,
    /// If true, the transaction deletes the keys that it appends to and that have an [`archive`],
    /// and moves a row of each scanned list that it appends to.
    pub(super) deletes: bool,
    /// If true, the transaction begins with one `get_many` of all lists that have no rows.
    pub(super) reads_at_once: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Failure {
    Refusal(Lists),
    Table(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Table(error)
    }
}

/// The stored parts of lists, by their table keys.
type Parts = BTreeMap<Vec<u8>, Option<Vec<u32>>>;

/// Removes the value of `key` from `parts`, or else reads that value.
async fn take_or_get(
    parts: &mut Parts,
    t: &mut Transaction,
    key: &[u8],
) -> Result<Vec<u32>, Error> {
    let part = match parts.remove(key) {
        Some(part) => part,
        None => t.get(key).await?,
    };
    Ok(part.unwrap_or_default())
}

impl Plan {
    pub(super) fn appending(number: u32, appends: &[Key]) -> Self {
        Self {
            number,
            reads: Vec::new(),
            appends: appends.to_vec(),
            fails_if_odd: false,
            deletes: false,
            reads_at_once: false,
        }
    }

    /// Scans the rows of a list, and appends to the list if the plan says so. Returns the list
    /// before the append.
    async fn work_on_rows(&self, t: &mut Transaction, list_key: Key) -> Result<Vec<u32>, Error> {
        let rows = t.scan(rows_of(list_key), usize::MAX).await?;
        if self.appends.contains(&list_key) {
            t.put(row_key(list_key, self.number, 0), (rows.len(), self.number))?;
            if let Some(moved) = rows.first().filter(|_| self.deletes) {
                t.delete(moved.key())?;
                t.put(
                    row_key(list_key, self.number, 1),
                    moved.value::<(usize, u32)>()?,
                )?;
            }
        }
        Ok(list_of_rows(&rows))
    }

    /// Returns the values that the transaction reads with `get_many`, by their table keys.
    async fn read_at_once(&self, t: &mut Transaction) -> Result<Parts, Error> {
        if !self.reads_at_once {
            return Ok(Parts::new());
        }
        let mut lists = [&self.appends[..], &self.reads].concat();
        lists.retain(|list_key| !SCANNED.contains(list_key));
        let keys = stored(&lists);
        let values = t.get_many(&keys).await?;
        Ok(keys.into_iter().zip(values).collect())
    }

    async fn work(&self, t: &mut Transaction) -> Result<Lists, Failure> {
        let mut parts = self.read_at_once(t).await?;
        let mut read = Lists::new();
        for list_key in self.appends.iter().chain(&self.reads) {
            if SCANNED.contains(list_key) {
                read.insert(*list_key, self.work_on_rows(t, *list_key).await?);
                continue;
            }
            let mut newer = take_or_get(&mut parts, t, &key(*list_key)).await?;
            let mut older: Vec<u32> = Vec::new();
            if let Some(archive) = archive(*list_key) {
                older = take_or_get(&mut parts, t, &archive).await?;
            }
            read.insert(*list_key, [&older[..], &newer].concat());
            newer.push(self.number);
            match archive(*list_key).filter(|_| self.deletes) {
                _ if !self.appends.contains(list_key) => {}
                Some(archive) => {
                    t.delete(key(*list_key))
                        .and_then(|()| t.put(archive, [older, newer].concat()))?;
                }
                None => t.put(key(*list_key), newer)?,
            }
        }
        // A second scan must not hide the inserts that the first scan has missed.
        for list_key in read
            .keys()
            .filter(|list_key| SCANNED.contains(list_key) && self.number.is_multiple_of(3))
        {
            t.scan(rows_of(*list_key), usize::MAX).await?;
        }
        let is_odd = read.values().map(Vec::len).sum::<usize>() % 2 == 1;
        if self.fails_if_odd && is_odd {
            Err(Failure::Refusal(read))
        } else {
            Ok(read)
        }
    }

    pub(super) async fn run(
        self,
        table: Table,
        name: Option<TransactionName>,
    ) -> Result<Lists, Failure> {
        match name {
            Some(name) => table.transact_as(&name, async |t| self.work(t).await).await,
            None => table.transact(async |t| self.work(t).await).await,
        }
    }
}

pub(super) fn lists(view: &View, keys: impl IntoIterator<Item = Key>) -> Lists {
    let part = |name| view.get::<Vec<u32>>(name).unwrap().unwrap_or_default();
    keys.into_iter()
        .map(|list_key| {
            (
                list_key,
                stored(&[list_key]).into_iter().flat_map(part).collect(),
            )
        })
        .collect()
}

pub(super) struct Client {
    pub(super) table: Table,
    pub(super) process: Process,
    pub(super) shared_state: Arc<Mutex<ClientState>>,
    pub(super) fault_state: FaultState,
    pub(super) random: Random,
    pub(super) pause_max: Duration,
}

impl Client {
    fn shared_state(&self) -> MutexGuard<'_, ClientState> {
        self.shared_state.lock().unwrap()
    }

    pub(super) async fn run(mut self) {
        loop {
            let pause = self.random.below(self.pause_max.as_micros() as u64);
            self.process.sleep(Duration::from_micros(pause)).await;
            if self.fault_state.are_clients_paused() {
                continue;
            }
            if self.shared_state().is_over {
                return;
            }
            // To the other hosts, a cancelled request looks like a crashed coordinator.
            let gives_up = self.random.one_in(25);
            let timeout = if gives_up {
                Duration::from_micros(self.random.below(15_000))
            } else {
                Duration::MAX
            };
            self.process.clone().timeout(timeout, self.act()).await;
        }
    }

    async fn act(&mut self) {
        match self.random.below(22) {
            0..=9 => self.transact().await,
            10 => self.burst().await,
            11..=12 => self.retry_or_look_up().await,
            13..=16 => self.read(None).await,
            17 => self.read_held().await,
            _ => {
                let age = self.random.below(40) as usize;
                let earlier = self
                    .shared_state()
                    .timestamps
                    .iter()
                    .rev()
                    .nth(age)
                    .copied();
                self.read(earlier.filter(|_| age < 25).or(Some(self.table.now())))
                    .await;
            }
        }
    }

    fn some_keys(&mut self, count_max: u64) -> Vec<Key> {
        let keys =
            (0..self.random.between(1, count_max)).map(|_| self.random.below(KEYS.into()) as Key);
        let mut keys: Vec<Key> = keys.collect::<BTreeSet<_>>().into_iter().collect();
        let first = self.random.below(keys.len() as u64);
        keys.rotate_left(first as usize);
        keys
    }

    fn record_start(&self, began: Option<u64>, appends: Vec<Key>) -> u32 {
        let history = &mut self.shared_state().history.0;
        history.push(Operation {
            began,
            appends,
            ..Operation::default()
        });
        history.len() as u32 - 1
    }

    fn record_response(&self, number: u32, read: Lists, timestamp: Option<HybridTime>) {
        let response = Response {
            ended: self.process.stamp(),
            read,
            timestamp,
        };
        self.shared_state().history.0[number as usize]
            .responses
            .push(response);
    }

    fn record_denial(&self, number: u32) {
        self.shared_state().history.0[number as usize].is_denied = true;
    }

    async fn transact(&mut self) {
        let (plan, name) = self.plan(None);
        self.attempt(plan, name).await;
    }

    /// Runs several transactions concurrently, which all append to the same key.
    async fn burst(&mut self) {
        let hot = *self.random.pick(&[0, 7]).unwrap();
        let plans: Vec<_> = (0..self.random.between(2, 6))
            .map(|_| self.plan(Some(hot)))
            .collect();
        join_all(
            plans
                .into_iter()
                .map(|(plan, name)| self.attempt(plan, name)),
        )
        .await;
    }

    /// Returns a random transaction, and records its start.
    fn plan(&mut self, hot: Option<Key>) -> (Plan, Option<TransactionName>) {
        let mut appends = self.some_keys(if hot.is_some() { 1 } else { 4 });
        let reads = appends.split_off(self.random.between(1, appends.len() as u64) as usize);
        appends.extend(hot.filter(|hot| !appends.contains(hot)));
        let number = self.record_start(Some(self.process.stamp()), appends.clone());
        let plan = Plan {
            number,
            reads,
            appends,
            fails_if_odd: self.random.one_in(5),
            deletes: self.random.one_in(2),
            reads_at_once: number.is_multiple_of(2),
        };
        let name = self
            .random
            .one_in(2)
            .then(|| self.table.name(key(plan.appends[0])));
        self.shared_state()
            .names
            .extend(name.clone().map(|name| (name, plan.clone())));
        (plan, name)
    }

    async fn attempt(&self, plan: Plan, name: Option<TransactionName>) {
        let began = self.process.stamp();
        match plan.clone().run(self.table.clone(), name.clone()).await {
            Ok(read) => self.record_response(plan.number, read, Some(self.table.now())),
            Err(Failure::Refusal(read)) => {
                self.record_denial(plan.number);
                self.record_response(self.record_start(Some(began), Vec::new()), read, None);
            }
            Err(Failure::Table(Error::OutcomeUnknown { name })) => {
                self.shared_state().names.push((name, plan));
            }
            Err(Failure::Table(Error::Withdrawn { .. })) => self.record_denial(plan.number),
            Err(Failure::Table(error @ (Error::Refused { .. } | Error::Encoding { .. }))) => {
                panic!("{error}")
            }
            Err(Failure::Table(_)) if name.is_none() => self.record_denial(plan.number),
            Err(Failure::Table(_)) => {}
        }
    }

    /// Retries or looks up a recent transaction, which may be acknowledged, lost, or still running
    /// on another host.
    async fn retry_or_look_up(&mut self) {
        let age = self.random.below(3) as usize;
        let Some((name, plan)) = self.shared_state().names.iter().rev().nth(age).cloned() else {
            return;
        };
        if !self.random.one_in(3) {
            return self.attempt(plan, Some(name)).await;
        }
        match self.table.outcome(&name).await {
            Ok(Some(read)) => self.record_response(plan.number, read, Some(self.table.now())),
            Ok(None) => self.record_denial(plan.number),
            Err(_) => {}
        }
    }

    async fn read(&mut self, timestamp: Option<HybridTime>) {
        let keys = if self.random.one_in(2) {
            self.some_keys(3)
        } else {
            (0..KEYS).collect()
        };
        let number = self.record_start(
            timestamp.is_none().then(|| self.process.stamp()),
            Vec::new(),
        );
        if let Ok((lists, timestamp)) = read_lists(&self.table, &keys, timestamp).await {
            self.record_response(number, lists, Some(timestamp));
            self.shared_state().timestamps.push(timestamp);
        }
    }

    /// Holds a timestamp, and scans at that timestamp when the history may have been collected.
    async fn read_held(&mut self) {
        let keys = self.some_keys(3);
        let number = self.record_start(Some(self.process.stamp()), Vec::new());
        let Ok(hold) = self.table.hold(range_of(&keys)).await else {
            return;
        };
        self.process
            .sleep(self.pause_max * self.random.below(6) as u32)
            .await;
        if let Ok((lists, timestamp)) = scan_lists(hold.scan(), &keys).await {
            self.record_response(number, lists, Some(timestamp));
        }
    }
}
