//! [`State`]: what the members replicate: the store, who may use it, and what each member tells of itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use coordination::{Done, Store, StoreSnapshot, Watches};
use quorate::{ApplyContext, Failure, LogTime, NodeId, Payload, Snapshot, StateMachine};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::accounts::{AccountChange, AccountRefusal, Accounts, Caller};
use crate::busy_poll::Applied;

/// How a snapshot begins. Behind it: what the members tell, behind its length (u32, little-endian), and the store's own snapshot.
const MAGIC: &[u8; 8] = b"QRETCD01";
/// How one with accounts begins. They come next, behind their length, and then the same. As long as there are none, members of the version
/// before can read each snapshot.
const MAGIC_WITH_ACCOUNTS: &[u8; 8] = b"QRETCD02";
/// How one with alarms begins. They come next, behind their length, and then one of the other two forms.
const MAGIC_WITH_ALARMS: &[u8; 8] = b"QRETCD03";
/// What the members tell takes less than this.
const MEMBERS_BYTES_MAX: u32 = 16 << 20;
/// The version of the state machine that knows accounts.
const ACCOUNTS: u32 = 1;
/// The one that knows alarms, too, and counts leases by monotonic clocks.
const ALARMS: u32 = 2;
/// The version that can replace the key that signs tokens.
const KEY_REPLACEMENT: u32 = 3;

/// The replicated state: a store with etcd's semantics, who may use it, and what each member tells of itself. A [`StateMachine`] of
/// quorate.
#[derive(Clone, Default, Debug)]
pub struct State {
    pub(crate) store: Store,
    pub(crate) members: Members,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) alarms: Alarms,
    /// The version that the members have agreed on. The node sets it again after each restore.
    version: u32,
    /// Not replicated.
    published: Arc<Published>,
}

/// What a server has to know before it reads the state.
#[derive(Default, Debug)]
struct Published {
    accounts: watch::Sender<Arc<Accounts>>,
    log_time_ms: AtomicU64,
    applied: Arc<Applied>,
}

/// What a [`Server`](crate::Server) follows of the state that it serves.
#[derive(Clone, Debug)]
pub struct Feeds {
    pub(crate) watches: Watches,
    published: Arc<Published>,
}

impl Feeds {
    /// The accounts, whenever they change. A change is seen before any event that comes after it.
    pub(crate) fn accounts(&self) -> watch::Receiver<Arc<Accounts>> {
        self.published.accounts.subscribe()
    }

    pub(crate) fn accounts_now(&self) -> Arc<Accounts> {
        self.published.accounts.borrow().clone()
    }

    pub(crate) fn applied(&self) -> Arc<Applied> {
        self.published.applied.clone()
    }

    /// The time of the last command.
    pub(crate) fn log_time(&self) -> LogTime {
        LogTime(self.published.log_time_ms.load(Ordering::Relaxed))
    }
}

type Members = BTreeMap<NodeId, Announcement>;
type Alarms = BTreeSet<Alarm>;

/// An alarm that somebody has raised. It is listed until it is disarmed, and has no other effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Alarm {
    /// The id of the member that it concerns; 0 for all.
    pub member: u64,
    /// The number of its [`AlarmType`](crate::wire::AlarmType).
    pub kind: i32,
}

/// What a member tells of itself, for `member list`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Announcement {
    /// Its name, for people.
    pub name: String,
    /// Where the other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// It was added as a voter, and gets its vote once it has caught up.
    pub awaits_vote: bool,
}

/// What changes the state. Commands stay in logs: new ones are added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// For the store, from a caller without an account.
    Store(coordination::Command),
    /// A member tells this of itself; without anything it has left.
    Announce(NodeId, Option<Announcement>),
    /// For the store, from this caller.
    As(Caller, coordination::Command),
    /// This caller changes the accounts.
    Account(Caller, AccountChange),
    /// Raises an alarm.
    Raise(Alarm),
    /// Ends one.
    Disarm(Alarm),
}

/// The answer to a [`Command`].
pub type Answer = Result<Done, Refusal>;

/// Why a command changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The store cannot do it.
    Store(coordination::Refusal),
    /// The caller may not do it, or an account cannot be changed so.
    Account(AccountRefusal),
}

impl From<coordination::Command> for Command {
    fn from(command: coordination::Command) -> Self {
        Self::Store(command)
    }
}

impl State {
    /// What a server follows. Take it before a node takes the state.
    pub fn watches(&self) -> Feeds {
        Feeds { watches: self.store.watches(), published: self.published.clone() }
    }

    /// Whether all members can apply [`AccountChange::ReplaceKey`].
    pub(crate) const fn can_replace_key(&self) -> bool {
        self.version >= KEY_REPLACEMENT
    }

    fn carry_out(&mut self, at: ApplyContext, caller: &Caller, command: coordination::Command) -> Answer {
        if let Err(refusal) = self.accounts.check(caller, &command, &self.store) {
            // Leases end all the same.
            let _ = self.store.apply(at, coordination::Command::Tick);
            return Err(Refusal::Account(refusal));
        }
        self.store.apply(at, command).map_err(Refusal::Store)
    }

    fn change_accounts(&mut self, caller: &Caller, change: AccountChange) -> Result<(), AccountRefusal> {
        self.accounts.check_root(caller)?;
        Arc::make_mut(&mut self.accounts).change(change)?;
        self.published.accounts.send_replace(self.accounts.clone());
        Ok(())
    }
}

