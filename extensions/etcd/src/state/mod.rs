//! [`State`]: the replicated state machine, with the store, the accounts, the alarms and the
//! members' names and URLs.

mod format;
pub(crate) mod quotas;
pub(crate) mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use quorate::machine::{Failure, Index, LogTime};
use quorate::{ApplyContext, NodeId, Queryable, StateMachine};
use quorate_coordination::{Done, LeaseId, Store, Watches};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::accounts::{AccountChange, AccountRefusal, Accounts, Caller};
use crate::metrics::Meters;
pub use crate::state::format::StateSnapshot;
use crate::state::format::{encoded, read_header};
use crate::state::quotas::Quotas;
pub use crate::state::tokens::TokenExtension;
use crate::state::tokens::{ExtendedTokens, TokenId};
use crate::wire::AlarmType;

/// The state machine version that added accounts.
const ACCOUNTS: u32 = 1;
/// The state machine version that added alarms, and lease time measured by monotonic clocks.
const ALARMS: u32 = 2;
/// The state machine version that added the replacement of the token signing key.
const KEY_REPLACEMENT: u32 = 3;
/// The state machine version that added transactions of more than 128 operations, and commands of
/// more than 8 MiB.
const RAISED_LIMITS: u32 = 3;
/// The state machine version that added quotas, the effect of the NOSPACE alarm, the extension of
/// tokens and the exact expiry of leases.
const LIMITS: u32 = 3;
/// The state machine version that added version 1 of the store, with deletes of any size and
/// negative lease IDs. From this version on, a compaction also frees the keys that its own revision
/// has deleted.
const LARGE_DELETES: u32 = 4;
/// The state machine version that added [`Command::ExtendLeases`].
const LEASE_EXTENSIONS: u32 = 5;
/// Maximum number of keys, in the store or in a past revision, for applying commands on the node's
/// task. With more keys, a delete, the end of a lease or a compaction could delay heartbeats, so
/// the state moves to its own thread.
const INLINE_KEYS_MAX: usize = 100_000;
/// The size of an empty state, in bytes. It is the size of etcd's empty database, because `etcdctl`
/// divides by the size.
const EMPTY_BYTES: u64 = 20 << 10;

/// The replicated [`StateMachine`]: a store with etcd's semantics, the users and roles, the alarms,
/// and each member's name and URLs.
#[derive(Clone, Default, Debug)]
pub struct State {
    pub(crate) store: Store,
    /// The name and the URLs of each member.
    pub(crate) members: Members,
    pub(crate) accounts: Arc<Accounts>,
    /// The alarms that clients have raised.
    pub(crate) alarms: Alarms,
    quotas: Quotas,
    tokens: ExtendedTokens,
    /// The log time of the last applied command.
    time: LogTime,
    /// The version that the members have agreed on. The node sets it again after each restore.
    version: u32,
    /// Local to this member, not replicated.
    published: Arc<Published>,
}

/// Copies of the values that a server needs without a read of the state machine.
#[derive(Default, Debug)]
struct Published {
    accounts: watch::Sender<Arc<Accounts>>,
    log_time_ms: AtomicU64,
    store_bytes: AtomicU64,
    limits: watch::Sender<Arc<Limits>>,
    tokens: watch::Sender<ExtendedTokens>,
    meters: Meters,
}

/// The parts of a [`State`] that decide whether it accepts writes.
#[derive(Default, Debug)]
pub(crate) struct Limits {
    /// Whether all members support quotas. Until then, alarms have no effect on requests.
    pub(crate) is_enforced: bool,
    pub(crate) quotas: Quotas,
    /// The alarms of clients and of the quota.
    pub(crate) alarms: Alarms,
}

/// The change feeds of a [`State`] that a [`Server`](crate::Server) subscribes to: key events,
/// accounts and log time.
#[derive(Clone, Debug)]
pub struct Feeds {
    pub(crate) watches: Watches,
    published: Arc<Published>,
}

impl Feeds {
    /// Subscribes to the accounts. A change is visible before any key event that follows it in the
    /// log.
    pub(crate) fn accounts(&self) -> watch::Receiver<Arc<Accounts>> {
        self.published.accounts.subscribe()
    }

    pub(crate) fn accounts_now(&self) -> Arc<Accounts> {
        self.published.accounts.borrow().clone()
    }

    /// Returns the log time of the last applied command.
    pub(crate) fn log_time(&self) -> LogTime {
        LogTime(self.published.log_time_ms.load(Ordering::Relaxed))
    }

