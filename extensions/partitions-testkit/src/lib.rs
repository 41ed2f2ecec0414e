//! Test tools for a state machine that runs on [partitions](quorate_partitions), in memory or on
//! disk.
//!
//! * [`conformance`] checks the contract of [`Partition`](quorate_partitions::Partition) or
//!   [`DiskPartition`](quorate_partitions::DiskPartition) with a fixed list of commands, and names
//!   the rule that your code breaks. Start here.
//! * [`service`] runs your state machine on simulated hosts with faults, while ranges split and
//!   replicas move.
//!
//! Both compare your partitions with the *unsplit state*: a single instance of your state machine
//! that applies all commands.
//!
//! The contract of the state machine itself, such as determinism and snapshots, has its tests in
//! [`quorate_testkit`]. This crate is separate, so that a service with one group does not compile
//! the partitions.
//!
//! # Example
//!
//! ```
//! # use std::collections::BTreeMap;
//! # use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
//! # use quorate_partitions::{Key, Partition};
//! # #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! # struct Stock(BTreeMap<Key, u64>);
//! # impl StateMachine for Stock {
//! #     type Command = (Key, u64);
//! #     type Response = ();
//! #     fn apply(&mut self, _at: ApplyContext, (item, count): (Key, u64)) { self.0.insert(item, count); }
//! #     snapshot_with_serde!(nonblocking);
//! # }
//! # impl Queryable for Stock {
//! #     type Query = Key;
//! #     type Answer = Option<u64>;
//! #     fn query(&self, item: Key) -> Option<u64> { self.0.get(&item).copied() }
//! # }
//! # impl Partition for Stock {
//! #     fn keys((item, _): &(Key, u64)) -> impl IntoIterator<Item = impl AsRef<[u8]>> { [item] }
//! #     fn query_keys(item: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> { [item] }
//! #     fn split_off(&mut self, at: &[u8]) -> Self { Self(self.0.split_off(at)) }
//! # }
//! use quorate::Raft;
//! use quorate_partitions_testkit::service::Service;
//! use quorate_partitions_testkit::{Random, conformance};
//!
//! // In a test of `Stock`, the state machine of `docs/partitions.md`:
//! conformance::partition(
//!     Stock::default,
//!     || vec![("apples".into(), 3), ("pears".into(), 7), ("apples".into(), 0)],
//!     || vec!["apples".into(), "pears".into()],
//! );
//!
//! fn any_item(random: &mut Random) -> Key {
//!     format!("item {}", random.below(20)).into()
//! }
//! let service = Service::new_in_memory(
//!     Stock::default,
//!     |random, _seen| (any_item(random), random.below(100)),
//!     |random, _seen| any_item(random),
//! );
//! let counts = service.simulate::<Raft>(0..1);
//! assert!(counts.contains_key("ranges split"));
//! ```
//!
//! For a state of `quorate-redb`, pass `Redb::<YourState>::open`, and convert each command with
//! `into()`. For partitions by hash, use the suites `partition::without_splits` and
//! `partition::with_outbox_without_splits`, and add `.by_hash(n)` to the simulation.
//!
//! Run at least 20 seeds. If a seed fails, run the conformance suite with such commands, because it
//! names the rule.
//!
//! # Limits
//!
//! * The tests run one version of your program, so they check no migration of pages.
//! * They miss a table that `digest_view` omits and no request reads.
//! * The unsplit state of a simulation delivers its events at once, so a command that is rejected for
//!   a full outbox causes a false failure. Set a high limit in the test.

pub mod conformance;
mod events;
mod instance;
pub mod service;

pub use quorate_testkit::Random;