impl StateMachine for State {
    type Command = Command;
    type Response = Answer;
    type Snapshot = StateSnapshot;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Answer {
        self.published.log_time_ms.store(at.time.0, Ordering::Relaxed);
        self.published.applied.count();
        match command {
            Command::Store(command) => self.carry_out(at, &Caller::Nobody, command),
            Command::As(caller, command) => self.carry_out(at, &caller, command),
            Command::Account(caller, change) => {
                self.change_accounts(&caller, change).map_err(Refusal::Account)?;
                Ok(Done::Revision(self.store.contents().revision()))
            }
            Command::Raise(alarm) => {
                self.alarms.insert(alarm);
                Ok(Done::Revision(self.store.contents().revision()))
            }
            Command::Disarm(alarm) => {
                self.alarms.remove(&alarm);
                Ok(Done::Revision(self.store.contents().revision()))
            }
            Command::Announce(member, announcement) => {
                match announcement {
                    Some(announcement) => self.members.insert(member, announcement),
                    None => self.members.remove(&member),
                };
                Ok(Done::Revision(self.store.contents().revision()))
            }
        }
    }

    fn snapshot(&self) -> StateSnapshot {
        let (members, accounts) = (self.members.clone(), self.accounts.clone());
        StateSnapshot { store: self.store.snapshot(), members, accounts, alarms: self.alarms.clone() }
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let (alarms, accounts, members) = read_beginning(from)?;
        self.store.restore(from)?;
        (self.alarms, self.accounts, self.members) = (alarms, accounts.into(), members);
        self.published.accounts.send_replace(self.accounts.clone());
        Ok(())
    }

    fn may_block(&self) -> bool {
        false
    }

    fn machine_version(&self) -> u32 {
        KEY_REPLACEMENT
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
    }

    fn version_needed(command: &Command) -> u32 {
        match command {
            Command::Account(_, AccountChange::ReplaceKey { .. }) => KEY_REPLACEMENT,
            Command::As(..) | Command::Account(..) => ACCOUNTS,
            Command::Raise(_)
            | Command::Disarm(_)
            | Command::Store(coordination::Command::Elapsed { .. }) => ALARMS,
            Command::Store(_) | Command::Announce(..) => 0,
        }
    }

    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        read_beginning(from)?;
        Store::proofread(version, from)
    }

    fn digest(&self) -> Option<u64> {
        let digest = |part: io::Result<BytesMut>| part.map_or(0, |part| u64::from(crc32c::crc32c(&part)));
        // Members that know no accounts have the same digest as long as there are none.
        let accounts = if self.accounts.is_untouched() { 0 } else { digest(encoded(&*self.accounts)) };
        let alarms = if self.alarms.is_empty() { 0 } else { digest(encoded(&self.alarms)) };
        let parts = digest(encoded(&self.members)).wrapping_add(accounts << 32).wrapping_add(alarms << 16);
        Some(self.store.digest()?.wrapping_add(parts))
    }
}

/// The state at one moment; shares its content with the living one.
#[derive(Clone, Debug)]
pub struct StateSnapshot {
    store: StoreSnapshot,
    members: Members,
    accounts: Arc<Accounts>,
    alarms: Alarms,
}

impl Snapshot for StateSnapshot {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        if !self.alarms.is_empty() {
            out.write_all(MAGIC_WITH_ALARMS)?;
            write_part(&self.alarms, out)?;
        }
        if self.accounts.is_untouched() {
            out.write_all(MAGIC)?;
        } else {
            out.write_all(MAGIC_WITH_ACCOUNTS)?;
            write_part(&*self.accounts, out)?;
        }
        write_part(&self.members, out)?;
        self.store.write_to(out)
    }
}

fn encoded(part: &impl Payload) -> io::Result<BytesMut> {
    let mut bytes = BytesMut::new();
    part.encode(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

fn write_part(part: &impl Payload, out: &mut dyn Write) -> io::Result<()> {
    let part = encoded(part)?;
    out.write_all(&u32::try_from(part.len()).map_err(io::Error::other)?.to_le_bytes())?;
    out.write_all(&part)
}

/// What comes before the store.
fn read_beginning(from: &mut dyn Read) -> Result<(Alarms, Accounts, Members), Failure> {
    let mut magic = [0; MAGIC.len()];
    from.read_exact(&mut magic)?;
    let mut alarms = Alarms::new();
    if &magic == MAGIC_WITH_ALARMS {
        alarms = read_part(from, u32::MAX)?;
        from.read_exact(&mut magic)?;
    }
    let mut accounts = match &magic {
        MAGIC => Accounts::default(),
        MAGIC_WITH_ACCOUNTS => read_part(from, u32::MAX)?,
        _ => return Err(Failure("the snapshot is not one of quorate-etcd".to_owned())),
    };
    accounts.derive();
    Ok((alarms, accounts, read_part(from, MEMBERS_BYTES_MAX)?))
}

fn read_part<T: Payload>(from: &mut dyn Read, bytes_max: u32) -> Result<T, Failure> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > bytes_max {
        return Err(Failure(format!("a part of the snapshot would take {length} bytes")));
    }
    // Memory is taken for what there is, and not for what the length promises.
    let mut part = Vec::new();
    from.take(length.into()).read_to_end(&mut part)?;
    if part.len() < length as usize {
        return Err(Failure("the snapshot ends early".to_owned()));
    }
    T::decode(part.into()).map_err(|error| Failure(error.to_string()))
}

#[cfg(test)]
mod tests;