    /// Returns [`State::size_bytes`] after the last applied command.
    pub(crate) fn size_bytes(&self) -> u64 {
        EMPTY_BYTES + self.published.store_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn limits(&self) -> Arc<Limits> {
        self.published.limits.borrow().clone()
    }

    /// Returns the expiry time of `token` in milliseconds of log time, if the token was extended.
    pub(crate) fn token_ends_ms(&self, token: &TokenId) -> Option<u64> {
        self.published.tokens.borrow().ends_ms(token)
    }

    /// Returns the meters whose measurements the server exports.
    pub fn meters(&self) -> &Meters {
        &self.published.meters
    }
}

pub(crate) type Members = BTreeMap<NodeId, Announcement>;
pub(crate) type Alarms = BTreeSet<Alarm>;

/// An alarm. While a NOSPACE alarm is raised, puts and lease grants are rejected. Any alarm fails
/// the endpoint `/health`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Alarm {
    /// The ID of the affected member, or 0 for all members.
    pub member: u64,
    /// The numeric value of its [`AlarmType`](crate::wire::AlarmType).
    pub kind: i32,
}

impl Alarm {
    pub(crate) const NO_SPACE: i32 = AlarmType::Nospace as i32;
    pub(crate) const CORRUPT: i32 = AlarmType::Corrupt as i32;

    /// Returns etcd's name of the alarm's kind.
    pub(crate) fn name(self) -> &'static str {
        AlarmType::try_from(self.kind).map_or("UNKNOWN", |kind| kind.as_str_name())
    }
}

/// The name and URLs that a member publishes for `member list`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Announcement {
    /// The member's human-readable name.
    pub name: String,
    /// The URLs for other members.
    pub peer_urls: Vec<String>,
    /// The URLs for clients.
    pub client_urls: Vec<String>,
    /// Whether the member was added as a voter, and so is promoted once it has caught up.
    pub awaits_vote: bool,
}

/// A command for [`State`]. Commands are stored in logs, so new variants must be added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// A store command from an anonymous caller.
    Store(quorate_coordination::Command),
    /// Sets a member's announcement. `None` deletes it, after the member was removed.
    Announce(NodeId, Option<Announcement>),
    /// A store command from this caller.
    As(Caller, quorate_coordination::Command),
    /// An account change from this caller.
    Account(Caller, AccountChange),
    /// Raises an alarm.
    Raise(Alarm),
    /// Disarms an alarm.
    Disarm(Alarm),
    /// Sets a member's quota, in bytes. `None` deletes it, after the member was removed.
    SetQuota(NodeId, Option<u64>),
    /// Postpones the expiry of tokens that are in use.
    ExtendTokens(TokenExtension),
    /// Restarts the TTLs of leases after a failover, except those that another failover has extended
    /// since their last renewal.
    ExtendLeases {
        /// The term of the new leader.
        term: u64,
        /// Whether the command applies only to the leases that this term has already extended, and
        /// that were not renewed since.
        is_repetition: bool,
        /// The leases.
        leases: Vec<LeaseId>,
    },
}

/// The response to a [`Command`].
pub type Answer = Result<Done, Refusal>;

/// The reason why a command was rejected.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The store rejected the command.
    Store(quorate_coordination::Refusal),
    /// The caller is not authorized, or the account change is invalid.
    Account(AccountRefusal),
}

impl From<quorate_coordination::Command> for Command {
    fn from(command: quorate_coordination::Command) -> Self {
        Self::Store(command)
    }
}

impl State {
    /// Returns the feeds for a [`Server`](crate::Server). Call this before the state is moved into
    /// a node.
    pub fn watches(&self) -> Feeds {
        Feeds {
            watches: self.store.watches(),
            published: self.published.clone(),
        }
    }

    /// Returns true if all members can apply [`AccountChange::ReplaceKey`].
    pub(crate) const fn can_replace_key(&self) -> bool {
        self.version >= KEY_REPLACEMENT
    }

    /// Returns true if all members can replicate and apply requests above etcd's default limits.
    pub(crate) const fn has_raised_limits(&self) -> bool {
        self.version >= RAISED_LIMITS
    }

    /// Returns true if all members can apply quotas, extensions of tokens and
    /// [`quorate_coordination::Command::Expire`].
    pub(crate) const fn has_limits(&self) -> bool {
        self.version >= LIMITS
    }

    /// Returns true if all members can apply [`Command::ExtendLeases`].
    pub(crate) const fn can_extend_leases(&self) -> bool {
        self.version >= LEASE_EXTENSIONS
    }

    /// Returns the size that the quota limits, in bytes. It is the same on all members.
    pub fn size_bytes(&self) -> u64 {
        EMPTY_BYTES + self.store.size_bytes()
    }

    /// Returns the alarms of clients and of the quota.
    pub(crate) fn active_alarms(&self) -> Alarms {
        self.alarms
            .iter()
            .copied()
            .chain(self.quotas.alarm())
            .collect()
    }

    /// Returns true if a NOSPACE alarm rejects all puts and lease grants.
    pub(crate) fn refuses_writes(&self) -> bool {
        let is_raised_by_client =
            self.has_limits() && self.alarms.iter().any(|it| it.kind == Alarm::NO_SPACE);
        is_raised_by_client || self.quotas.alarm().is_some()
    }

    fn publish_limits(&self) {
        let limits = Limits {
            is_enforced: self.has_limits(),
            quotas: self.quotas.clone(),
            alarms: self.active_alarms(),
        };
        self.published.limits.send_replace(limits.into());
    }

    fn apply_to_store(
        &mut self,
        at: ApplyContext,
        caller: &Caller,
        command: quorate_coordination::Command,
    ) -> Answer {
        let alarm = self.quotas.alarm();
        let is_compaction = matches!(command, quorate_coordination::Command::Compact(_));
        let answer = match self.admit(caller, &command) {
            // The proposing member has checked its own limit, which other members may not share.
            Ok(()) if self.has_raised_limits() => self
                .store
                .apply_with_limit(at, command, usize::MAX)
                .map_err(Refusal::Store),
            Ok(()) => self.store.apply(at, command).map_err(Refusal::Store),
            Err(refusal) => {
                // A rejected command still advances time, so that leases expire.
                let _ = self.store.apply(at, quorate_coordination::Command::Tick);
                Err(refusal)
            }
        };
        if is_compaction && answer.is_ok() && self.version >= LARGE_DELETES {
            self.store.free_compacted_deletes();
        }
        let store_bytes = self.store.size_bytes();
        self.published
            .store_bytes
            .store(store_bytes, Ordering::Relaxed);
        self.quotas.clear_if_room(EMPTY_BYTES + store_bytes);
        if self.quotas.alarm() != alarm {
            self.publish_limits();
        }
        answer
    }

    /// Checks the caller's permissions, and then the quota.
    fn admit(
        &mut self,
        caller: &Caller,
        command: &quorate_coordination::Command,
    ) -> Result<(), Refusal> {
        self.accounts
            .check(caller, command, &self.store)
            .map_err(Refusal::Account)?;
        let added_bytes = command.added_bytes_max();
        if added_bytes > 0
            && (self.refuses_writes() || !self.quotas.admit(self.size_bytes(), added_bytes))
        {
            return Err(Refusal::Store(quorate_coordination::Refusal::NoSpace));
        }
        Ok(())
    }

    fn change_accounts(
        &mut self,
        caller: &Caller,
        change: AccountChange,
    ) -> Result<(), AccountRefusal> {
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
        self.time = at.time;
        self.published
            .log_time_ms
            .store(at.time.0, Ordering::Relaxed);
        match command {
            Command::Store(command) => self.apply_to_store(at, &Caller::Nobody, command),
            Command::As(caller, command) => self.apply_to_store(at, &caller, command),
            Command::Account(caller, change) => {
                self.change_accounts(&caller, change)
                    .map_err(Refusal::Account)?;
                Ok(Done::Revision(self.store.contents().revision()))
            }
            Command::Raise(alarm) => {
                self.alarms.insert(alarm);
                self.publish_limits();
                Ok(Done::Revision(self.store.contents().revision()))
            }
            Command::Disarm(alarm) => {
                self.alarms.remove(&alarm);
                self.quotas.disarm(alarm);
                self.publish_limits();
                Ok(Done::Revision(self.store.contents().revision()))
            }
            Command::SetQuota(member, bytes) => {
                self.quotas.set(member, bytes);
                self.publish_limits();
                Ok(Done::Revision(self.store.contents().revision()))
            }
            Command::ExtendTokens(extension) => {
                self.tokens.extend(&extension, at.time);
                self.published.tokens.send_replace(self.tokens.clone());
                Ok(Done::Revision(self.store.contents().revision()))
            }
            Command::ExtendLeases {
                term,
                is_repetition,
                leases,
            } => {
                // Like a renewal, the command first ends the leases that have expired.
                let tick = quorate_coordination::Command::Tick;
                let answer = self.apply_to_store(at, &Caller::Nobody, tick);
                for lease in leases {
                    if !is_repetition || self.store.lease_extended_in(lease) == Some(term) {
                        self.store.extend_lease(lease, term);
                    }
                }
                answer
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

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        self.store
            .next_timer()
            .map(|(due, command)| (due, Command::Store(command)))
    }

    /// Returns true for every command. The gRPC services check the accounts and then propose in
    /// this process, and the operator port must not bypass them.
    fn is_internal_command(_: &Command) -> bool {
        true
    }

    fn snapshot(&self) -> StateSnapshot {
        StateSnapshot {
            store: self.store.snapshot(),
            members: self.members.clone(),
            accounts: self.accounts.clone(),
            alarms: self.alarms.clone(),
            quotas: self.quotas.clone(),
            tokens: self.tokens.clone(),
            time: self.time,
        }
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let header = read_header(from)?;
        self.store.restore(from)?;
        let (quotas, tokens, time) = header.limits;
        self.alarms = header.alarms;
        self.accounts = header.accounts.into();
        self.members = header.members;
        self.quotas = quotas;
        self.tokens = ExtendedTokens::from_list(&tokens);
        self.time = time;
        self.published.accounts.send_replace(self.accounts.clone());
        self.published.tokens.send_replace(self.tokens.clone());
        self.published
            .log_time_ms
            .fetch_max(time.0, Ordering::Relaxed);
        self.published
            .store_bytes
            .store(self.store.size_bytes(), Ordering::Relaxed);
        self.publish_limits();
        Ok(())
    }

    fn cluster_restored(&mut self, start: Index) {
        self.store.cluster_restored(start);
    }

    fn may_block(&self) -> bool {
        let contents = self.store.contents();
        contents.key_count().max(contents.revision_events_max()) > INLINE_KEYS_MAX
    }

    fn machine_version(&self) -> u32 {
        LEASE_EXTENSIONS
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
        if version >= LARGE_DELETES {
            self.store.version_agreed(1);
        }
        self.publish_limits();
    }

    fn version_needed(command: &Command) -> u32 {
        match command {
            Command::ExtendLeases { .. } => LEASE_EXTENSIONS,
            Command::Account(_, AccountChange::ReplaceKey { .. }) => KEY_REPLACEMENT,
            Command::Store(quorate_coordination::Command::Transaction(transaction))
            | Command::As(_, quorate_coordination::Command::Transaction(transaction))
                if transaction.exceeds_default_limit() =>
            {
                RAISED_LIMITS
            }
            Command::Store(command) | Command::As(_, command)
                if Store::version_needed(command) > 0 =>
            {
                LARGE_DELETES
            }
            Command::SetQuota(..)
            | Command::ExtendTokens(_)
            | Command::Store(quorate_coordination::Command::Expire { .. }) => LIMITS,
            Command::As(..) | Command::Account(..) => ACCOUNTS,
            Command::Raise(_)
            | Command::Disarm(_)
            | Command::Store(quorate_coordination::Command::Elapsed { .. }) => ALARMS,
            Command::Store(_) | Command::Announce(..) => 0,
        }
    }

    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        read_header(from)?;
        Store::proofread(version, from)
    }

    fn digest(&self) -> Option<u64> {
        let digest =
            |part: io::Result<BytesMut>| part.map_or(0, |part| u64::from(crc32c::crc32c(&part)));
        // An empty part counts as 0, so that a part that a new version adds changes no digest.
        let accounts = if self.accounts.is_untouched() {
            0
        } else {
            digest(encoded(&*self.accounts))
        };
        let alarms = if self.alarms.is_empty() {
            0
        } else {
            digest(encoded(&self.alarms))
        };
        let parts = digest(encoded(&self.members))
            .wrapping_add(accounts << 32)
            .wrapping_add(alarms << 16);
        let quotas = if self.quotas.is_empty() {
            0
        } else {
            digest(encoded(&self.quotas))
        };
        let limits = (quotas << 8).wrapping_add(self.tokens.digest());
        Some(
            self.store
                .digest()?
                .wrapping_add(parts)
                .wrapping_add(limits),
        )
    }
}

/// The operator port needs this trait. Clients read through etcd's interface, so there is no query.
impl Queryable for State {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[cfg(test)]
mod tests;
